"use strict";
// A node sends its state twice a second. After this time without it, the connection counts as lost.
const LOST_MS = 3000;
// Pause before reconnecting.
const AGAIN_MS = 1000;
const EVENTS = 50;
// The states of an application, as farmctl shows them.
const LIFE = { "not-ready": "not ready", transient: "on its way", ready: "ready" };
const $ = (id) => document.getElementById(id);
let heard = null;
let source = null;
let loggedOut = false;
const events = new Map();

// All text is inserted as text nodes, so that names and messages are never interpreted as HTML.
function make(tag, kind, ...parts) {
  const made = document.createElement(tag);
  if (kind) made.className = kind;
  made.append(...parts);
  return made;
}

function span(ms) {
  const s = Math.floor(ms / 1000);
  if (s < 1) return ms + " ms";
  if (s < 120) return s + " s";
  if (s < 7200) return Math.floor(s / 60) + " min";
  if (s < 172800) return Math.floor(s / 3600) + " h";
  return Math.floor(s / 86400) + " days";
}

function clock(ms) { return new Date(ms).toLocaleTimeString(); }

function percent(part, whole) { return whole ? (100 * part / whole).toFixed(1) + " %" : "–"; }

function names(status) {
  const known = new Map();
  for (const n of status.nodes) if (n.node) known.set(n.node.id, n.node.name);
  return (id) => id === 0 ? "none" : known.get(id) || "node " + id;
}

// A condition that is not green: the resource, since when, the cause and the next step.
function trouble(one) {
  const since = one.since_ms ? " for " + span(one.since_ms) : "";
  return make("article", "card " + one.level,
    make("h3", "word", one.resource + ": " + one.label + since),
    make("p", "", one.cause),
    make("p", "soft", "next: ", make("code", "", one.next)));
}

function node(status, entry, state, name) {
  const id = entry.node.id;
  const raft = id === status.leader ? "leader" : entry.voter ? "voter" : "learner";
  const lease = entry.lease_known
    ? (entry.lease_left_ms ? "lease: " + entry.lease_left_ms + " ms left" : "lease: expired") : "lease: unknown";
  const silent = state.level === "red" && !entry.heard && entry.silent_ms < 1e15 ? " for " + span(entry.silent_ms) : "";
  const card = make("article", "card " + state.level,
    make("h3", "", entry.node.name + " ", make("span", "word", state.label + silent)));
  card.dataset.node = entry.node.name;
  if (state.level !== "green") card.append(make("p", "", state.cause));
  card.append(make("p", "soft", [entry.node.role, raft, lease, "epoch " + entry.applied].join(" · ")));
  card.append(make("p", "soft", entry.node.addresses.map((a) => a.network + " " + a.ip).join(", ")));
  return card;
}

function bar(label, part, whole) {
  const inner = make("i");
  inner.style.width = (whole ? 100 * part / whole : 0) + "%";
  return make("div", "share", make("span", "", label), make("div", "bar", inner), make("span", "", percent(part, whole)));
}

function life(one, name) {
  const level = one.failed ? "red" : one.status === "ready" ? "green" : "yellow";
  const made = make("div", level,
    make("p", "", name(one.node) + " ", make("span", "word", one.place.toUpperCase() + " (" + (LIFE[one.status] || one.status) + ")")));
  if (one.cause) made.append(make("p", "soft", one.cause));
  for (const r of one.resources.filter((r) => r.state !== "up")) {
    const off = r.off ? " (disabled)" : "";
    const since = r.since_ms ? " since " + clock(r.since_ms) : "";
    made.append(make("p", "soft", r.name + ": " + r.state + off + since + (r.detail ? ": " + r.detail : "")));
  }
  return made;
}

