//! What an action would do to clients, as the daemon's preview reports it.

use farm_proto::v1;
use maud::{Markup, html};

use super::{percent, steps};
use crate::console::Visit;
use crate::language::texts;

texts! {
    unaffected = "No client of a virtual IP is affected.", "Aucun client d’une adresse IP virtuelle n’est concerné.";
    at_once = "Immediately", "Immédiatement";
    during(time) = "For {time}", "Pendant {time}";
    risk = "Risk", "Risque";
    moved(percent, module, nodes) = "New connections from {percent} % of the clients of {module} go to {nodes}.",
        "Les nouvelles connexions de {percent} % des clients de {module} vont vers {nodes}.";
    unserved(module) = "No server accepts the clients of {module} any more.", "Plus aucun serveur n’accepte les clients de {module}.";
    none_open = "No open connection is affected at the moment.", "Aucune connexion ouverte n’est concernée pour le moment.";
    draining[count] = "One open connection can finish. After that, it is cut."
        | "{count} open connections can finish. Those that remain are then cut.",
        "Une connexion ouverte peut se terminer. Passé ce délai, elle est coupée."
        | "{count} connexions ouvertes peuvent se terminer. Celles qui restent sont ensuite coupées.";
    all_draining = "Open connections can finish. Those that remain are then cut.",
        "Les connexions ouvertes peuvent se terminer. Celles qui restent sont ensuite coupées.";
    cut[count] = "One open connection is cut." | "{count} open connections are cut.",
        "Une connexion ouverte est coupée." | "{count} connexions ouvertes sont coupées.";
    all_cut = "Open connections are cut.", "Les connexions ouvertes sont coupées.";
    last_server(node, module) = "Only {node} will serve {module}. If it fails, no other server takes over.",
        "Seul {node} servira {module}. S’il tombe en panne, aucun autre serveur ne prend le relais.";
}

/// Whether the action leaves a module without a server, which the user has to confirm.
pub(crate) fn ends_service(consequences: &v1::Consequences) -> bool {
    consequences.modules.iter().any(|module| module.served_before && !module.served_after)
}

pub(crate) fn consequences(visit: &Visit, consequences: &v1::Consequences) -> Markup {
    let t = Texts(visit.language);
    let affected = consequences
        .modules
        .iter()
        .filter(|module| module.shares.iter().any(|share| share.before != share.after));
    let all: Vec<_> = affected.flat_map(|module| of_module(t, module)).collect();
    if all.is_empty() {
        html! { p { (t.unaffected()) } }
    } else {
        steps(all)
    }
}

fn of_module(t: Texts, change: &v1::ModuleConsequences) -> Vec<(String, String)> {
    let gaining = || change.shares.iter().filter(|share| share.after > share.before);
    let clients = if change.served_after {
        let gained = gaining().map(|share| share.after - share.before).sum();
        t.moved(percent(gained), &change.module, t.0.list(gaining().map(|share| &share.node)))
    } else {
        t.unserved(&change.module)
    };
    let at_once = |connections| vec![(t.at_once(), format!("{clients} {connections}"))];
    let mut steps = match (change.connections, change.drain_ms) {
        (Some(0), _) => at_once(t.none_open()),
        (count, 0) => at_once(count.map_or_else(|| t.all_cut(), |count| t.cut(count))),
        (count, ms) => {
            let connections = count.map_or_else(|| t.all_draining(), |count| t.draining(count));
            vec![(t.at_once(), clients), (t.during(t.0.duration(ms)), connections)]
        }
    };
    if let [last] = change.shares.iter().filter(|share| share.after > 0).collect::<Vec<_>>()[..] {
        steps.push((t.risk(), t.last_server(&last.node, &change.module)));
    }
    steps
}
