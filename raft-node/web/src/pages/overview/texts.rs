//! The texts of the overview.

crate::language::texts! {
    title = "Overview", "Accueil";
    all_well = "All is well", "Tout va bien";
    servers_work[count] = "The server is working normally." | "All servers are working normally.",
        "Le serveur fonctionne normalement." | "Les {count} serveurs fonctionnent normalement.";
    no_member = "This server belongs to no farm", "Ce serveur n’appartient à aucune ferme";
    set_up = "To create a farm, run `farmctl setup` as root. To join one, use “Add a server” in its console.",
        "Pour créer une ferme, exécutez `farmctl setup` en tant que root. Pour en rejoindre une, utilisez « Ajouter un serveur » dans sa console.";
    since(time) = "For {time}", "Depuis {time}";
    just_now = "For less than a minute", "Depuis moins d’une minute";
    more[count] = "One more condition" | "{count} more conditions", "Un autre point d’attention" | "{count} autres points d’attention";
    start(module) = "Start {module}", "Démarrer {module}";
    start_on(module, node) = "Start {module} on {node}", "Démarrer {module} sur {node}";
    show(name) = "Show {name}", "Voir {name}";
    show_log = "Show the log", "Voir le journal";
    clients = "Clients", "Clients";
    all_served = "All are served", "Tous sont servis";
    not_served(modules) = "Not served: {modules}", "Non servis : {modules}";
    no_quorum = "Unknown without a quorum", "État inconnu sans quorum";
    partly_served = "Some may not be served", "Certains ne sont peut-être pas servis";
    no_module_yet = "No module yet", "Aucun module pour l’instant";
    next_failure = "If a server fails now", "Si un serveur tombe en panne";
    survives = "Another server takes over", "Un autre serveur prend le relais";
    needs(nodes) = "The service depends on {nodes}", "Le service dépend de {nodes}";
    unknown = "Unknown", "Inconnu";
    last_backup = "Last backup downloaded", "Dernière sauvegarde téléchargée";
    no_backup = "None recently", "Aucune récemment";
    modules = "Modules", "Modules";
    no_modules = "A module runs an application on the servers, behind one address.",
        "Un module exécute une application sur les serveurs, derrière une seule adresse.";
    events = "Latest events", "Derniers événements";
    all_events = "All events and logs", "Tous les événements et journaux";
    incident = "Latest incident", "Dernier incident";
    all_incidents = "Incidents and availability", "Incidents et disponibilité";
    assigned = "Assigned share of the clients", "Part des clients attribuée";
    real = "Real traffic: new connections or bytes a second", "Trafic réel : nouvelles connexions ou octets par seconde";
    recommendations = "Recommendations", "Recommandations";
    tasks = "Common tasks", "Tâches courantes";
    add_module = "Add a module", "Ajouter un module";
    add_module_about = "An application, its address and its health checks", "Une application, son adresse et ses contrôles de santé";
    maintenance = "Work on a server", "Intervenir sur un serveur";
    maintenance_about = "Move its clients to the other servers first", "Déplacer d’abord ses clients vers les autres serveurs";
    drill = "Run a drill", "Lancer un exercice";
    drill_about = "Cause a failure on purpose, and watch the failover", "Provoquer une panne et observer le basculement";
    doctor = "Doctor and notifications", "Diagnostic et notifications";
    doctor_about = "Look for problems, and send a test message", "Rechercher des problèmes et envoyer un message de test";
    welcome = "Set up your farm", "Configurer votre ferme";
    show_tie_break = "Show the tie-break", "Voir l’arbitrage";
    backup = "Back up the farm", "Sauvegarder la ferme";
    notifications = "Set up notifications", "Configurer les notifications";
    notifications_about = "Get a mail when something fails", "Recevoir un courriel en cas de panne";
    backup_about = "A copy of the configuration to keep elsewhere", "Une copie de la configuration à conserver ailleurs";
    support = "Get help", "Obtenir de l’aide";
    support_about = "One file from all servers for your support team", "Un seul fichier pour tous les serveurs, à transmettre au support";
}
