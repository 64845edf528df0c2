// Every page works without scripts. They add live updates, drafts, and checks while typing.
import { startDrafts } from "./drafts.js";
import { renderDraft, startForms } from "./forms.js";
import { startUpdates } from "./live.js";
import { byId, localize } from "./merge.js";

document.body.classList.add("scripted");
localize(document);
startUpdates();
startForms();
startDrafts(renderDraft);

if (!location.hash && document.activeElement === document.body && !document.querySelector("[autofocus]")) {
  byId("content").focus({ preventScroll: true });
}
