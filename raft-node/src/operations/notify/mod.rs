//! Notifications by mail and by a program. The leader sends for the cluster; a node that knows no leader sends for itself.
//! [`farm_core::notice`] decides what is reported, and when.
//!
//! Each member runs one such task, at a lower priority than the tasks that keep clients served.

mod told;

use std::sync::Arc;
use std::time::Duration;

use farm_consensus::{Cluster, Peers};
use farm_core::code::{ConditionCode, EventCode, EventRow};
use farm_core::notice::{Message, Notices, Open};
use farm_core::{Fact, fact};
use farm_proto::v1;
use farm_telemetry::journal::{Journal, Record};
use tokio::sync::broadcast::error::TryRecvError;
use tokio::time::{MissedTickBehavior, interval};

pub use self::told::Notified;
use crate::channels::{Delivery, MailRetry, NotifyConfig, farm};
use crate::health::Health;

/// Interval between checks of the conditions.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Sends the notifications of this node.
pub struct Notifier {
    /// The name of this node.
    pub name: String,
    /// The agreed state, and the leader.
    pub cluster: Cluster,
    /// Calls nodes.
    pub peers: Peers,
    /// Records events.
    pub journal: Journal,
    /// Conditions, status and incidents.
    pub health: Arc<Health>,
    /// The channels in the farmd.toml of this node.
    pub config: NotifyConfig,
    /// What was sent, and what failed.
    pub told: Arc<Notified>,
}

impl Notifier {
    /// The channels of this node, and those of the whole farm.
    fn channels(&self) -> NotifyConfig {
        let stored = farm::open(&self.cluster.vault(), &self.cluster.snapshot().state.notifications);
        self.config.with_farm(NotifyConfig::of_farm(&stored).unwrap_or_default())
    }

    /// Sends a test message, and returns the result of each channel.
    pub async fn test(&self) -> v1::NotifyTestResponse {
        let (node, cluster) = (&self.name, &self.cluster.snapshot().state.name);
        let subject = format!("[farm {cluster}] test message from {node}");
        let body =
            format!("{node} sends a message like this when something is not green.\nNothing is wrong.\n")
                + &self.console_links().await;
        let deliveries = self.channels().deliver(&subject, &body).await;
        let way = |(way, result): Delivery| {
            let failed = result.err().map(|missed| missed.why).unwrap_or_default();
            v1::NotifyWay { way: way.into(), coded_failed: farm_wire::coded(&failed), failed: failed.text }
        };
        v1::NotifyTestResponse { ways: deliveries.into_iter().map(way).collect() }
    }

    fn is_critical(&self, event: &Record) -> bool {
        // Every node has the events of the log, so only the leader reports them.
        let is_ours = event.index == 0 || (self.cluster.leads() && !event.late);
        EventRow::of(&event.kind).notifies && is_ours
    }

    /// Checks the conditions and sends notifications while this node is a member.
    pub async fn run(self: Arc<Self>) {
        let mut config = self.channels();
        let mut notices = Notices::new(config.patience);
        let (_, mut events) = self.journal.tail(0);
        let mut ticks = interval(CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut was_sender = false;
        let mut retries: Vec<MailRetry> = Vec::new();
        loop {
            ticks.tick().await;
            if !self.cluster.snapshot().state.is_founded() {
                // This node has just joined, and has not received the state yet.
                continue;
            }
            let latest = self.channels();
            if latest != config {
                // The new recipients have not heard of the problems that are open, and earlier failures were those of other settings.
                (notices, retries, config) = (Notices::new(latest.patience), Vec::new(), latest);
                self.told.clear();
            }
            loop {
                match events.try_recv() {
                    Ok(event) if !config.channels.is_empty() && self.is_critical(&event) => {
                        notices.note(&event.text)
                    }
                    Ok(_) | Err(TryRecvError::Lagged(_)) => {}
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Closed) => return,
                }
            }
            if config.channels.is_empty() {
                continue;
            }
            let is_sender = self.is_sender().await;
            let open = self.open(is_sender, config.yellow).await;
            if is_sender {
                if !was_sender {
                    notices.adopt(self.notified_by_peers().await);
                }
                notices.look(farm_lease::now(), &open);
            } else {
                notices.listen(&open);
            }
            was_sender = is_sender;
            if let Some(message) = notices.due(farm_lease::now()) {
                self.send(&mut notices, &message, &mut retries).await;
            }
            if let Some(at) = retries.iter().position(|retry| retry.is_due(farm_lease::now())) {
                let due = retries.remove(at);
                let subject = due.subject().to_owned();
                let (deliveries, left) = due.resend(farm_lease::now()).await;
                self.report(&subject, &[deliveries]);
                retries.extend(left);
            }
            self.told.set_open(notices.told().cloned().collect());
        }
    }

