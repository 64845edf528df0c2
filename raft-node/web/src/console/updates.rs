//! Live updates. `assets/live.js` asks for the URL of its page as server-sent events:
//!
//! | event | data |
//! |---|---|
//! | `page` | the colour, the notices and the content as HTML in a JSON string, whenever they have changed |
//! | `alive` | every second: `user` if the viewer is logged in, otherwise `guest` |
//! | `refused` | `login` or `busy`; the stream ends |

use std::any::Any;
use std::collections::HashMap;
use std::convert::Infallible;
use std::future::ready;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use farm_proto::v1;
use futures::{FutureExt, Stream, StreamExt, stream};
use maud::{Markup, html};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_stream::wrappers::{IntervalStream, WatchStream};

use super::{Kind, Reply, Route, Visit, layout, request};
use crate::client::Client;
use crate::language::Language;
use crate::problem::Result;
use crate::{ANSWER_WITHIN, Cached};

/// Pause between two renderings of a page.
const RENDER_PAUSE: Duration = Duration::from_millis(500);
/// Maximum age of the status that all pages share: less than that pause, so that each rendering has a new one.
const STATUS_AGE: Duration = Duration::from_millis(450);
/// Interval of `alive`, and of the check that the viewer still has the role.
const ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// Data of a live page that is too expensive to fetch for each rendering. It is kept for `SECONDS`.
#[derive(Clone)]
pub(crate) struct Recent<const SECONDS: u64>(Arc<Cached<dyn Any + Send + Sync>>);

impl<const SECONDS: u64> Default for Recent<SECONDS> {
    fn default() -> Self {
        Self(Arc::new(Cached::new(Duration::from_secs(SECONDS))))
    }
}

impl<const SECONDS: u64> Recent<SECONDS> {
    /// A page may call this in one place only.
    pub(crate) async fn get<T: Any + Send + Sync>(&self, fetch: impl Future<Output = T>) -> Arc<T> {
        let data = self.0.get(fetch.map(|data| Arc::new(data) as _)).await;
        data.downcast().expect("a page has one type of recent data")
    }
}

/// Viewers with the same URL, language and role see the same page, unless it depends on their address.
type Audience = (String, Language, v1::UserRole, Option<IpAddr>);

/// The open pages of this node.
pub(crate) struct Updates {
    feeds: Mutex<HashMap<Audience, Weak<Feed>>>,
    status: Cached<Dated<v1::StatusResponse>>,
}

/// One page, which a task renders for as long as it has viewers.
struct Feed {
    /// The viewer whose role was confirmed last. The task makes its calls as that viewer.
    viewer: watch::Sender<Client>,
    latest: watch::Sender<Option<Dated<str>>>,
}

/// A value that reflects every change before the given time.
type Dated<T> = (Instant, Arc<T>);

impl Updates {
    pub(crate) fn new() -> Self {
        Self { feeds: Mutex::default(), status: Cached::new(STATUS_AGE) }
    }

    async fn status(&self, client: &Client) -> Result<Arc<Dated<v1::StatusResponse>>> {
        let fetch = async {
            let asked = Instant::now();
            Ok(Arc::new((asked, Arc::new(client.status().await?))))
        };
        self.status.try_get(fetch).await
    }

    fn feed(&self, route: Route, client: &Client, mut visit: Visit) -> Arc<Feed> {
        let audience = (visit.here().to_owned(), visit.language, visit.identity.role(), visit.address);
        // Every change of the map is atomic, so a panic cannot leave it inconsistent.
        let mut feeds = self.feeds.lock().unwrap_or_else(PoisonError::into_inner);
        feeds.retain(|_, feed| feed.strong_count() > 0);
        feeds.get(&audience).and_then(Weak::upgrade).unwrap_or_else(|| {
            let feed = Arc::new(Feed {
                viewer: watch::Sender::new(client.clone()),
                latest: watch::Sender::new(None),
            });
            feeds.insert(audience, Arc::downgrade(&feed));
            (visit.is_update, visit.identity.name) = (true, String::new());
            tokio::spawn(publish(Arc::downgrade(&feed), route, visit));
            feed
        })
    }
}