function module(one, buckets, name) {
  const level = one.lives.some((l) => l.failed) ? "red" : one.open_changes ? "yellow" : "green";
  const card = make("article", "card " + level, make("h3", "", one.module.name));
  for (const s of one.module.services) card.append(make("p", "soft", s.vip + ":" + s.port + "/" + s.protocol));
  let owned = 0;
  for (const s of one.shares) {
    owned += s.buckets;
    card.append(bar(name(s.node) + (s.weight === 100 ? "" : " (" + s.weight + ")"), s.buckets, buckets));
  }
  if (owned < buckets) card.append(bar("no owner", buckets - owned, buckets));
  if (one.open_changes) card.append(make("p", "word", one.open_changes + " buckets are being moved"));
  if (one.sockets_draining) card.append(make("p", "", one.sockets_draining + " connections are draining"));
  for (const l of one.lives) card.append(life(l, name));
  return card;
}

function show(status) {
  document.title = (status.name || "Farm") + " · Farm";
  $("name").textContent = status.name || "Farm";
  if (!status.member) {
    $("head").textContent = "This node belongs to no cluster. Next: farmctl cluster init, or farmctl node join PEER.";
    return;
  }
  const name = names(status);
  $("head").textContent = ["profile " + status.profile, "epoch " + status.epoch, "leader " + name(status.leader),
    "term " + status.term, "reported by " + name(status.answered_by)].join(" · ");
  const states = new Map(status.states.map((s) => [s.node, s]));
  const open = status.open;
  $("summary").hidden = false;
  const worst = open.some((o) => o.level === "red") ? "red" : open.length ? "yellow" : "green";
  $("summary").className = "banner " + worst;
  $("summary").textContent = open.length ? "Not green: " + open.map((o) => o.resource + ": " + o.label).join(", ") : "All green.";
  $("conditions").replaceChildren(...open.map(trouble));
  $("nodes").replaceChildren(...status.nodes.filter((n) => n.node)
    .map((n) => node(status, n, states.get(n.node.id), name)));
  $("modules").replaceChildren(...status.modules.filter((m) => m.module)
    .map((m) => module(m, status.buckets, name)));
}

function tell(event) {
  if (events.has(event.id)) return;
  const line = make("li", "", make("span", "soft", clock(event.time_unix_ms) + " "),
    make("span", "word", event.kind), " ", event.resource + ": " + event.text);
  events.set(event.id, line);
  $("events").prepend(line);
  for (const [id, old] of events) {
    if (events.size <= EVENTS) break;
    old.remove();
    events.delete(id);
  }
}

function listen() {
  if (source) source.close();
  source = new EventSource("/api/live");
  source.addEventListener("status", (e) => { heard = Date.now(); show(JSON.parse(e.data)); watch(); });
  source.addEventListener("event", (e) => { heard = Date.now(); tell(JSON.parse(e.data)); });
  // After some errors a browser does not reconnect by itself.
  source.onerror = () => { if (source.readyState === EventSource.CLOSED) reconnect(); };
  // The user has logged in again in another tab, perhaps with another name.
  source.onopen = () => { if (loggedOut) location.reload(); };
}

// EventSource does not say why it was refused, so an ordinary request finds out.
async function reconnect() {
  const response = await fetch("/api/status", { method: "HEAD" }).catch(() => null);
  if (response?.status === 401) loggedOut = true;
  setTimeout(listen, AGAIN_MS);
}

const begun = Date.now();
function watch() {
  const quiet = Date.now() - (heard || begun);
  const lost = quiet > LOST_MS && !loggedOut;
  document.body.classList.toggle("stale", lost || loggedOut);
  $("expired").hidden = !loggedOut;
  $("account").hidden = loggedOut;
  $("lost").hidden = !lost;
  if (lost) {
    $("lost").textContent = "No news since " + clock(heard || begun) + " (" + span(quiet)
      + "): this node does not respond. The data below is from that time. Reconnecting …";
  }
  // A dead connection stays open for minutes. A new one works as soon as the node is back.
  if (quiet > 3 * LOST_MS && source.readyState === EventSource.OPEN) listen();
}
setInterval(watch, 500);
listen();
