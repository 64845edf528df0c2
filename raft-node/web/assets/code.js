"use strict";
// Set-up and password links have their code after "#", which browsers do not send to servers or proxies.
function takeCode() {
  if (location.hash.length < 2) return;
  const fields = document.querySelector("form").elements;
  fields.code.value = location.hash.slice(1);
  fields.password.focus();
  history.replaceState(null, "", location.pathname);
}
addEventListener("hashchange", takeCode);
takeCode();
