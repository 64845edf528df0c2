// Functions that the tests run in a page.

const tidy = (text) => (text ?? "").replace(/\s+/g, " ").trim();
const FIELDS = "input:not([type=checkbox], [type=radio]), select, textarea";
const CLICKABLE = "a[href], button, summary, [type=checkbox], [type=radio]";

// The controls that a user can reach. A modal dialog covers all others.
function controls(selector) {
  const root = document.querySelector("dialog:modal") ?? document;
  return [...root.querySelectorAll(selector)].filter((control) => control.checkVisibility());
}

// The whole text or label of a control, and its first line.
function names(control) {
  const labels = [...(control.labels ?? []), ...(control.ariaLabelledByElements ?? [])];
  const texts = [...labels, ...(control.matches(FIELDS) ? [] : [control])].map((label) => label.innerText.trim());
  return [control.ariaLabel, ...texts, ...texts.map((text) => text.split("\n")[0])].map(tidy).filter(Boolean);
}

function isSettled() {
  return document.readyState === "complete" && !document.querySelector("[data-sending], [data-leaving], form[inert]");
}

function find(selector, name) {
  return (isSettled() && controls(selector).find((control) => names(control).includes(tidy(name)))) || null;
}

function faults() {
  const unnamed = controls(`${FIELDS}, ${CLICKABLE}`).filter((control) => names(control).length === 0);
  const foreign = performance.getEntriesByType("resource").filter(({ name }) => new URL(name).origin !== location.origin);
  const { scrollWidth, clientWidth } = document.documentElement;
  const wide = [...document.querySelectorAll("body *")].findLast((part) => part.getBoundingClientRect().right > clientWidth);
  return [
    ...unnamed.map((control) => `a control has no name: ${control.outerHTML}`),
    ...foreign.map(({ name }) => `a request went to another host: ${name}`),
    ...(scrollWidth > clientWidth ? [`the page scrolls horizontally: ${wide?.outerHTML.slice(0, 200)}`] : []),
  ];
}

function isInView(control) {
  scrollTo(0, 0);
  const { left, top, right, bottom } = control.getBoundingClientRect();
  return bottom <= innerHeight && control.contains(document.elementFromPoint((left + right) / 2, (top + bottom) / 2));
}

function shows(text) {
  return tidy(document.body.innerText).includes(tidy(text));
}

// WebDriver's click on an option omits the `input` event that a user causes.
function pick(list, name) {
  list.selectedIndex = [...list.options].findIndex((option) => tidy(option.text) === tidy(name));
  for (const type of ["input", "change"]) list.dispatchEvent(new Event(type, { bubbles: true }));
  return list.selectedIndex >= 0;
}

// Tab stops at only one radio button of a group. The arrow keys lead to the others.
function wayTo(control) {
  const focused = document.activeElement;
  if (focused === control) return "there";
  return control.type === "radio" && focused.name === control.name ? "arrow" : "tab";
}
