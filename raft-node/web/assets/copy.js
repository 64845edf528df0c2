// Copies a value that is shown only once. If the browser refuses, the value stays selected, so that it can be copied by hand.

document.addEventListener("click", async ({ target }) => {
  if (!target.matches("[data-copy] button")) return;
  const value = target.closest("[data-copy]").querySelector("pre");
  getSelection().selectAllChildren(value);
  const copied = await navigator.clipboard?.writeText(value.textContent).then(() => true, () => false);
  target.nextElementSibling.textContent = copied ? target.dataset.done : "";
});
