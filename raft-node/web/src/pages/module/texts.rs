//! The texts for operating a module.

crate::language::texts! {
    on(module, node) = "{module} on {node}", "{module} sur {node}";
    everywhere(module) = "{module} on all servers", "{module} sur tous les serveurs";
    serving = "Serving", "En service";
    idle = "No clients", "Aucun client";
    standing_by = "Standby", "En réserve";
    active_server = "Active server", "Serveur actif";
    is_active(node) = "{node} has all clients.", "{node} a tous les clients.";
    none_active = "No server is active.", "Aucun serveur n’est actif.";
    fails_back = "The clients return to a server of a higher priority when it recovers.",
        "Les clients reviennent sur un serveur de priorité supérieure dès qu’il est rétabli.";
    stays = "The clients stay on a server for as long as it can serve them.", "Les clients restent sur un serveur tant qu’il peut les servir.";
    takes_over(node) = "{node} is taking over.", "{node} prend le relais.";
    none_ready = "No other server is ready to take over.", "Aucun autre serveur n’est prêt à prendre le relais.";
    move_cuts = "A move stops the application and starts it on the other server. Open connections are cut.",
        "Un déplacement arrête l’application et la démarre sur l’autre serveur. Les connexions ouvertes sont coupées.";
    move_drains = "After a move, open connections stay on their server until they end.",
        "Après un déplacement, les connexions ouvertes restent sur leur serveur jusqu’à leur fin.";
    make_active(node) = "Move the clients to {node}", "Déplacer les clients vers {node}";
    priorities(named) = "Priorities: {named}. Any other server has 100.", "Priorités : {named}. Tout autre serveur a 100.";
    never_started = "Not started yet", "Pas encore démarré";
    since = "Since", "Depuis";
    runs_on[count](servers) = "Runs on {count} of {servers} servers." | "Runs on {count} of {servers} servers.",
        "Serveur actif : {count} sur {servers}." | "Serveurs actifs : {count} sur {servers}.";
    address = "Address for clients:", "Adresse pour les clients :";
    your_server(node) = "Your computer is served by {node}.", "Votre poste est servi par {node}.";
    no_application = "This module has no scripts, so Farm does not start or stop its application.",
        "Ce module n’a pas de scripts : Farm ne gère ni le démarrage ni l’arrêt de son application.";
    draining[count] = "One connection is still open on its previous server." | "{count} connections are still open on their previous server.",
        "Une connexion est encore ouverte sur son ancien serveur." | "{count} connexions sont encore ouvertes sur leur ancien serveur.";
    servers = "Servers", "Serveurs";
    server = "Server", "Serveur";
    state = "State", "État";
    share = "Share of the clients", "Part des clients";
    share_and_traffic = "Assigned share and real traffic", "Part attribuée et trafic réel";
    open_connections = "Open connections", "Connexions ouvertes";
    firewalls = "Clients cannot connect? Check the firewalls", "Les clients n’arrivent pas à se connecter ? Vérifier les pare-feu";
    edit = "Edit", "Modifier";
    log = "Show the log", "Voir le journal";
    last_lines = "Latest output", "Dernières lignes de sortie";
    failed_on(node) = "Failure on {node}", "Panne sur {node}";
    all_servers = "all servers", "tous les serveurs";
    start(place) = "Start on {place}", "Démarrer sur {place}";
    stop(place) = "Stop on {place}", "Arrêter sur {place}";
    restart(place) = "Restart on {place}", "Redémarrer sur {place}";
    stop_or_restart = "Stop or restart…", "Arrêter ou redémarrer…";
    if_stopped = "If you stop it", "Si vous l’arrêtez";
    if_restarted = "While it restarts", "Pendant un redémarrage";
    no_drain = "Cut the remaining connections", "Couper les connexions restantes";
    accept_outage = "I accept that no client will be served", "J’accepte qu’aucun client ne soit servi";
    accept_unknown = "Continue without knowing the effect on clients", "Continuer sans connaître l’effet sur les clients";
    unconfirmed = "Nothing was changed, because this may leave clients without a server. Tick the box to confirm it.",
        "Rien n’a été modifié, car des clients pourraient rester sans serveur. Cochez la case pour confirmer.";
    refused_by(node, cause) = "{node} did not accept the request: {cause}", "{node} n’a pas accepté la demande : {cause}";
    checks = "Health checks", "Contrôles de santé";
    passing = "Passing", "OK";
    failing = "Failing", "En échec";
    no_result = "No result", "Aucun résultat";
    disabled = "Disabled", "Désactivé";
    until = "Ends:", "Fin :";
    disable = "Disable", "Désactiver";
    enable = "Enable", "Activer";
    disable_for = "Disable a check for", "Désactiver un contrôle pendant";
    disable_hint = "While a check is disabled, Farm ignores its failures, and clients keep coming to this server.",
        "Tant qu’un contrôle est désactivé, Farm ignore ses échecs et les clients continuent d’arriver sur ce serveur.";
    weights = "Weights", "Poids";
    weights_about = "Each server gets clients in proportion to its weight. With weight 0, it gets none.",
        "Chaque serveur reçoit des clients en proportion de son poids. Avec un poids de 0, il n’en reçoit aucun.";
    weight_of(node) = "Weight of {node}", "Poids de {node}";
    slider_of(node) = "Slider for {node}", "Curseur de {node}";
    bad_weight = "Enter a whole number from 0 to 65535.", "Saisissez un nombre entier de 0 à 65535.";
    will_change = "What will change", "Ce qui va changer";
    unchanged = "Change a weight to see its effect on clients.", "Modifiez un poids pour voir son effet sur les clients.";
    preview = "Show the effect", "Voir l’effet";
    save = "Save the weights", "Enregistrer les poids";
    saved(before) = "The weights were saved. Before: {before}.", "Les poids ont été enregistrés. Auparavant : {before}.";
    all_zero = "With weight 0 on all servers, the clients stay where they are. If their server fails or stops, no other server takes over.",
        "Avec un poids de 0 sur tous les serveurs, les clients restent où ils sont. Si leur serveur tombe en panne ou s’arrête, aucun autre ne prend le relais.";
    accept_no_failover = "I accept that there is no failover", "J’accepte qu’il n’y ait plus de basculement";
    undo = "Undo", "Annuler";
}
