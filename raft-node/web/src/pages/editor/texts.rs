//! The texts of the editor.

use super::{EMPTY, SAFEKIT};

crate::language::texts! {
    new_module = "New module", "Nouveau module";
    edit(name) = "Edit {name}", "Modifier {name}";
    farm_templates = "Farm: runs on all servers, which share the clients", "Ferme : fonctionne sur tous les serveurs, qui se partagent les clients";
    standby_templates = "Standby: one server has all clients, while the others are ready", "Standby : un serveur reçoit tous les clients, les autres sont prêts";
    mirror_templates = "Mirror: runs on one server, while a second one keeps a copy of its data",
        "Miroir : fonctionne sur un serveur, tandis qu’un second conserve une copie de ses données";
    virtual_machine = "Virtual machine", "Machine virtuelle";
    mirrored_service = "Other service with data", "Autre service avec données";
    service_template = "systemd service", "Service systemd";
    container = "Container", "Conteneur";
    empty = "Empty module", "Module vide";
    safekit = "SafeKit module", "Module SafeKit";
    name = "Name of the module", "Nom du module";
    name_taken(name) = "The module {name} already exists. Choose another name.",
        "Le module {name} existe déjà. Choisissez un autre nom.";
    name_invalid = "Use up to 63 characters from a-z, 0-9 and the hyphen. Begin with a letter, and do not end with a hyphen.",
        "Utilisez au plus 63 caractères parmi a-z, 0-9 et le tiret. Commencez par une lettre et ne terminez pas par un tiret.";
    damaged = "The form is incomplete. Reload the page.", "Le formulaire est incomplet. Rechargez la page.";
    field_rejected(value, label) = "{label} was not set to “{value}”, because you changed module.toml too. Enter the value again if you need it.",
        "Le champ {label} n’a pas pris la valeur « {value} », car vous avez aussi modifié module.toml. Saisissez-la de nouveau si nécessaire.";
    required = "Enter a value.", "Saisissez une valeur.";
    example(value) = "For example {value}", "Par exemple {value}";
    remove = "Remove", "Supprimer";

    address = "Address", "Adresse";
    light = "A light module has no virtual IP. Farm only supervises its application.",
        "Un module light n’a pas d’adresse IP virtuelle. Farm se limite à superviser son application.";
    vip = "Virtual IP", "Adresse IP virtuelle";
    vip_hint = "Clients connect to this address. Choose an unused one in the subnet of the servers.",
        "Les clients se connectent à cette adresse. Choisissez-en une libre dans le sous-réseau des serveurs.";
    mode = "Delivery", "Acheminement";
    mode_hint = "Choose routed if the servers are in several subnets, in a cloud, or behind port security.",
        "Choisissez routed si les serveurs sont dans plusieurs sous-réseaux, dans un cloud ou derrière une sécurité des ports.";
    directed = "directed: one subnet", "directed : un seul sous-réseau";
    flood = "flood: the switch sends to all servers", "flood : le commutateur envoie à tous les serveurs";
    routed = "routed: through a tunnel", "routed : par un tunnel";
    attract = "Packets arrive by", "Les paquets arrivent par";
    by_route = "BGP, with BIRD or FRR", "BGP, avec BIRD ou FRR";
    by_script = "the script bin/attract", "le script bin/attract";
    by_nothing = "ARP or a static route", "ARP ou une route statique";
    replies = "Replies come from", "Les réponses viennent de";
    any_server = "any server", "n’importe quel serveur";
    only_primary = "the primary only", "seulement le primaire";
    not_an_address = "Enter an IPv4 or IPv6 address, without a port or a prefix length.",
        "Saisissez une adresse IPv4 ou IPv6, sans port ni longueur de préfixe.";
    port = "Port", "Port";
    port_hint = "One port, a range such as 30000-30999, several of those with commas, or all.",
        "Un port, une plage comme 30000-30999, plusieurs séparés par des virgules, ou all.";
    not_a_port = "Enter ports from 1 to 65535, and the lower one of a range first.",
        "Saisissez des ports de 1 à 65535, en commençant une plage par le plus petit.";
    enter_between(least, most) = "Enter a value from {least} to {most}.", "Saisissez une valeur de {least} à {most}.";
    enter_like(why, example) = "This {why}. Enter a value such as {example}.", "Ce texte {why}. Saisissez par exemple {example}.";
    whole_address = "Without a port, the active server gets all TCP and UDP ports, except those of Farm.",
        "Sans port, le serveur actif reçoit tous les ports TCP et UDP, sauf ceux de Farm.";
    port_exposed(port, nodes) = "Clients can reach another program on port {port} on {nodes}.",
        "Les clients peuvent joindre un autre programme sur le port {port} de {nodes}.";
    protocol = "Protocol", "Protocole";
    on_vip = "On the address", "Sur l’adresse";
    add_port = "Add a port", "Ajouter un port";
    add_vip = "Add a virtual IP", "Ajouter une adresse IP virtuelle";
    port_free(port, nodes) = "Port {port} is free on {nodes}.", "Le port {port} est libre sur {nodes}.";
    port_own(port, nodes) = "This module listens on port {port} on {nodes}.",
        "Ce module écoute sur le port {port} de {nodes}.";
    port_taken(port, nodes) = "Another program uses port {port} on {nodes}.",
        "Un autre programme utilise le port {port} sur {nodes}.";

    balancing = "Load balancing", "Répartition de charge";
    clients_of_port(port, protocol) = "Clients of {protocol} port {port}", "Clients du port {protocol} {port}";
    by_address = "By client address", "Par adresse du client";
    by_address_about = "A client always reaches the same server. Choose this if the application keeps sessions.",
        "Un client est toujours dirigé vers le même serveur. À choisir si l’application conserve des sessions.";
    by_connection = "By connection", "Par connexion";
    by_connection_about = "Each connection may reach a different server. Choose this if many clients share a proxy.",
        "Chaque connexion peut atteindre un serveur différent. À choisir si de nombreux clients partagent un proxy.";
    by_network = "By client network", "Par réseau du client";
    by_network_about = "IPv6 clients of one /64 network reach the same server.",
        "Les clients IPv6 d’un même réseau /64 atteignent le même serveur.";
    application = "Application", "Application";

    checks = "Health checks", "Contrôles de santé";
    no_checks = "Without a health check, Farm does not notice that the application has failed.",
        "Sans contrôle de santé, Farm ne détecte pas une panne de l’application.";
    new_check = "New health check", "Nouveau contrôle de santé";
    add_check = "Add the check", "Ajouter le contrôle";
    http = "Web page", "Page web";
    tcp = "TCP port", "Port TCP";
    command = "Process name", "Nom de processus";
    regex = "Command line pattern", "Motif de ligne de commande";
    unit = "systemd unit", "Unité systemd";
    ping = "Router or host", "Routeur ou machine";
    program = "Program in bin/", "Programme de bin/";
    interface = "Network interface", "Interface réseau";
    own_address = "Address of the server", "Adresse du serveur";
    other_module = "Another module", "Autre module";
    lease = "Contact with the farm", "Contact avec la ferme";
    on_failure(name) = "If {name} fails", "Si {name} échoue";
    stopstart = "Stop and start the module", "Arrêter puis démarrer le module";
    restart = "Restart the application", "Redémarrer l’application";
    stop = "Stop the module", "Arrêter le module";
    wait = "Stop until it passes", "Arrêter jusqu’au rétablissement";
    noaction = "Only report it", "Signaler seulement";
    probe = "Test on all servers", "Tester sur tous les serveurs";
    probe_needs_valid = "Correct the errors before the test.", "Corrigez les erreurs avant le test.";
    not_running = "The application is not running, so its own checks are expected to fail.",
        "L’application n’est pas démarrée : il est normal que ses propres contrôles échouent.";
    passes(name, nodes) = "{name} passes on {nodes}.", "{name} réussit sur {nodes}.";
    fails(name, nodes) = "{name} fails on {nodes}.", "{name} échoue sur {nodes}.";
    skipped(name) = "{name} cannot be tested in a draft.", "{name} ne peut pas être testé dans un brouillon.";
    untested(name, nodes) = "{name} could not be tested on {nodes}.",
        "{name} n’a pas pu être testé sur {nodes}.";
    no_answer(node) = "Nothing was tested on {node}.", "Rien n’a été testé sur {node}.";

    files = "Files", "Fichiers";
    executable = "Executable", "Exécutable";
    binary(bytes) = "This file ({bytes} bytes) is binary, is not UTF-8, or mixes line endings. It stays as it is. To replace it, upload a file with the same path.",
        "Ce fichier ({bytes} octets) est binaire, n’est pas en UTF-8 ou mélange les fins de ligne. Il reste tel quel. Pour le remplacer, envoyez un fichier avec le même chemin.";
    errors[count] = "1 error" | "{count} errors", "1 erreur" | "{count} erreurs";
    line(line) = "Line {line}", "Ligne {line}";
    file_line(file, line) = "{file}, line {line}", "{file}, ligne {line}";
    new_file = "Add or replace a file", "Ajouter ou remplacer un fichier";
    path = "Path in the module", "Chemin dans le module";
    path_hint = "Scripts belong in bin/.", "Les scripts se placent dans bin/.";
    upload = "File to upload (optional)", "Fichier à envoyer (facultatif)";
    add_file = "Add the file", "Ajouter le fichier";
    path_missing = "To add a file, enter its path or choose a file to upload.",
        "Pour ajouter un fichier, saisissez son chemin ou choisissez un fichier à envoyer.";
    file_too_large(one, all) = "The file is too large. The limits are {one} KiB for a file and {all} KiB for a module.",
        "Le fichier est trop volumineux. Les limites sont de {one} Kio par fichier et de {all} Kio par module.";

    options = "Options", "Options";
    boot = "Start at boot", "Lancer au démarrage du serveur";
    boot_auto = "If it was running before the shutdown", "S’il fonctionnait avant l’arrêt";
    choice = "Which server gets the clients", "Quel serveur reçoit les clients";
    failback = "When a server of a higher priority recovers", "Quand un serveur de priorité supérieure est rétabli";
    clients_stay = "The clients stay where they are", "Les clients restent où ils sont";
    clients_return = "The clients return to it", "Les clients y reviennent";
    stop_after = "Time without a lease after which the application is stopped", "Durée sans bail après laquelle l’application est arrêtée";
    priority_of(node) = "Priority of {node} (the highest is preferred)", "Priorité de {node} (la plus haute est préférée)";
    always = "Always", "Toujours";
    never = "Never", "Jamais";
    unit_enabled(unit, nodes) = "systemd starts {unit} at boot on {nodes}.", "systemd lance {unit} au démarrage sur {nodes}.";
    unit_must_stop = "The module cannot start while it runs. Stopping it disconnects its current clients.",
        "Le module ne peut pas démarrer tant que cette unité fonctionne. Son arrêt déconnecte ses clients actuels.";
    unit_keeps_running = "Only Farm should start it. Disabling does not stop it.", "Seul Farm doit lancer cette unité. La désactiver ne l’arrête pas.";
    stop_unit(unit) = "Stop and disable {unit}", "Arrêter et désactiver {unit}";
    disable_unit(unit) = "Disable {unit}", "Désactiver {unit}";
    unit_disabled(unit) = "{unit} is disabled.", "L’unité {unit} est désactivée.";
    replication = "Replicated data", "Données répliquées";
    directories = "Directories", "Répertoires";
    directories_hint = "Separate them with commas. You can add more later, but remove none.", "Séparez-les par des virgules. Vous pourrez en ajouter, mais pas en retirer.";
    size = "Size", "Taille";
    size_hint = "For example 20GiB. Farm reserves it on both servers. It can grow later, but not shrink.",
        "Par exemple 20GiB. Farm la réserve sur les deux serveurs. Elle pourra être augmentée, mais pas réduite.";
    network = "Network between the servers", "Réseau entre les serveurs";
    not_private = "Any network: encrypt the replication", "Réseau quelconque : chiffrer la réplication";
    private = "Private network: do not encrypt", "Réseau privé : ne pas chiffrer";
    network_hint = "A network is private if only trusted hosts can access it.", "Un réseau est privé si seuls des hôtes de confiance y ont accès.";
    engine = "Replication engine", "Moteur de réplication";
    engine_hint = "Choose md on RHEL, whose kernel has no DRBD.", "Choisissez md sous RHEL, dont le noyau n’a pas DRBD.";
    mirror_servers = "The two servers", "Les deux serveurs";
    mirror_servers_hint = "Their names, separated by a comma.", "Leurs noms, séparés par une virgule.";
    boot_hint = "Farm starts the application, so disable it in systemd.",
        "Farm lance l’application : désactivez-la dans systemd.";
    drain = "Time for open connections", "Délai pour les connexions ouvertes";
    drain_hint = "How long they may last after a stop, for example 30s or 5m.",
        "Leur durée maximale après un arrêt, par exemple 30s ou 5m.";
    hold = "Time for a failed server to return", "Délai de retour d’un serveur en panne";
    hold_hint = "After this time its open connections are reset, for example 0s or 3s.",
        "Passé ce délai, ses connexions ouvertes sont réinitialisées, par exemple 0s ou 3s.";
    maxloop = "Restart limit", "Limite de redémarrages";
    maxloop_hint = "One more failure stops the module on that server.",
        "Une panne de plus arrête le module sur ce serveur.";
    loop_interval = "Period of the restart limit", "Période de cette limite";
    loop_interval_hint = "With 0s, there is no limit.", "Avec 0s, il n’y a pas de limite.";

    what_changes = "What will change", "Ce qui va changer";
    no_changes = "Nothing. The draft is the same as the applied version.",
        "Rien. Le brouillon est identique à la version appliquée.";
    fill_in = "Still to fill in:", "Reste à remplir :";
    errors_left[count] = "One error is left:" | "{count} errors are left:",
        "Il reste une erreur :" | "Il reste {count} erreurs :";
    locked = "The fields are locked until the syntax of module.toml is correct.",
        "Les champs sont verrouillés tant que la syntaxe de module.toml est incorrecte.";
    at_once = "At once", "Tout de suite";
    next_start = "At the next start", "Au prochain démarrage";
    while_stopped = "Only while the module is stopped", "Seulement lorsque le module est arrêté";
    changed_lines = "Changed lines", "Lignes modifiées";
    file_differs(path) = "{path} differs.", "{path} est différent.";
    service_removed = "A service is removed. Its clients will no longer be served.",
        "Un service est supprimé. Ses clients ne seront plus servis.";
    interruption(services) = "This change interrupts {services} for a few seconds, and can cut open connections. Farm removes the service, then adds it with the new settings.",
        "Cette modification interrompt {services} pendant quelques secondes et peut couper les connexions ouvertes. Farm supprime le service, puis l’ajoute avec les nouveaux paramètres.";
    check = "Check the draft", "Vérifier le brouillon";
    apply[count] = "Apply" | "Apply to {count} servers", "Appliquer" | "Appliquer aux {count} serveurs";
    apply_and_start = "Apply and start", "Appliquer et démarrer";
    apply_only = "Apply only", "Appliquer seulement";
    interrupt = "Interrupt and apply", "Interrompre et appliquer";
    not_applied = "The draft was not applied.", "Le brouillon n’a pas été appliqué.";
    in_place(nodes) = "The new version is in place on {nodes}.",
        "La nouvelle version est en place sur {nodes}.";
    pending(nodes) = "Waiting for {nodes}. A server that is down gets the new version when it returns.",
        "En attente de {nodes}. Un serveur arrêté reçoit la nouvelle version à son retour.";
    installed(nodes) = "The application is installed on {nodes}.", "L’application est installée sur {nodes}.";
    not_installed(nodes, missing) = "The application is not installed on {nodes}, so it cannot start there. Missing: {missing}",
        "L’application n’est pas installée sur {nodes}, et ne peut donc pas y démarrer. Il manque : {missing}";
    installation_unknown(nodes) = "No answer from {nodes}: the application may be missing there.",
        "Aucune réponse de {nodes} : l’application y manque peut-être.";
    has_failed(nodes) = "The application has failed on {nodes}. The reason is below.",
        "L’application est en panne sur {nodes}. La raison figure ci-dessous.";
    unstarted = "Not every server accepted the start. Start the module there when the server responds.",
        "Certains serveurs n’ont pas accepté le démarrage. Démarrez-y le module dès qu’ils répondent.";
    firewall_active(name) = "A firewall is active, and may block the clients of {name}.",
        "Un pare-feu est actif et peut bloquer les clients de {name}.";
    open_firewall = "Open its ports…", "Ouvrir ses ports…";

    resolve_conflict = "The module has changed in the meantime. Compare",
        "Le module a changé entre-temps. Comparer";
    changed_by(author) = "{author} changed this module while you were editing",
        "{author} a modifié ce module pendant votre saisie";
    changed_by_other = "This module was changed while you were editing",
        "Ce module a été modifié pendant votre saisie";
    removed_by_other = "This module was removed while you were editing",
        "Ce module a été supprimé pendant votre saisie";
    collisions(files) = "You both changed the same lines of {files}. For those lines, your text is kept.",
        "Les mêmes lignes de {files} ont été modifiées des deux côtés. Pour ces lignes, votre texte est conservé.";
    base_gone = "The version that you began with is no longer stored, so the changes cannot be merged. Your draft would change these lines:",
        "Votre version de départ n’est plus conservée : la fusion est impossible. Votre brouillon modifierait ces lignes :";
    merge = "Merge into my draft", "Fusionner avec mon brouillon";
    overwrite = "Keep only my draft", "Garder seulement mon brouillon";
    keep_as_new = "Continue as a new module", "Continuer comme nouveau module";

    versions = "Versions", "Versions";
    versions_of(name) = "Versions of {name}", "Versions de {name}";
    version(number) = "Version {number}", "Version {number}";
    current = "Current", "Actuelle";
    applied_by(author) = "Applied by {author}", "Appliquée par {author}";
    author_unknown = "Author unknown", "Auteur inconnu";
    roll_back = "Return to this version…", "Revenir à cette version…";
    draft_of_version(number) = "This draft has the files of version {number}. Apply it to return to that version.",
        "Ce brouillon contient les fichiers de la version {number}. Appliquez-le pour revenir à cette version.";
    versions_kept = "Farm keeps only the latest versions. Their numbers are not consecutive.",
        "Farm ne conserve que les dernières versions. Leurs numéros ne se suivent pas.";
    remove_module = "Remove the module…", "Supprimer le module…";
    removal_ends_service(addresses) = "Clients will no longer be served at {addresses}.",
        "Les clients ne seront plus servis sur {addresses}.";
    removal_deletes = "The settings, the scripts and all versions will be deleted from every server.",
        "Les paramètres, les scripts et toutes les versions seront supprimés de chaque serveur.";
    back_up = "Download a backup first", "Télécharger d’abord une sauvegarde";
    removal_confirm = "I understand that this cannot be undone",
        "Je comprends que cette action est irréversible";
    removal_unconfirmed = "Nothing was removed. Tick the box to confirm.",
        "Rien n’a été supprimé. Cochez la case pour confirmer.";
    still_runs(name, nodes) = "{name} cannot be removed while it runs on {nodes}.",
        "{name} ne peut pas être supprimé tant qu’il fonctionne sur {nodes}.";
    stop_first = "Stop the module…", "Arrêter le module…";

    import_title = "Import from SafeKit", "Importer depuis SafeKit";
    import_about = "The addresses, rules, checkers and scripts of a farm or light module become a draft. Nothing changes until you apply it.",
        "Les adresses, règles, contrôles et scripts d’un module ferme ou light deviennent un brouillon. Rien ne change tant que vous ne l’appliquez pas.";
    archive = ".safe file or userconfig.xml", "Fichier .safe ou userconfig.xml";
    choose_archive = "Choose a file to import.", "Choisissez un fichier à importer.";
    archive_too_large(most) = "The file is larger than {most} MiB. Remove the large files from the archive.",
        "Le fichier dépasse {most} Mio. Retirez les gros fichiers de l’archive.";
    import = "Import", "Importer";
    report = "Import report", "Rapport d’importation";
    left_out = "Left out", "Non repris";
    adapted = "Adapted", "Adapté";
    taken = "Taken", "Repris";
}

impl Texts {
    pub(super) fn template_name(self, template: &str) -> String {
        match template {
            "apache" => "Apache".into(),
            "tomcat" => "Tomcat".into(),
            "haproxy" => "HAProxy".into(),
            "service" => self.service_template(),
            "container" => self.container(),
            "postgresql" => "PostgreSQL".into(),
            "mariadb" => "MariaDB".into(),
            "samba" => "Samba".into(),
            "kvm" => self.virtual_machine(),
            "mirror" => self.mirrored_service(),
            "address" => self.vip(),
            EMPTY => self.empty(),
            SAFEKIT => self.safekit(),
            name => name.into(),
        }
    }

    pub(super) fn criterion_about(self, criterion: &str) -> String {
        match criterion {
            "source-address" => self.by_address_about(),
            "source-port" => self.by_connection_about(),
            "source-network" => self.by_network_about(),
            _ => String::new(),
        }
    }
}
