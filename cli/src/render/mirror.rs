//! Mirror modules: the data on both servers, and changes of the primary.

use farm_proto::v1;

use super::words::{span, time};
use crate::view::Level;
use crate::view::mirror::{DataState, MirrorServer, MirrorView, percent_done, size};

/// The state in a few words, while the application runs.
pub(super) fn summary(mirror: &MirrorView<'_>) -> Option<(Level, String)> {
    let primary = mirror.active().filter(|primary| primary.is_ready())?;
    Some(match mirror.data(mirror.peer_of(primary)) {
        _ if primary.replica().is_some_and(|replica| replica.frozen) => (Level::Red, "writes wait".into()),
        _ if mirror.standby().is_some() => (Level::Green, "up, mirrored".into()),
        DataState::Resynchronizing(done) => {
            (Level::Yellow, format!("up, resynchronizing {}%", percent_done(done)))
        }
        _ => (Level::Yellow, "up, not mirrored".into()),
    })
}

/// The lines of `module show`.
pub(super) fn details(mirror: &MirrorView<'_>) -> String {
    let mut lines =
        Vec::from(mirror.servers.map(|server| format!("data on {}: {}", server.name, data(mirror, server))));
    if let Some(replica) = mirror.active().and_then(MirrorServer::replica) {
        let link = if replica.connected { "connected" } else { "not connected" };
        let port = replica.port;
        let way = if replica.encrypted {
            format!("encrypted on UDP port {port}")
        } else {
            format!("on TCP ports {port} and {}", port + 1)
        };
        lines.push(format!("replication: {} {way}, {link}", replica.engine));
    }
    lines.extend(
        mirror.space().map(|(free, total)| format!("volume: {} of {} free", size(free), size(total))),
    );
    lines.extend(mirror.growing().map(|server| format!("the volume is growing on {}", server.name)));
    lines.extend(mirror.verifying().map(|done| format!("verifying: {}", progress(done))));
    lines.extend(
        mirror.verified().map(|result| format!("verified at {}: {}", time(result.at_ms), verified(result))),
    );
    lines.extend(mirror.servers.into_iter().filter_map(|server| {
        let packages = Some(&server.replica()?.packages).filter(|packages| !packages.is_empty())?;
        Some(format!("packages on {}: {}", server.name, packages.join(", ")))
    }));
    lines.extend(mirror.kept().map(|(node, file)| format!("earlier copy kept on {node}: {file}")));
    format!("  {}\n", lines.join("\n  "))
}

fn data(mirror: &MirrorView<'_>, server: MirrorServer<'_>) -> String {
    match mirror.data(server) {
        DataState::DiskFailed => "the disk has failed".into(),
        DataState::New => "not mirrored yet".into(),
        DataState::InDoubt => "not compared since the recovery".into(),
        DataState::UpToDate => "up to date".into(),
        DataState::Resynchronizing(done) => format!("resynchronizing, {}", progress(done)),
        DataState::Incomplete => "incomplete, because a resynchronization was interrupted".into(),
        DataState::Outdated => {
            match mirror.peer_of(server).replica().map_or(0, |peer| peer.out_of_sync_bytes) {
                0 => "outdated".into(),
                bytes => format!("outdated by {}", size(bytes)),
            }
        }
    }
}

/// `25% of 4 GiB, 100 MiB/s, about 31s left`.
#[must_use]
pub fn progress(progress: v1::ReplicaProgress) -> String {
    let done = format!("{}% of {}", percent_done(progress), size(progress.total_bytes));
    let Some(ms) = progress.remaining_ms else { return done };
    format!(
        "{done}, {}/s, about {} left",
        size(progress.bytes_per_second),
        span(ms.div_ceil(1000).saturating_mul(1000))
    )
}

/// The result of a verification.
#[must_use]
pub fn verified(result: v1::Verification) -> String {
    match result.different_bytes {
        0 => "both copies are equal".into(),
        bytes => format!("the copies differ in {}", size(bytes)),
    }
}
