// Sends forms without leaving the page, so that neither a dead server nor an expired login loses what was typed.
import { dropDraft, saveDraft } from "./drafts.js";
import { askForLogin, connect } from "./live.js";
import { byId, merge, parse } from "./merge.js";

// A form with `data-check` is checked after this pause in typing.
const TYPING_MS = 250;
// A request is given up when the server has been lost at two checks with this interval.
const GIVE_UP_MS = 2000;

const valuesOf = (form) => new URLSearchParams(new FormData(form));
// The server computes the fields of such a form from each other, so an answer replaces all of them or none.
const isDerived = (form) => "derived" in form.dataset;
// Counts inputs and submissions, because an answer to an earlier state of a form must not overwrite a later one.
let version = 0;
let typing = null;

// Returns { next } for a redirection, { page, ok } for HTML, { login } if a login is needed, and {} without an answer.
async function post(url, body) {
  const request = new AbortController();
  let lost = 0;
  const watch = setInterval(() => {
    lost = document.body.dataset.state === "lost" ? lost + 1 : 0;
    if (lost > 1) request.abort();
  }, GIVE_UP_MS);
  try {
    const response = await fetch(url, { method: "POST", body, headers: { "Farm-Script": "1" }, signal: request.signal });
    if (response.headers.has("Location")) return { next: new URL(response.headers.get("Location"), location) };
    if (response.headers.has("WWW-Authenticate")) return { login: true };
    const page = parse(await response.text());
    return page.getElementById("content") ? { page, ok: response.ok } : {};
  } catch {
    return {};
  } finally {
    clearInterval(watch);
  }
}

async function check(form, values, selector, overwrite) {
  const sent = version;
  const { page, login } = await post(form.dataset.check, values);
  if (login) askForLogin();
  if (page && !page.getElementById("failure") && sent === version) merge(page, selector, overwrite);
}

// Until it is rendered, a derived form lacks parts of its draft, and typing would save it without them. The merge ends `inert`.
export async function renderDraft(form, values) {
  form.inert = isDerived(form);
  await check(form, values, "main", true);
  if (form.inert && form.isConnected) setTimeout(renderDraft, GIVE_UP_MS, form, values);
}

async function submit(form, button) {
  const values = valuesOf(form);
  if (button?.name) values.append(button.name, button.value);
  const sent = ++version;
  const url = button?.getAttribute("formaction") ?? form.getAttribute("action") ?? location.href;
  const { next, page, ok, login } = await post(url, values);
  byId("failure")?.remove();
  byId("unanswered").hidden = Boolean(next || page || login);
  if (login) askForLogin();
  else if (!next && !page) byId("unanswered").focus();
  else if (form.closest("#login")) finishLogin(page, values.get("name"));
  else if (next) leave(form, next);
  else showAnswer(form, page, ok, sent === version);
}

function finishLogin(refusal, name) {
  if (refusal) return byId("login-problem").replaceChildren(refusal.querySelector(".problem"));
  byId("login")?.close();
  if (document.body.dataset.user === name.trim().toLowerCase()) connect();
  else location.reload();
}

function leave(form, next) {
  dropDraft(form);
  document.body.dataset.leaving = "";
  if (next.pathname + next.search !== location.pathname + location.search) return location.assign(next);
  history.replaceState(null, "", next);
  location.reload();
}

function showAnswer(form, page, ok, overwrite) {
  const failure = page.getElementById("failure");
  if (failure) byId("content").prepend(failure);
  else if (overwrite || !isDerived(form)) merge(page, "main", overwrite);
  if (form.isConnected && (!ok || form.dataset.check)) saveDraft(form);
  else if (!form.dataset.check) dropDraft(form);
  const target = document.querySelector(ok ? "main [autofocus]" : "main .problem");
  (target ?? (document.activeElement === document.body ? byId("content") : null))?.focus();
}

export function startForms() {
  addEventListener("pagehide", () => delete document.body.dataset.leaving);
  document.addEventListener("input", ({ target: { form } }) => {
    version++;
    if (!form?.dataset.check) return;
    clearTimeout(typing);
    typing = setTimeout(() => check(form, valuesOf(form), "[data-checked]", isDerived(form)), TYPING_MS);
  });
  document.addEventListener("submit", async (event) => {
    const { target: form, submitter } = event;
    if (event.defaultPrevented || !form.matches("[method=post]") || submitter?.matches("[data-download]")) return;
    event.preventDefault();
    if (document.body.matches("[data-sending], [data-leaving]")) return;
    clearTimeout(typing);
    document.body.dataset.sending = "";
    await submit(form, submitter).finally(() => delete document.body.dataset.sending);
  });
}
