//! Waits until a farm has recovered from its faults, without any help from an operator.

use std::fs;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use farm_lab::shell::{self, LIMIT};
use farm_lab::{Lab, Place, Status};
use farm_tests::load::Load;

use super::clients::datagrams::Datagrams;
use super::clients::list::List;
use super::stage::Stage;

/// Between two attempts: each starts a process.
const PAUSE: Duration = Duration::from_millis(300);

/// Repeats `attempt` until it succeeds. Returns its last error after [`LIMIT`].
pub fn eventually<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let end = Instant::now() + LIMIT;
    loop {
        match attempt() {
            Err(_) if Instant::now() < end => sleep(PAUSE),
            result => return result.with_context(|| format!("after {} s", LIMIT.as_secs())),
        }
    }
}

/// Waits until a change reaches every node, every node is a full and protected member, and every client is served. Returns
/// the leader.
pub fn await_recovery(
    stage: &Stage,
    list: &List<'_>,
    load: &Load<'_>,
    datagrams: Option<&Datagrams<'_>>,
) -> Result<Place> {
    await_lists(&stage.farm, list)?;
    let leader = await_members(stage)?;
    stage.farm.servers().try_for_each(|node| await_protected(&stage.farm, node).map(drop))?;
    load.await_everybody()?;
    datagrams.map(|datagrams| eventually(|| datagrams.check())).transpose()?;
    Ok(leader)
}

/// Appends a number, and returns the list of each server once it has that number.
pub fn await_lists(lab: &Lab, list: &List<'_>) -> Result<Vec<(Place, Vec<u32>)>> {
    // The farm gets a new certificate authority when a node is removed.
    let trust = |node| lab.status(node).and_then(|_| lab.authority(node));
    let first = Place::Node(1);
    let number = eventually(|| list.append(first).or_else(|error| trust(first).and(Err(error))))?;
    let current = |node| {
        let numbers = list.read(node).or_else(|error| trust(node).and(Err(error)))?;
        ensure!(numbers.contains(&number), "{node} does not have the acknowledged change {number}");
        Ok((node, numbers))
    };
    lab.servers().map(|node| eventually(|| current(node))).collect()
}

/// What each node reports of the replicated state, once all agree or the time is up.
pub fn await_states(lab: &Lab) -> Result<Vec<(Place, String)>> {
    let state = |node| {
        let Status { epoch, electors, nodes, modules, .. } = lab.status(node)?;
        let members: Vec<_> = nodes.iter().map(|member| &member.node).collect();
        let shares: Vec<_> = modules.iter().map(|module| (&module.module.name, &module.shares)).collect();
        Ok((node, format!("epoch {epoch}, electors {electors:?}, {members:?}, {shares:?}")))
    };
    let states = || lab.nodes().map(state).collect::<Result<Vec<_>>>();
    let agreed = eventually(|| {
        let states = states()?;
        ensure!(states.windows(2).all(|pair| pair[0].1 == pair[1].1));
        Ok(states)
    });
    agreed.or_else(|_| states())
}

/// Waits until every server reports that all nodes are full members, and that a server leads. Returns the leader.
pub fn await_members(stage: &Stage) -> Result<Place> {
    let leader = |node| {
        let status = stage.farm.status(node)?;
        let whole = is_whole(stage, &status).then(|| status.leader()).flatten();
        whole
            .filter(|leader| !stage.farm.spec().is_witness(*leader))
            .with_context(|| format!("the status of {node} is not whole: {:?}", status.conditions))
    };
    eventually(|| stage.farm.servers().map(leader).collect::<Result<Vec<_>>>()).map(|leaders| leaders[0])
}

/// Waits until `node` has its guard and a pinned filter. Returns the pin of the filter's link.
pub fn await_protected(lab: &Lab, node: Place) -> Result<PathBuf> {
    eventually(|| {
        shell::run(lab.command(node, "nft")?.args(["list", "table", "inet", "farm"]))?;
        let interface = shell::run(lab.command(node, "ip")?.args(["link", "show", "dev", "eth0"]))?;
        ensure!(interface.contains("prog/xdp"), "{node} has no filter");
        // The hop has a link too.
        let name = format!("link-{}", interface.split(':').next().unwrap_or_default());
        let mut pins = fs::read_dir(lab.spec().pin_dir(node))?.flatten();
        let link = pins.find(|pin| pin.file_name().to_string_lossy() == name);
        link.map(|pin| pin.path()).with_context(|| format!("the filter of {node} is not pinned"))
    })
}

/// Whether all nodes grant leases, all servers run the application, and the answering node has a filter and an ordinary lease.
fn is_whole(stage: &Stage, status: &Status) -> bool {
    let spec = stage.farm.spec();
    let (nodes, servers) = (stage.layout.members.nodes(), stage.layout.members.servers());
    // The longer lease of a planned restart must be over before a judge may expect the node to close.
    let ordinary = 1..=spec.profile.lease().as_millis() as u64;
    let own = status.nodes.iter().find(|node| node.node.id == status.answered_by);
    let serves = own.is_some_and(|own| own.filter_ok == Some(true) && ordinary.contains(&own.lease_left_ms));
    let members = status.nodes.iter().filter(|node| node.node.phase == "member" && !node.restarting);
    let lives = status.module(&stage.app.name).into_iter().flat_map(|module| &module.lives);
    let ready = lives.filter(|life| life.place == "up" && life.status == "ready");
    let stands_by = stage.standby.as_ref().is_none_or(|standby| standby.is_whole(status, servers));
    let can_fail_over = status.conditions.iter().all(|condition| condition.code != "tie_break_idle");
    let counts = [status.electors.len(), members.count(), ready.count()];
    serves && stands_by && can_fail_over && counts == [nodes, nodes, servers]
}
