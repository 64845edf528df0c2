//! Headings and causes of what is not green, and the states of nodes.

use farm_proto::v1;
use farm_view::{Open, State};

use super::{Fact, uppercase_first, with_full_stop};
use crate::language::Language;

/// The code of a condition, and its heading in English and French. `{name}` is its resource.
#[rustfmt::skip]
pub(super) const HEADLINES: &[(&str, &str, &str)] = &[
    ("application_not_started", "{name} has not been started everywhere", "{name} n’a pas été démarré partout"),
    ("application_starting", "{name} is starting", "{name} démarre"),
    ("application_stopped", "{name} has failed on a server", "{name} est en panne sur un serveur"),
    ("application_stopping", "{name} is stopping", "{name} est en cours d’arrêt"),
    ("application_waits", "{name} is waiting for a resource", "{name} attend une ressource"),
    ("change_open", "Clients of {name} are being moved", "Des clients de {name} changent de serveur"),
    ("check_off", "A health check of {name} is disabled", "Un contrôle de santé de {name} est désactivé"),
    ("check_unknown", "A health check of {name} cannot run", "Un contrôle de santé de {name} ne peut pas s’exécuter"),
    ("copy_refused", "This machine is a copy of {name}", "Cette machine est une copie de {name}"),
    ("disk_full", "The disk of {name} is full", "Le disque de {name} est plein"),
    ("disk_low", "The disk of {name} is nearly full", "Le disque de {name} est presque plein"),
    ("electors_changing", "The electors are being changed", "Un changement d’électeurs est en cours"),
    ("filter_lost", "This server has lost its filter", "Ce serveur a perdu son filtre"),
    ("flows_unknown", "{name} cannot drain some connections", "{name} ne peut pas drainer certaines connexions"),
    ("guard_unknown", "The nftables guard cannot be verified", "La protection nftables ne peut pas être vérifiée"),
    ("certificate_expiring", "The certificate of {name} must be renewed", "Le certificat de {name} doit être renouvelé"),
    ("http_closed", "The console is unavailable on {name}", "La console est indisponible sur {name}"),
    ("mirror_degraded", "{name} has no up-to-date secondary", "{name} n’a pas de secondaire à jour"),
    ("mirror_differs", "The copies of {name} differed", "Les copies de {name} différaient"),
    ("mirror_disconnected", "The replication of {name} is interrupted", "La réplication de {name} est interrompue"),
    ("mirror_disk_failed", "A disk of {name} has failed", "Un disque de {name} est en panne"),
    ("mirror_frozen", "{name} cannot write", "{name} ne peut pas écrire"),
    ("mirror_in_doubt", "The copies of {name} must be compared", "Les copies de {name} doivent être comparées"),
    ("mirror_resynchronizing", "{name} is being resynchronized", "{name} est en cours de resynchronisation"),
    ("mirror_space_low", "The volume of {name} is nearly full", "Le volume de {name} est presque plein"),
    ("network_lost", "The network {name} has a fault", "Le réseau {name} est perturbé"),
    ("no_filter", "{name} has no filter", "{name} n’a pas de filtre"),
    ("no_leader", "The farm has no leader", "La ferme n’a pas de leader"),
    ("no_lease", "{name} accepts no clients", "{name} n’accepte aucun client"),
    ("no_owner", "Clients of {name} are not served", "Des clients de {name} ne sont pas servis"),
    ("node_away", "{name} is stopped", "{name} est arrêté"),
    ("node_idle", "{name} accepts no clients", "{name} n’accepte aucun client"),
    ("node_learner", "{name} does not vote yet", "{name} ne vote pas encore"),
    ("node_leaving", "{name} is leaving the farm", "{name} quitte la ferme"),
    ("node_maintenance", "{name} is in maintenance", "{name} est en maintenance"),
    ("node_overruled", "The farm continues without {name}", "La ferme continue sans {name}"),
    ("node_restarting", "The daemon of {name} is restarting", "Le démon de {name} redémarre"),
    ("node_silent", "{name} is unreachable", "{name} est injoignable"),
    ("node_unproven", "Clients may not reach {name}", "{name} est peut-être inaccessible aux clients"),
    ("node_unreached", "Clients cannot reach {name}", "{name} est inaccessible aux clients"),
    ("not_healthy", "{name} fails a health check everywhere", "Un contrôle de santé de {name} échoue partout"),
    ("not_redundant", "{name} runs on one server only", "{name} ne fonctionne que sur un serveur"),
    ("not_served", "{name} is unavailable", "{name} est indisponible"),
    ("notify_failed", "A notification was not delivered", "Une notification n’a pas été remise"),
    ("peer_port_closed", "The peer port of {name} is unreachable", "Le port TCP de {name} est injoignable"),
    ("peers_at_odds", "This node conflicts with another node", "Ce nœud est en conflit avec un autre"),
    ("rejoining", "{name} is rejoining the farm", "{name} réintègre la ferme"),
    ("resource_down", "A health check of {name} is failing", "Un contrôle de santé de {name} échoue"),
    ("router_silent", "The router {name} does not respond", "Le routeur {name} ne répond pas"),
    ("service_network_down", "The service network is down", "Le réseau de service est en panne"),
    ("service_retiring", "The service {name} is being removed", "Le service {name} est en cours de suppression"),
    ("tie_break_deaf", "{name} cannot use the tie-break", "{name} ne peut pas utiliser l’arbitrage"),
    ("tie_break_idle", "The tie-break is disabled", "L’arbitrage est désactivé"),
    ("tie_break_lonely", "A server may start alone", "Un serveur peut démarrer seul"),
    ("tie_break_plain", "The tie-break allows a split brain", "L’arbitrage n’exclut pas un split-brain"),
    ("unsteady", "A problem keeps returning", "Un problème se répète"),
    ("vip_duplicate", "Another host uses {name}", "Une autre machine utilise {name}"),
];

