// Keeps what was typed into a form with `data-draft` in the tab, until the form is accepted. Passwords are not kept.
import { originsOf } from "./live.js";
import { byId } from "./merge.js";

const forms = () => [...document.querySelectorAll("form[data-draft]")];
const keyOf = (form) => `draft ${document.body.dataset.user} ${form.dataset.draft}`;

// The storage may be full or disabled. The form still works then.
function withStorage(use) {
  try {
    return use(sessionStorage);
  } catch {
    return null;
  }
}

const read = (form) => withStorage((storage) => storage.getItem(keyOf(form)));
export const dropDraft = (form) => withStorage((storage) => storage.removeItem(keyOf(form)));

export function saveDraft(form) {
  if (!form?.matches("[data-draft]")) return;
  const values = new URLSearchParams(new FormData(form));
  for (const { name } of form.querySelectorAll("[type=password], [type=file]")) values.delete(name);
  withStorage((storage) => storage.setItem(keyOf(form), values));
}

function fill(form, values) {
  const seen = new Map();
  for (const field of form.querySelectorAll("input[name], select[name], textarea[name]")) {
    const saved = values.getAll(field.name);
    const index = seen.get(field.name) ?? 0;
    seen.set(field.name, index + 1);
    if (field.type === "checkbox" || field.type === "radio") field.checked = saved.includes(field.value);
    else if (index < saved.length) field.value = saved[index];
  }
}

// Each server has its own storage. So the console of another server opens in a new tab, and asks this one for the drafts.
function handOver(restore) {
  const isOtherServer = (origin) => [...byId("elsewhere").children].flatMap(originsOf).includes(origin);
  byId("elsewhere").addEventListener("click", ({ target }) => {
    if (forms().some(read)) Object.assign(target, { target: "_blank", rel: "opener" });
  });
  addEventListener("message", ({ origin, source, data }) => {
    const form = isOtherServer(origin) && forms().find((form) => keyOf(form) === data?.key);
    if (!form) return;
    if (!("draft" in data)) return source.postMessage({ key: data.key, draft: read(form) }, origin);
    window.opener = null;
    if (data.draft) withStorage((storage) => storage.setItem(data.key, data.draft));
    restore(form);
  });
  for (const form of forms()) window.opener?.postMessage({ key: keyOf(form) }, "*");
}

// `render(form, values)` lets the server add the fields that only the draft has.
export function startDrafts(render) {
  const restore = (form) => {
    if (!read(form)) return;
    const values = new URLSearchParams(read(form));
    fill(form, values);
    byId("restored").hidden = false;
    document.dispatchEvent(new Event("farm:merged"));
    if (form.dataset.check) render(form, values);
  };
  document.addEventListener("input", ({ target }) => saveDraft(target.form));
  byId("restored").querySelector("button").addEventListener("click", () => {
    forms().forEach(dropDraft);
    location.reload();
  });
  byId("logout")?.addEventListener("submit", () => withStorage((storage) => storage.clear()));
  forms().forEach(restore);
  handOver(restore);
}