    /// Whether this node leads, or no leader can send for it. Raft remembers the last leader while no other one can be elected.
    async fn is_sender(&self) -> bool {
        let Some(leader) = self.cluster.role().leader.filter(|leader| *leader != self.cluster.me()) else {
            return true;
        };
        // No other node observes these conditions, so none would report their end.
        let is_own = |open: &Open| {
            ConditionCode::is_among(&open.word, &[ConditionCode::NoLeader, ConditionCode::NoLease])
        };
        if self.told.open().iter().any(is_own) {
            return true;
        }
        !self.health.lease.is_valid() && self.peers.look(leader).await.is_none()
    }

    /// The cluster's open conditions. A node that is not the sender needs them only to clear those that it reported earlier.
    async fn open(&self, is_sender: bool, yellow: bool) -> Vec<Open> {
        if !is_sender && self.told.open().is_empty() {
            return Vec::new();
        }
        let status = self.health.status().await;
        let open = farm_view::Open::all(&status).into_iter().map(|open| Open {
            red: open.level == farm_view::Level::Red,
            resource: open.resource,
            word: open.word,
            cause: open.cause,
            next: open.next,
        });
        // A failed notification is not reported by a notification.
        open.filter(|open| (open.red || yellow) && open.word != ConditionCode::NotifyFailed).collect()
    }

    /// What the other nodes have reported as open, as far as they respond: one of them may have been the sender before.
    async fn notified_by_peers(&self) -> Vec<Open> {
        let snapshot = self.cluster.snapshot();
        let others = snapshot.state.nodes.keys().copied().filter(|node| *node != self.cluster.me());
        let told = self.peers.looks(others).await.into_values().flat_map(|look| look.told);
        told.map(|c| Open {
            resource: c.resource,
            word: c.code,
            red: !c.passing,
            cause: c.cause,
            next: c.next,
        })
        .collect()
    }

    async fn send(&self, notices: &mut Notices, message: &Message, retries: &mut Vec<MailRetry>) {
        let cluster = self.cluster.snapshot().state.name.clone();
        let about = message.new.first().or(message.over.first()).or(message.passed.first());
        // The incident of a quorum loss is about nodes and modules.
        let about =
            about.map(|open| open.resource.clone()).filter(|name| name != "cluster").unwrap_or_default();
        let story = self.health.why(v1::WhyRequest { about, at_ms: 0 }).await.lines;
        let subject = message.subject(&cluster);
        let body = message.body(&self.name, &story) + &self.console_links().await;
        let deliveries = self.channels().deliver(&subject, &body).await;
        let now = farm_lease::now();
        // One successful channel is enough; the others do not get everything twice.
        if deliveries.iter().any(|(_, result)| result.as_ref().err().is_none_or(|missed| !missed.all_failed))
        {
            notices.delivered(now, message);
            self.journal.note(EventCode::NotifySent, fact!("notify_sent", "sent: {subject}", subject));
            // This message lists everything that is still open, so it replaces any pending retry.
            *retries =
                deliveries.chunks(1).filter_map(|one| MailRetry::of(one, &subject, &body, now)).collect();
        } else {
            notices.failed(now);
        }
        self.report(&subject, &deliveries);
    }

    /// Links to every server that responds, because any of them may have failed when the message is read.
    async fn console_links(&self) -> String {
        let nodes = self.health.status().await.nodes.into_iter().filter(|status| !status.console.is_empty());
        let links: String = nodes
            .filter_map(|status| Some(format!("  {}: {}\n", status.node?.name, status.console)))
            .collect();
        if links.is_empty() { links } else { format!("\nOpen the console:\n{links}") }
    }

    /// Records which recipients did not get a message, if that has changed.
    fn report(&self, subject: &str, deliveries: &[Delivery]) {
        let new_failures = self.told.record_results(deliveries);
        if !new_failures.is_empty() {
            let fact = fact!(
                "notify_incomplete",
                "\"{subject}\" did not reach all recipients: {failures}",
                subject,
                failures = Fact::sequence(new_failures)
            );
            self.journal.note(EventCode::NotifyFailed, fact);
        }
    }
}