async fn publish(feed: Weak<Feed>, route: Route, mut visit: Visit) {
    // The first viewer has just received the page.
    sleep(RENDER_PAUSE).await;
    while let Some(feed) = feed.upgrade() {
        let client = feed.viewer.borrow().clone();
        let mut date = Instant::now();
        let content = timeout(ANSWER_WITHIN, async {
            let (asked, status) = &*client.site.updates.status(&client).await?;
            date = *asked;
            render(&route, &client, &mut visit, status.clone()).await
        });
        let content = content.await.unwrap_or_else(|_| Err(request::timed_out()));
        // If that viewer has got another role in the meantime, the result is not meant for this audience.
        if has_role(&client, visit.identity.role).await {
            let page = html! { (layout::colour(&visit)) (layout::notices(&visit, content.as_ref().err())) (content.unwrap_or_default()) };
            let page = serde_json::Value::from(page.into_string()).to_string().into();
            feed.latest.send_replace(Some((date, page)));
        }
        drop(feed);
        sleep(RENDER_PAUSE).await;
    }
}

async fn render(
    route: &Route,
    client: &Client,
    visit: &mut Visit,
    status: Arc<v1::StatusResponse>,
) -> Result<Markup> {
    if status.commit_index != visit.status.commit_index {
        visit.recent = Recent::default();
    }
    visit.status = status;
    if route.kind == Kind::Static {
        return Ok(Markup::default());
    }
    Ok(match route.handler.answer(client.clone(), visit.clone()).await? {
        Reply::Page(page) => page.content,
        Reply::Other(_) => Markup::default(),
    })
}

async fn has_role(client: &Client, role: i32) -> bool {
    let Ok(identity) = client.identity().await else { return false };
    identity.role == role
        && (identity.kind() != v1::CallerKind::Anonymous || client.ensure_reader().await.is_ok())
}

pub(super) async fn stream(route: Route, client: Client, visit: Visit) -> Response {
    let refused = |why| Sse::new(stream::iter([Ok::<_, Infallible>(event("refused", why))])).into_response();
    match client.ensure_reader().await {
        Ok(()) => {}
        // A login would not help on a node that is starting or rejoining. The page offers the other servers instead.
        Err(problem) if problem.code == "not_a_member" => return problem.into_response(),
        Err(_) => return refused("login"),
    }
    let Ok(permit) = client.stream_permit() else { return refused("busy") };
    let feed = client.site.updates.feed(route, &client, visit.clone());
    let pages = changes(feed.latest.subscribe()).map(|page| Some(event("page", &page)));
    let events = stream::select(heartbeats(feed, client, &visit), pages);
    Sse::new(events.scan(permit, |_, event| ready(event.map(Ok::<_, Infallible>)))).into_response()
}

/// The renderings for a new viewer. One that was begun earlier may be older than the page that this viewer has just received.
fn changes(latest: watch::Receiver<Option<Dated<str>>>) -> impl Stream<Item = Arc<str>> {
    let (joined, mut shown) = (Instant::now(), None);
    WatchStream::new(latest).filter_map(ready).filter_map(move |(date, page)| {
        let is_new = date >= joined && shown.replace(page.clone()).as_ref() != Some(&page);
        ready(is_new.then_some(page))
    })
}

/// Yields `None` when the viewer's role has changed. That ends the stream, and the browser connects again.
fn heartbeats(feed: Arc<Feed>, client: Client, visit: &Visit) -> impl Stream<Item = Option<Event>> + use<> {
    let (role, viewer) = (visit.identity.role, if visit.is_logged_in() { "user" } else { "guest" });
    let mut ticks = interval(ALIVE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    IntervalStream::new(ticks).then(move |_| {
        let (feed, client) = (feed.clone(), client.clone());
        async move {
            has_role(&client, role).await.then(|| {
                feed.viewer.send_replace(client);
                event("alive", viewer)
            })
        }
    })
}

fn event(name: &str, data: &str) -> Event {
    Event::default().event(name).data(data)
}
