//! Notifications by mail and by a program. The leader sends for the cluster; a node that knows no leader sends for itself.
//! [`farm_core::notice`] decides what is reported, and when.
//!
//! Tasks owned: one, of the member, behind everything that keeps clients served.

mod told;

use std::sync::Arc;
use std::time::Duration;

use farm_consensus::{Cluster, Peers};
use farm_core::notice::{Message, Notices, Open};
use farm_proto::v1;
use farm_telemetry::journal::Journal;
use futures::future::join_all;
use tokio::sync::broadcast::error::TryRecvError;
use tokio::time::{MissedTickBehavior, interval};

pub use self::told::Notified;
use crate::channels::{Delivery, MailRetry, NotifyConfig};
use crate::health::Health;

/// How often it is looked whether something is not green.
const EVERY: Duration = Duration::from_secs(1);
/// Events of this node that are told by themselves: what they say is in no condition that lasts.
const CRITICAL: [&str; 5] =
    ["keeper_failed", "restart_failed", "drill_began", "drill_failed", "module_unusable"];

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
    /// The channels.
    pub config: NotifyConfig,
    /// What was sent, and what failed.
    pub told: Arc<Notified>,
}

impl Notifier {
    /// Sends a message for a test, and says what came of it.
    pub async fn test(&self) -> v1::NotifyTestResponse {
        let (node, cluster) = (&self.name, &self.cluster.snapshot().state.name);
        let subject = format!("[farm {cluster}] test message from {node}");
        let body =
            format!("{node} sends a message like this when something is not green.\nNothing is wrong.\n");
        let said = self.config.deliver(&subject, &body).await;
        let way = |(way, told): Delivery| v1::NotifyWay {
            way: way.into(),
            failed: told.err().map(|missed| missed.why).unwrap_or_default(),
        };
        v1::NotifyTestResponse { ways: said.into_iter().map(way).collect() }
    }

    /// Looks, and tells; ends with the member.
    pub async fn run(self: Arc<Self>) {
        let config = self.config.clone();
        if config.ways.is_empty() {
            return;
        }
        let mut notices = Notices::new(config.patience);
        let (_, mut happened) = self.journal.tail(0);
        let mut ticks = interval(EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut spoke = false;
        let mut late: Option<MailRetry> = None;
        loop {
            ticks.tick().await;
            if !self.cluster.snapshot().state.is_founded() {
                // It has just joined, and knows nothing yet.
                continue;
            }
            loop {
                match happened.try_recv() {
                    Ok(event) if CRITICAL.contains(&event.kind.as_str()) => notices.note(&event.text),
                    Ok(_) | Err(TryRecvError::Lagged(_)) => {}
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Closed) => return,
                }
            }
            let speaks = self.cluster.role().leader.is_none_or(|leader| leader == self.cluster.me());
            let open = self.open(speaks, config.yellow).await;
            if speaks {
                if !spoke {
                    notices.adopt(self.told_by_others().await);
                }
                notices.look(farm_lease::now(), &open);
            } else {
                notices.listen(&open);
            }
            spoke = speaks;
            if let Some(message) = notices.due(farm_lease::now()) {
                self.tell(&mut notices, &message, &mut late).await;
            }
            if let Some(due) = late.take_if(|late| late.is_due(farm_lease::now())) {
                let subject = due.subject().to_owned();
                let (said, left) = due.again(farm_lease::now()).await;
                self.report(&subject, &[said]);
                late = left;
            }
            self.told.put(notices.told().cloned().collect());
        }
    }

    /// What is not green: of the whole cluster where this node speaks for it, else what it needs to forget what it told.
    async fn open(&self, speaks: bool, yellow: bool) -> Vec<Open> {
        if !speaks && self.told.open().is_empty() {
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
        open.filter(|open| (open.red || yellow) && open.word != "notify_failed").collect()
    }

    /// What the other nodes have reported as open, as far as they respond: one of them may have been the sender before.
    async fn told_by_others(&self) -> Vec<Open> {
        let nodes: Vec<_> = self
            .cluster
            .snapshot()
            .state
            .nodes
            .keys()
            .copied()
            .filter(|node| *node != self.cluster.me())
            .collect();
        let looks = join_all(nodes.into_iter().map(|node| self.peers.look(node))).await;
        let told = looks.into_iter().flatten().flat_map(|look| look.told);
        told.map(|c| Open {
            resource: c.resource,
            word: c.code,
            red: !c.passing,
            cause: c.cause,
            next: c.next,
        })
        .collect()
    }

    async fn tell(&self, notices: &mut Notices, message: &Message, late: &mut Option<MailRetry>) {
        let cluster = self.cluster.snapshot().state.name.clone();
        let about = message.new.first().or(message.over.first()).or(message.passed.first());
        let about = about.map(|open| open.resource.clone()).unwrap_or_default();
        let story = self.health.why(v1::WhyRequest { about, at_ms: 0 }).await.lines;
        let subject = message.subject(&cluster);
        let body = message.body(&self.name, &story);
        let said = self.config.deliver(&subject, &body).await;
        let now = farm_lease::now();
        // One successful channel is enough; the others do not get everything twice.
        if said.iter().any(|(_, told)| told.as_ref().err().is_none_or(|missed| !missed.wholly)) {
            notices.delivered(now, message);
            self.journal.note("notify_sent", format!("sent: {subject}"));
            // It lists what is still open, so an older message is not needed any more.
            *late = MailRetry::of(&said, &subject, &body, now);
        } else {
            notices.failed(now);
        }
        self.report(&subject, &said);
    }

    /// Records which recipients did not get a message, if that has changed.
    fn report(&self, subject: &str, said: &[Delivery]) {
        let news = self.told.keep(said);
        if !news.is_empty() {
            let fact = format!("\"{subject}\" did not reach all recipients: {}", news.join("; "));
            self.journal.note("notify_failed", fact);
        }
    }
}
