// Connects each slider with the number beside it, which is the value that the form sends.

document.addEventListener("input", ({ target }) => {
  for (const input of target.closest(".weight")?.querySelectorAll("input:not([type=hidden])") ?? []) {
    if (input !== target) input.value = target.value;
  }
}, { capture: true });
