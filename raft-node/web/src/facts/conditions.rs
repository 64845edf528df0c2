//! Headings and causes of what is not green, and the states of nodes.

use farm_core::code::ConditionCode;
use farm_proto::v1;
use farm_view::{Open, State};

use super::{Fact, browser, capitalize, uppercase_first, with_full_stop};
use crate::language::Language;

/// A heading for something that is not green.
pub(crate) fn headline(language: Language, status: &v1::StatusResponse, open: &Open) -> String {
    if let Some(row) = ConditionCode::parse(&open.word).map(ConditionCode::row) {
        return language.fill(language.pick(row.english, row.french), &[("name", &open.resource)]);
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
        let coded = reported.and_then(|condition| condition.coded_cause.as_ref());
        match coded.and_then(|cause| browser::without_buckets(language, cause)) {
            Some(cause) => Fact { text: with_full_stop(capitalize(&cause, coded)), ..Fact::default() },
            None => Fact::new(language, &open.cause, coded, "cause indiquée par le démon :"),
        }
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
