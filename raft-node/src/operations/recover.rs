//! `farmd recover`: an operator lets one server continue alone with what it has. It works on the data directory, while the
//! daemon does not run.

use std::collections::BTreeSet;
use std::io::{BufRead, IsTerminal, Write};
use std::path::Path;

use farm_auth::{KeyFiles, random};
use farm_consensus::{StoredState, TakeOver};
use farm_core::code::EventCode;
use farm_core::id::NodeId;
use farm_core::{Fact, Problem, fact};
use farm_telemetry::journal::Journal;

use crate::config::Config;
use crate::store::{open, set_aside};

/// The word that confirms the prompt.
const YES: &str = "yes";

/// Shows what would be lost, asks for confirmation unless `assume_yes` is set, and writes the decision to the store.
///
/// # Errors
/// Why the recovery was refused or failed. Nothing was changed in that case.
pub fn recover(config: &Path, assume_yes: bool) -> Result<(), Problem> {
    let config = &Config::load(config, None)?;
    let store = open(config)?;
    let stored = StoredState::read(&store).map_err(|e| unreadable(config, &e))?;
    let stored = stored.ok_or_else(|| {
        let fact =
            format!("{} belongs to no cluster: there is nothing to recover", config.store_dir().display());
        Problem::new("nothing_to_recover", fact.into(), "farmctl node join PEER")
    })?;
    if !stored.state.nodes.contains_key(&stored.me) {
        let fact = format!("{} has joined, but has not received the state of the cluster yet", config.name);
        return Err(Problem::new("nothing_to_recover", fact.into(), "farmctl restore FILE"));
    }
    let decision = stored.alone(u64::from_le_bytes(random()?));
    if stored.votes() && decision.overruled.is_empty() {
        let fact = format!("{} is already the only voter: it can continue without recovery", config.name);
        return Err(Problem::new("nothing_to_recover", fact.into(), "systemctl start farmd"));
    }
    refuse_if_peer_responds(config, &stored, &decision)?;
    println!("{}", summary(config, &stored, &decision));
    confirm(assume_yes, "farmctl recover --yes")?;
    // The saved roster may be ahead of this log, which is the only history from now on.
    KeyFiles::new(&config.data_dir).save(&stored.state.roster(stored.last.index))?;
    stored.decide(&store, &decision).map_err(|e| unreadable(config, &e))?;
    record_recovery(config, &stored, &decision);
    println!(
        "Recovered. Start the daemon here, then on the others: they rejoin automatically.\n  next: systemctl start farmd"
    );
    Ok(())
}

/// A server that responds may be serving, and this node may be the one that is cut off: continuing without that server would
/// split the cluster.
fn refuse_if_peer_responds(
    config: &Config,
    stored: &StoredState,
    decision: &TakeOver,
) -> Result<(), Problem> {
    let others = decision.overruled.iter().filter_map(|id| stored.state.nodes.get(id));
    let addresses = others.flat_map(|node| node.addresses.values().map(move |ip| (node, *ip)));
    let asked = addresses.map(async |(node, ip)| {
        matches!(farm_doctor::port_open(ip, node.peer_port).await, Ok(Ok(()))).then_some((&node.name, ip))
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|e| Problem::new("no_runtime", Fact::foreign(e), "systemctl status farmd"))?;
    let answers = runtime.block_on(futures::future::join_all(asked));
    let Some((name, ip)) = answers.into_iter().flatten().next() else { return Ok(()) };
    let fact = format!(
        "farmd responds on {name} ({ip}): the other servers may be serving, and {0} may be the one that is cut off. In that case, start farmd here and repair its network. If no server serves clients, stop farmd on {name}, recover {0}, and start both; {name} then rejoins automatically",
        config.name
    );
    Err(Problem::new("peer_answers", fact.into(), "systemctl start farmd"))
}

fn unreadable(config: &Config, error: &std::io::Error) -> Problem {
    let dir = config.store_dir();
    Problem::new("data_dir", format!("{}: {error}", dir.display()).into(), set_aside(&dir))
}

/// Everything that the operator must know for this decision.
fn summary(config: &Config, stored: &StoredState, decision: &TakeOver) -> String {
    let state = &stored.state;
    let names = |ids: &BTreeSet<NodeId>| state.names(ids).join(", ");
    let others = names(&decision.overruled);
    let unsure = stored.last.index.saturating_sub(stored.agreed);
    let mut lines = vec![
        format!("{} of cluster {} will continue alone with what is on its disk.", config.name, state.name),
        String::new(),
        format!("  members         {}", names(&state.nodes.keys().copied().collect())),
        format!("  voters          {}", names(&stored.voters)),
        format!("  last entry      {} (epoch {})", stored.last.index, state.epoch),
        format!(
            "  generation      {} now, {} afterwards",
            stored.generation.number, decision.generation.number
        ),
        String::new(),
    ];
    if unsure > 0 {
        lines
            .push(format!("  * {unsure} entries of its log may not have been agreed on. They will be kept."));
    }
    if !stored.votes() {
        lines.push(format!(
            "  * {} does not vote: the last changes that {others} agreed on may be missing. Recover one of those servers instead, if one can start.",
            config.name
        ));
    }
    if stored.voters.len() > 2 {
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
    lines.push("  * If one of these members was removed in the meantime, remove it again afterwards.".into());
    for (name, _) in state.mirrors() {
        lines.push(format!("  * The mirror {name} does not start until both of its servers are back, or you choose one: farmctl module prim {name} NODE"));
    }
    lines.join("\n")
}

/// Asks for confirmation unless `assume_yes` is set. `cure` is the command that skips the prompt.
pub(crate) fn confirm(assume_yes: bool, cure: &str) -> Result<(), Problem> {
    if assume_yes || confirmed() {
        return Ok(());
    }
    Err(Problem::new("not_confirmed", "not confirmed: nothing was changed".into(), cure))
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

/// Records the recovery in the journal.
fn record_recovery(config: &Config, stored: &StoredState, decision: &TakeOver) {
    let others = stored.state.names(&decision.overruled);
    let text = fact!(
        "recovered",
        "an operator let {name} continue without {others} (farmctl recover): generation {generation} begins at entry {index}",
        name = config.name,
        others = Fact::all_of(others),
        generation = decision.generation.number,
        index = stored.last.index
    );
    Journal::open(&config.data_dir, &config.name).of(stored.me).note_about(
        EventCode::Recovered,
        "cluster",
        text,
        "",
    );
}
