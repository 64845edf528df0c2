//! The table of conditions.

/// The colour of a condition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Colour {
    /// It harms clients, or waits for a person. A code of another version counts as red.
    Red,
    /// It was requested, ends automatically, or has not affected clients yet.
    Yellow,
    /// Yellow: an operator chose it, and it prevents no node from serving.
    Chosen,
}

/// Whose clients get no answer while a condition holds. If it names a module, only the clients of that module count.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fails {
    /// It takes no clients away by itself.
    None,
    /// The clients in the buckets of the server that it names first.
    Server,
    /// Like [`Fails::Server`], but its filter still forwards the clients of buckets that are moving away.
    Service,
    /// The clients of all servers.
    All,
    /// Some clients, which Farm cannot count.
    Uncounted,
}

/// What the code of a condition means.
#[derive(Clone, Copy, Debug)]
pub struct ConditionRow {
    /// Its colour.
    pub colour: Colour,
    /// Its heading in the console. `{name}` is its resource.
    pub english: &'static str,
    /// The same in French.
    pub french: &'static str,
    /// It only follows from something else, so it never begins an incident.
    pub follows: bool,
    /// It begins an incident, and keeps it open.
    pub fault: bool,
    /// It shows the effect of a fault, so it is the cause of an incident only if no fault is known.
    pub symptom: bool,
    /// It causes other faults, so it is the cause of their incident.
    pub root: bool,
    /// The record of incidents takes the share of unserved clients from this.
    pub fails: Fails,
}

const fn red(english: &'static str, french: &'static str) -> ConditionRow {
    ConditionRow {
        colour: Colour::Red,
        english,
        french,
        follows: false,
        fault: true,
        symptom: false,
        root: false,
        fails: Fails::None,
    }
}

const fn yellow(english: &'static str, french: &'static str) -> ConditionRow {
    ConditionRow { colour: Colour::Yellow, fault: false, ..red(english, french) }
}

const fn chosen(english: &'static str, french: &'static str) -> ConditionRow {
    ConditionRow { colour: Colour::Chosen, ..yellow(english, french) }
}

impl ConditionRow {
    const fn follows(self) -> Self {
        Self { follows: true, ..self }
    }

    const fn fault(self) -> Self {
        Self { fault: true, ..self }
    }

    const fn symptom(self) -> Self {
        Self { symptom: true, ..self }
    }

    const fn root(self) -> Self {
        Self { root: true, ..self }
    }

    const fn fails(self, fails: Fails) -> Self {
        Self { fails, ..self }
    }
}

