// Merges HTML from the server into the page. Nodes that did not change stay in place, and with them the focus, the selection
// and the scroll position.

export const byId = (id) => document.getElementById(id);

export function parse(html) {
  const parsed = new DOMParser().parseFromString(html, "text/html");
  localize(parsed);
  return parsed;
}

const clock = { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" };
const day = { day: "numeric", month: "short" };
const [today, thisYear, otherYear] = [clock, { ...day, ...clock }, { year: "numeric", ...day, ...clock }]
  .map((parts) => new Intl.DateTimeFormat(document.documentElement.lang, parts));

export function localTime(time) {
  const now = new Date();
  if (time.toDateString() === now.toDateString()) return today.format(time);
  return (time.getFullYear() === now.getFullYear() ? thisYear : otherYear).format(time);
}

export function localize(root) {
  for (const time of root.querySelectorAll("time[datetime]")) time.textContent = localTime(new Date(time.dateTime));
}

// Merges each element of `fresh` that matches `selector` into the element with its id. Fields keep what was typed, unless
// `overwrite` is set.
export function merge(fresh, selector, overwrite = false) {
  // A nested part is merged with the outer one, which takes its new nodes away.
  for (const part of fresh.querySelectorAll(`${selector}:not(${selector} *)`)) {
    const old = byId(part.getAttribute("id"));
    if (old) mergeNode(old, part, overwrite);
  }
  document.dispatchEvent(new Event("farm:merged"));
}

const edited = new WeakSet();
document.addEventListener("input", ({ target }) => {
  const group = target.type === "radio" ? document.getElementsByName(target.name) : [target];
  for (const field of group) edited.add(field);
});

function mergeNode(old, fresh, overwrite) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  const isField = old.matches("input, select, textarea");
  if (!overwrite && (old.isEqualNode(fresh) || (isField && (edited.has(old) || old === document.activeElement)))) return;
  const { value, checked } = fresh;
  if (old.matches("details") && (old.open || !overwrite)) fresh.open = old.open;
  mergeAttributes(old, fresh);
  mergeChildren(old, fresh, overwrite);
  if (!isField || old.type === "password") return;
  edited.delete(old);
  if (old.value !== value) old.value = value;
  if (old.checked !== checked) old.checked = checked;
}

function mergeAttributes(old, fresh) {
  for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
}

function mergeChildren(old, fresh, overwrite) {
  const unused = new Map();
  for (const child of old.childNodes) {
    const key = keyOf(child);
    if (!unused.has(key)) unused.set(key, []);
    unused.get(key).push(child);
  }
  const pairs = [...fresh.childNodes].map((child) => [unused.get(keyOf(child))?.shift(), child]);
  for (const child of [...unused.values()].flat()) child.remove();
  let next = old.firstChild;
  for (const [kept, child] of pairs) {
    if (kept && next && kept.contains(document.activeElement)) {
      // Moving a node would take its focus away, so the nodes before it move instead.
      next = kept;
    }
    if (kept === next) next = next.nextSibling;
    else old.insertBefore(kept ?? child, next);
    // Another request fills such a part.
    if (kept && !kept.matches?.("[data-kept]")) mergeNode(kept, child, overwrite);
  }
}

// Only nodes with the same key are merged, so a focused button never turns into one with another effect.
function keyOf(node) {
  if (node.nodeType !== Node.ELEMENT_NODE) return node.nodeName;
  const names = ["id", "data-key", "name", "type", "action", "formaction", "role"];
  if (node.matches("button, [type=radio]")) names.push("value");
  return [node.nodeName, ...names.map((name) => node.getAttribute(name))].join("\n");
}