/// A heading for something that is not green.
pub(crate) fn headline(language: Language, status: &v1::StatusResponse, open: &Open) -> String {
    if let Some((_, english, french)) = HEADLINES.iter().find(|(code, ..)| *code == open.word) {
        return language.fill(language.pick(english, french), &[("name", &open.resource)]);
    }
    let state = state_of(status, open)
        .map_or_else(|| open.label.clone(), |state| node_state(language, state).to_lowercase());
    language.fill(
        language.pick("{name}: {state}", "{name} : {state}"),
        &[("name", &open.resource), ("state", &state)],
    )
}

/// Its cause and the next step.
pub(crate) fn condition(language: Language, status: &v1::StatusResponse, open: &Open) -> Fact {
    let fact = if let Some(state) = state_of(status, open) {
        let cause = language.fill(language.pick(state.cause(), in_french(state).1), &[]);
        Fact { text: with_full_stop(uppercase_first(&cause)), ..Fact::default() }
    } else {
        let reported = status.conditions.iter().find(|condition| Open::from(*condition) == *open);
        Fact::new(
            language,
            &open.cause,
            reported.and_then(|condition| condition.coded_cause.as_ref()),
            "cause indiquée par le démon :",
        )
    };
    fact.with_remedy(language, &open.next, None)
}

pub(crate) fn node_state(language: Language, state: State) -> String {
    uppercase_first(language.pick(state.label(), in_french(state).0))
}

/// The state that `open` stands for, if it is a node without a condition.
fn state_of(status: &v1::StatusResponse, open: &Open) -> Option<State> {
    status.nodes.iter().map(|node| State::of(node, status.epoch)).find(|state| state.word() == open.word)
}

/// [`State::label`] and [`State::cause`].
fn in_french(state: State) -> (&'static str, &'static str) {
    match state {
        State::Silent => (
            "ne répond pas",
            "le serveur, son démon ou le réseau est en panne : vérifiez farmd sur ce serveur",
        ),
        State::Leaving => ("retrait en cours", "il quitte la ferme ; ses clients passent sur d’autres nœuds"),
        State::Overruled => ("écarté", "la ferme a continué sans lui ; il la réintégrera à son retour"),
        State::Restarting => ("redémarrage en cours", "son démon redémarre ; son filtre reste actif"),
        State::Maintenance => ("en maintenance", "il est en maintenance et ne reçoit aucun client"),
        State::Away => ("arrêté", "un opérateur l’a arrêté"),
        State::Closed => ("sans bail", "son bail a expiré : il n’accepte aucun client"),
        State::NoFilter => {
            ("sans filtre", "son filtre ou sa protection nftables manque : il n’accepte aucun client")
        }
        State::Unreached => {
            ("inaccessible aux clients", "il ne répond à aucun autre serveur sur le réseau de service")
        }
        State::Behind => ("en retard", "son filtre n’a pas encore appliqué la dernière modification"),
        State::Ready => ("prêt", "il fonctionne normalement"),
    }
}