codes! {
    /// Something that is not green. `docs/operate/codes.md` explains each.
    ConditionCode: ConditionRow;
    AcceptQueueFull = "accept_queue_full" => red("{name} accepts no connections", "{name} n’accepte aucune connexion").fails(Fails::Service);
    AddressMissing = "address_missing" => red("{name} has lost its address", "{name} a perdu son adresse").root();
    ApplicationNotStarted = "application_not_started" => chosen("{name} has not been started everywhere", "{name} n’a pas été démarré partout");
    ApplicationStarting = "application_starting" => yellow("{name} is starting", "{name} démarre");
    ApplicationStopped = "application_stopped" => red("{name} has failed on a server", "{name} est en panne sur un serveur");
    ApplicationStopping = "application_stopping" => yellow("{name} is stopping", "{name} est en cours d’arrêt");
    ApplicationWaits = "application_waits" => red("{name} is waiting for a resource", "{name} attend une ressource");
    ArpBlocked = "arp_blocked" => red("Clients cannot resolve {name}", "Les clients ne peuvent pas résoudre {name}").fails(Fails::All);
    AttractFailed = "attract_failed" => red("{name} cannot be moved to its holder", "{name} ne peut pas être déplacée vers son détenteur").fails(Fails::Uncounted);
    Attracting = "attracting" => yellow("{name} is being moved to its holder", "{name} est en cours de déplacement vers son détenteur").follows();
    CertificateExpiring = "certificate_expiring" => red("The certificate of {name} must be renewed", "Le certificat de {name} doit être renouvelé");
    ChangeOpen = "change_open" => yellow("Clients of {name} are being moved", "Des clients de {name} changent de serveur").follows();
    CheckOff = "check_off" => chosen("A health check of {name} is disabled", "Un contrôle de santé de {name} est désactivé");
    CheckUnknown = "check_unknown" => yellow("A health check of {name} cannot run", "Un contrôle de santé de {name} ne peut pas s’exécuter");
    ConnectionsFailing = "connections_failing" => red("Connections to {name} fail", "Les connexions à {name} échouent").fails(Fails::Service);
    ConnectionsRetried = "connections_retried" => yellow("Connections to {name} may still fail", "Les connexions à {name} échouent peut-être encore").fault();
    CopyRefused = "copy_refused" => red("This machine is a copy of {name}", "Cette machine est une copie de {name}");
    DiskFull = "disk_full" => red("The disk of {name} is full", "Le disque de {name} est plein");
    DiskLow = "disk_low" => yellow("The disk of {name} is nearly full", "Le disque de {name} est presque plein");
    ElectorsChanging = "electors_changing" => yellow("The electors are being changed", "Un changement d’électeurs est en cours").follows();
    FilterLost = "filter_lost" => red("This server has lost its filter", "Ce serveur a perdu son filtre").fails(Fails::Server);
    FlowsUnknown = "flows_unknown" => red("{name} cannot drain some connections", "{name} ne peut pas drainer certaines connexions");
    FormerMember = "former_member" => yellow("{name} is no longer a member of its farm", "{name} ne fait plus partie de sa ferme");
    ForwardingBlocked = "forwarding_blocked" => red("Packets that {name} forwards are lost", "Les paquets que {name} retransmet sont perdus").fails(Fails::Uncounted);
    GuardUnknown = "guard_unknown" => red("The nftables guard cannot be verified", "La protection nftables ne peut pas être vérifiée");
    HopBlocked = "hop_blocked" => red("The tunnel for {name} is blocked", "Le tunnel de {name} est bloqué").root().fails(Fails::Uncounted);
    HopFailed = "hop_failed" => red("{name} cannot set up routed addresses", "{name} ne peut pas configurer les adresses routées").root().fails(Fails::Uncounted);
    HopMtu = "hop_mtu" => red("The tunnel for {name} loses large packets", "Le tunnel de {name} perd les grands paquets").fails(Fails::Uncounted);
    HttpClosed = "http_closed" => red("The console is unavailable on {name}", "La console est indisponible sur {name}");
    MirrorDegraded = "mirror_degraded" => yellow("{name} has no up-to-date secondary", "{name} n’a pas de secondaire à jour");
    MirrorDiffers = "mirror_differs" => red("The copies of {name} differed", "Les copies de {name} différaient");
    MirrorDisconnected = "mirror_disconnected" => red("The replication of {name} is interrupted", "La réplication de {name} est interrompue");
    MirrorDiskFailed = "mirror_disk_failed" => red("A disk of {name} has failed", "Un disque de {name} est en panne");
    MirrorFails = "mirror_fails" => red("{name} fails on both servers", "{name} échoue sur les deux serveurs").root();
    MirrorFrozen = "mirror_frozen" => red("{name} cannot write", "{name} ne peut pas écrire");
    MirrorFull = "mirror_full" => red("The volume of {name} is full", "Le volume de {name} est plein").root();
    MirrorGrowing = "mirror_growing" => yellow("The volume of {name} is growing", "Le volume de {name} est en cours d’agrandissement");
    MirrorInDoubt = "mirror_in_doubt" => red("The copies of {name} must be compared", "Les copies de {name} doivent être comparées");
    MirrorMounted = "mirror_mounted" => chosen("{name} is mounted without its application", "{name} est monté sans son application");
    MirrorResynchronizing = "mirror_resynchronizing" => yellow("{name} is being resynchronized", "{name} est en cours de resynchronisation");
    MirrorSpaceLow = "mirror_space_low" => yellow("The volume of {name} is nearly full", "Le volume de {name} est presque plein");
    MirrorVersionsDiffer = "mirror_versions_differ" => yellow("The servers of {name} have different versions", "Les serveurs de {name} ont des versions différentes");
    NetworkLost = "network_lost" => yellow("The network {name} has a fault", "Le réseau {name} est perturbé");
    NetworkSlow = "network_slow" => yellow("The network is too slow for a failover", "Le réseau est trop lent pour un basculement");
    NoFilter = "no_filter" => red("{name} has no filter", "{name} n’a pas de filtre").fails(Fails::Server);
    NoLeader = "no_leader" => red("The farm has no leader", "La ferme n’a pas de leader").symptom();
    NoLease = "no_lease" => red("{name} accepts no clients", "{name} n’accepte aucun client").fails(Fails::Server);
    NoListener = "no_listener" => red("Nothing listens on a port of {name}", "Aucun processus n’écoute sur un port de {name}").fails(Fails::Service);
    NoOwner = "no_owner" => red("Clients of {name} are not served", "Des clients de {name} ne sont pas servis").symptom();
    NoRouteBack = "no_route_back" => red("A server cannot answer distant clients of {name}", "Un serveur ne peut pas répondre aux clients distants de {name}").fails(Fails::Service);
    NoRoutingDaemon = "no_routing_daemon" => yellow("A server does not announce {name}", "Un serveur n’annonce pas {name}");
    NodeAway = "node_away" => yellow("{name} is stopped", "{name} est arrêté");
    NodeIdle = "node_idle" => red("{name} accepts no clients", "{name} n’accepte aucun client").fails(Fails::Server);
    NodeLearner = "node_learner" => yellow("{name} does not vote yet", "{name} ne vote pas encore");
    NodeLeaving = "node_leaving" => yellow("{name} is leaving the farm", "{name} quitte la ferme");
    NodeMaintenance = "node_maintenance" => yellow("{name} is in maintenance", "{name} est en maintenance");
    NodeOverruled = "node_overruled" => red("The farm continues without {name}", "La ferme continue sans {name}");
    NodeRestarting = "node_restarting" => yellow("The daemon of {name} is restarting", "Le démon de {name} redémarre").follows();
    NodeSilent = "node_silent" => red("{name} is unreachable", "{name} est injoignable").fails(Fails::Server);
    NodeUnproven = "node_unproven" => yellow("Clients may not reach {name}", "{name} est peut-être inaccessible aux clients");
    NodeUnreached = "node_unreached" => red("Clients cannot reach {name}", "{name} est inaccessible aux clients").fails(Fails::Server);
    NotAttracted = "not_attracted" => red("The network does not deliver {name}", "Le réseau n’achemine pas {name}").fails(Fails::All);
    NotHealthy = "not_healthy" => red("{name} fails a health check everywhere", "Un contrôle de santé de {name} échoue partout").fails(Fails::All);
    NotRedundant = "not_redundant" => chosen("{name} runs on one server only", "{name} ne fonctionne que sur un serveur");
    NotServed = "not_served" => red("{name} is unavailable", "{name} est indisponible").symptom().fails(Fails::All);
    NotifyFailed = "notify_failed" => yellow("A notification was not delivered", "Une notification n’a pas été remise");
    PeerPortClosed = "peer_port_closed" => yellow("The peer port of {name} is unreachable", "Le port TCP de {name} est injoignable");
    PeersAtOdds = "peers_at_odds" => red("This node conflicts with another node", "Ce nœud est en conflit avec un autre");
    PortBlocked = "port_blocked" => red("A firewall blocks a port of {name}", "Un pare-feu bloque un port de {name}").fails(Fails::Service);
    Rejoining = "rejoining" => yellow("{name} is rejoining the farm", "{name} réintègre la ferme");
    ResourceDown = "resource_down" => yellow("A health check of {name} is failing", "Un contrôle de santé de {name} échoue");
    RestartPending = "restart_pending" => chosen("{name} needs a restart", "{name} doit être redémarré");
    RollingRestart = "rolling_restart" => yellow("{name} is being restarted, one server after the other", "{name} redémarre, un serveur après l’autre").follows();
    RollingRestartFailed = "rolling_restart_failed" => red("The rolling restart of {name} has failed", "Le redémarrage progressif de {name} a échoué").symptom();
    RouterSilent = "router_silent" => red("The router {name} does not respond", "Le routeur {name} ne répond pas");
    ServiceNetworkDown = "service_network_down" => red("The service network is down", "Le réseau de service est en panne").fails(Fails::All);
    ServiceRetiring = "service_retiring" => yellow("The service {name} is being removed", "Le service {name} est en cours de suppression").follows();
    TieBreakDeaf = "tie_break_deaf" => red("{name} cannot use the tie-break", "{name} ne peut pas utiliser l’arbitrage");
    TieBreakIdle = "tie_break_idle" => red("The tie-break is disabled", "L’arbitrage est désactivé");
    TieBreakLonely = "tie_break_lonely" => chosen("A server may start alone", "Un serveur peut démarrer seul");
    TieBreakPlain = "tie_break_plain" => chosen("The tie-break allows a split brain", "L’arbitrage n’exclut pas un split-brain");
    Unsteady = "unsteady" => yellow("A problem keeps returning", "Un problème se répète");
    VipDuplicate = "vip_duplicate" => red("Another host uses {name}", "Une autre machine utilise {name}").fails(Fails::Uncounted);
}
