//! The texts of the pages of a mirror.

use crate::language::texts;

texts! {
    heading = "Mirrored data", "Données en miroir";
    disk_failed = "Disk failed", "Disque en panne";
    not_mirrored = "Not mirrored yet", "Pas encore en miroir";
    in_doubt = "Not compared yet", "Pas encore comparées";
    up_to_date = "Up to date", "À jour";
    resynchronizing = "Resynchronizing", "Resynchronisation";
    incomplete = "Incomplete", "Incomplètes";
    outdated = "Outdated", "Périmées";
    progress(percent, total) = "{percent} % of {total}", "{percent} % de {total}";
    remaining(speed, time) = "{speed}/s, about {time} left", "{speed}/s, encore {time} environ";
    space(free, total) = "Free space: {free} of {total}.", "Espace libre : {free} sur {total}.";
    write_rate(rate) = "Write rate: {rate}.", "Débit d’écriture : {rate}.";
    mounted(node) = "The data is mounted on {node} without the application. Start the module when you have finished.",
        "Les données sont montées sur {node} sans l’application. Démarrez le module lorsque vous avez terminé.";
    mount = "Mount the data", "Monter les données";
    mount_about = "The primary mounts the data without starting the application.",
        "Le primaire monte les données sans démarrer l’application.";
    start = "Start the application", "Démarrer l’application";
    unmount = "Unmount the data", "Démonter les données";
    unmount_about = "An unmount kills the processes that still use the data, and stops the module.",
        "Le démontage tue les processus qui utilisent encore les données et arrête le module.";
    kept(node) = "An earlier copy is kept on {node} until you delete it:",
        "Une ancienne copie est conservée sur {node} tant que vous ne la supprimez pas :";

    verify = "Verify", "Vérifier";
    verifying = "The copies are being compared.", "La comparaison des copies est en cours.";
    equal = "Both copies were equal at the last verification:", "Les deux copies étaient identiques à la dernière vérification :";
    different(size) = "The copies differed in {size} at the last verification:",
        "Les copies différaient de {size} à la dernière vérification :";

    title(module, node) = "Run {module} on {node}", "Exécuter {module} sur {node}";
    swap(node) = "Swap to {node}", "Basculer vers {node}";
    make_primary(node) = "Make {node} the primary", "Désigner {node} comme primaire";
    already(node) = "{node} is the primary.", "{node} est le primaire.";
    swap_about(from, to) =
        "The application stops on {from} and starts on {to}. Open connections are cut, and no client is served in between. No data is lost.",
        "L’application s’arrête sur {from} et démarre sur {to}. Les connexions ouvertes sont coupées, et aucun client n’est servi entre-temps. Aucune donnée n’est perdue.";
    start_about(node) = "The application starts on {node}. No data is lost.", "L’application démarre sur {node}. Aucune donnée n’est perdue.";
    first_about(node, peer) = "The files of {node} become the data of the mirror. Those of {peer} are kept, but not used.",
        "Les fichiers de {node} deviennent les données du miroir. Ceux de {peer} sont conservés, mais ne sont pas utilisés.";
    accept_loss = "I understand that data may be lost", "Je comprends que des données peuvent être perdues";
    force(node) = "Force the start on {node}", "Forcer le démarrage sur {node}";
    unconfirmed = "Nothing was changed. Tick the box to confirm.", "Rien n’a été modifié. Cochez la case pour confirmer.";
}
