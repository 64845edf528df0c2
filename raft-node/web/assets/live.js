// Keeps the page up to date, and shows when it is not. src/console/updates.rs describes the events.
import { byId, localTime, merge, parse } from "./merge.js";

// The server sends an event every second. After this time without one, it counts as lost.
const LOST_MS = 3000;
const RETRY_MS = 1000;

let source = null;
let connectedAt = 0;
let heardAt = Date.now();
let updatedAt = new Date();
let loginEnded = false;

export function connect() {
  source?.close();
  // Browsers open only six connections to a server, so hidden tabs must not keep theirs.
  if (document.hidden) return;
  connectedAt = Date.now();
  source = new EventSource(location.pathname + location.search);
  source.addEventListener("page", ({ data }) => merge(parse(JSON.parse(data)), "[data-live]"));
  source.addEventListener("alive", ({ data }) => heard(data === "guest" && document.body.dataset.user ? "login" : "live"));
  source.addEventListener("refused", ({ data }) => heard(data));
  source.addEventListener("error", ({ target }) => target.close());
}

function heard(state) {
  heardAt = Date.now();
  if (state === "live") updatedAt = new Date();
  if (state === "login" && !loginEnded) askForLogin();
  if (state === "live" && loginEnded) byId("login")?.close();
  loginEnded = state === "login";
  show(state);
}

function show(state) {
  if (document.body.dataset.state === state) return;
  document.body.dataset.state = state;
  byId("lost").querySelector("time").textContent = localTime(updatedAt);
  for (const id of ["live", "lost", "busy"]) byId(id).hidden = id !== state;
  if (state !== "lost") return;
  // The dialog would cover the links to the other servers.
  byId("login")?.close();
  loginEnded = false;
}

function watch() {
  if (document.hidden) return;
  const lost = Date.now() - heardAt > LOST_MS;
  if (lost) show("lost");
  // A dead connection stays open for minutes, while a new one works as soon as the server is back.
  const age = Date.now() - connectedAt;
  if (source.readyState === EventSource.CLOSED ? age > RETRY_MS : (lost || loginEnded) && age > LOST_MS) connect();
}

export function askForLogin() {
  if (byId("login")) return;
  // A password must not be typed into a page without TLS. The server redirects to its login page.
  if (!isSecureContext) return location.reload();
  const field = document.activeElement;
  document.body.append(byId("login-template").content.cloneNode(true));
  byId("login").addEventListener("close", ({ target }) => {
    target.remove();
    // Chromium restores the focus but not the cursor, so typing would have no effect.
    field.blur();
    field.focus({ preventScroll: true });
  });
  byId("login").showModal();
}

// The origins of another server's console. The first one is most likely on the network that this browser uses.
export function originsOf(link) {
  const hosts = link.dataset.addresses.split(" ").map((ip) => (ip.includes(":") ? `[${ip}]` : ip));
  const urls = hosts.map((hostname) => Object.assign(new URL(location), { hostname }));
  if (link.dataset.console) urls.unshift(new URL(link.dataset.console));
  const common = (url) => [...url.hostname, null].findIndex((letter, index) => letter !== location.hostname[index]);
  return urls.sort((a, b) => common(b) - common(a)).map((url) => url.origin);
}

function linkOtherServers() {
  for (const link of byId("elsewhere").children) link.href = originsOf(link)[0] + location.pathname + location.search;
}

export function startUpdates() {
  const resume = () => {
    heardAt = Date.now();
    connect();
  };
  document.addEventListener("visibilitychange", resume);
  document.addEventListener("farm:merged", linkOtherServers);
  addEventListener("pagehide", () => source?.close());
  setInterval(watch, RETRY_MS / 4);
  linkOtherServers();
  resume();
}
