// Adds to the editor of a module: the cursor on the line of an error, tests on all servers during typing, and uploads.
import { byId, merge, parse } from "./merge.js";

// The servers test the draft when its settings have not changed for this long.
const PROBE_MS = 1000;

document.addEventListener("input", ({ target }) => {
  if (target.matches(".code textarea")) target.rows = target.value.split("\n").length + 1;
});

document.addEventListener("click", (event) => {
  const link = event.target.closest("a[href^='#line:']");
  const mark = link && byId(link.getAttribute("href").slice(1));
  if (!mark) return;
  event.preventDefault();
  mark.closest("details").open = true;
  const area = mark.closest(".code").querySelector("textarea");
  const start = area.value.split("\n", mark.textContent - 1).reduce((sum, line) => sum + line.length + 1, 0);
  area.setSelectionRange(start, start);
  area.focus({ preventScroll: true });
  mark.scrollIntoView({ block: "center" });
});

document.addEventListener("focusin", ({ target }) => {
  if (target.matches(".entry")) target.querySelector("input").focus();
});

const validSettings = () => (byId("changes")?.matches("[data-valid]") ? byId("editor").elements.shown.value : null);
let probed = null;
let waiting = null;

async function probe() {
  const settings = probed;
  const body = new URLSearchParams([...new FormData(byId("editor")), ["do", "probe"]]);
  // The check of the form reports a lost server or login.
  const html = await fetch(byId("editor").action, { method: "POST", body }).then((response) => response.text()).catch(() => "");
  if (settings === probed) merge(parse(html), "[data-probed]");
}

function scheduleProbe() {
  const settings = validSettings();
  if (settings === null || settings === probed) return;
  probed = settings;
  clearTimeout(waiting);
  waiting = setTimeout(probe, PROBE_MS);
}
document.addEventListener("farm:merged", scheduleProbe);
scheduleProbe();

// Forms are sent as text. So the submission of a file waits until it is read, and is then repeated with its content.
let upload = null;
document.addEventListener("formdata", ({ formData }) => {
  for (const [name, value] of Object.entries(upload ?? {})) formData.set(name, value);
}, true);

document.addEventListener("submit", (event) => {
  const { target: form, submitter } = event;
  const field = byId("upload");
  const file = field?.files[0];
  if (upload || !file || !submitter?.hasAttribute("formenctype")) return;
  event.preventDefault();
  if (file.size > field.dataset.limit) return refuse(field, field.dataset.tooLarge);
  const reader = new FileReader();
  reader.onerror = () => refuse(field, reader.error.message);
  reader.onload = () => {
    upload = { upload: reader.result.split(",")[1] ?? "", "upload-name": file.name };
    form.requestSubmit(submitter);
    upload = null;
  };
  reader.readAsDataURL(file);
}, true);

function refuse(field, message) {
  field.setCustomValidity(message);
  field.reportValidity();
  for (const type of ["change", "blur"]) field.addEventListener(type, () => field.setCustomValidity(""), { once: true });
}
