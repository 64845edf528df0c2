//! `farmd recover`: an operator lets one server continue alone with what it has. It works on the data directory, while the
//! daemon does not run.

use std::collections::BTreeSet;
use std::io::{BufRead, IsTerminal, Write};
use std::path::Path;

use farm_consensus::{StoredState, TakeOver};
use farm_core::Problem;
use farm_core::id::NodeId;
use farm_telemetry::journal::Journal;

use crate::config::Config;
use crate::secret::random;
use crate::store::{open, set_aside};

/// What is typed to say yes.
const YES: &str = "yes";

/// Of the node that `config` configures: shows what would be lost, asks unless `sure`, and writes the decision down.
///
/// # Errors
/// Why nothing was decided; nothing was changed then.
pub fn recover(config: &Path, sure: bool) -> Result<(), Problem> {
    let config = &Config::load(config, None)?;
    let store = open(config)?;
    let held = StoredState::read(&store).map_err(|e| unreadable(config, &e))?;
    let held = held.ok_or_else(|| {
        let fact =
            format!("{} belongs to no cluster: there is nothing to recover", config.store_dir().display());
        Problem::new("nothing_to_recover", fact, "farmctl node join PEER")
    })?;
    if !held.state.nodes.contains_key(&held.me) {
        let fact = format!("{} has joined, but has not received the state of the cluster yet", config.name);
        return Err(Problem::new("nothing_to_recover", fact, "farmctl restore FILE"));
    }
    let decision = held.alone(u64::from_le_bytes(random()?));
    if held.votes() && decision.overruled.is_empty() {
        let fact = format!("{} is already the only voter: it can continue without recovery", config.name);
        return Err(Problem::new("nothing_to_recover", fact, "systemctl start farmd"));
    }
    refuse_beside_others(config, &held, &decision)?;
    println!("{}", shown(config, &held, &decision));
    confirm(sure, "farmctl recover --yes")?;
    held.decide(&store, &decision).map_err(|e| unreadable(config, &e))?;
    note(config, &held, &decision);
    println!(
        "Recovered. Start the daemon here, then on the others: they rejoin automatically.\n  next: systemctl start farmd"
    );
    Ok(())
}

/// A server that responds may be serving, and this node may be the one that is cut off: continuing without that server would
/// split the cluster.
fn refuse_beside_others(config: &Config, held: &StoredState, decision: &TakeOver) -> Result<(), Problem> {
    let others = decision.overruled.iter().filter_map(|id| held.state.nodes.get(id));
    let doors = others.flat_map(|node| node.addresses.values().map(move |ip| (node, *ip)));
    let asked = doors.map(async |(node, ip)| {
        matches!(farm_doctor::port_open(ip, node.peer_port).await, Ok(Ok(()))).then_some((&node.name, ip))
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|e| Problem::new("no_runtime", e.to_string(), "systemctl status farmd"))?;
    let answers = runtime.block_on(futures::future::join_all(asked));
    let Some((name, ip)) = answers.into_iter().flatten().next() else { return Ok(()) };
    let fact = format!(
        "farmd responds on {name} ({ip}): the other servers may be serving, and {0} may be the one that is cut off. In that case, start farmd here and repair its network. If no server serves clients, stop farmd on {name}, recover {0}, and start both; {name} then rejoins automatically",
        config.name
    );
    Err(Problem::new("peer_answers", fact, "systemctl start farmd"))
}

fn unreadable(config: &Config, error: &std::io::Error) -> Problem {
    let dir = config.store_dir();
    Problem::new("data_dir", format!("{}: {error}", dir.display()), set_aside(&dir))
}

/// Everything that the operator must know for this decision.
fn shown(config: &Config, held: &StoredState, decision: &TakeOver) -> String {
    let state = &held.state;
    let names = |ids: &BTreeSet<NodeId>| state.names(ids).join(", ");
    let others = names(&decision.overruled);
    let unsure = held.last.index.saturating_sub(held.agreed);
    let mut lines = vec![
        format!("{} of cluster {} will continue alone with what is on its disk.", config.name, state.name),
        String::new(),
        format!("  members         {}", names(&state.nodes.keys().copied().collect())),
        format!("  voters          {}", names(&held.voters)),
        format!("  last entry      {} (epoch {})", held.last.index, state.epoch),
        format!(
            "  generation      {} now, {} afterwards",
            held.generation.number, decision.generation.number
        ),
        String::new(),
    ];
    if unsure > 0 {
        lines
            .push(format!("  * {unsure} entries of its log may not have been agreed on. They will be kept."));
    }
    if !held.votes() {
        lines.push(format!(
            "  * {} does not vote: the last changes that {others} agreed on may be missing. Recover one of those servers instead, if one can start.",
            config.name
        ));
    }
    if held.voters.len() > 2 {
        lines.push(format!(
            "  * Changes that {others} agreed on without {} are lost: those since it was cut off or stopped.",
            config.name
        ));
    }
    lines.push(format!(
        "  * {others} must not serve any more. Make sure that these servers are off, or that farmd is stopped there:"
    ));
    lines.push("    otherwise both halves of the cluster answer the same clients (split brain).".into());
    lines.push("  * When they start again, they set their logs aside and rejoin automatically.".into());
    lines.join("\n")
}

/// Asks for confirmation, unless the operator is `sure`; `cure` is the command that does not ask.
pub(crate) fn confirm(sure: bool, cure: &str) -> Result<(), Problem> {
    if sure || confirmed() {
        return Ok(());
    }
    Err(Problem::new("not_confirmed", "not confirmed: nothing was changed", cure))
}

fn confirmed() -> bool {
    if !std::io::stdin().is_terminal() {
        return false;
    }
    print!("\nType {YES} to continue: ");
    // If the prompt cannot be shown, there will be no answer.
    let _ = std::io::stdout().flush();
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line).is_ok() && line.trim() == YES
}

/// For who asks later what happened.
fn note(config: &Config, held: &StoredState, decision: &TakeOver) {
    let others = held.state.names(&decision.overruled);
    let text = format!(
        "an operator let {} continue without {} (farmctl recover): generation {} begins at entry {}",
        config.name,
        others.join(" and "),
        decision.generation.number,
        held.last.index
    );
    Journal::open(&config.data_dir, &config.name).of(held.me).note_about("recovered", "cluster", text, "");
}
