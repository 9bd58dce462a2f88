// Keyboard shortcuts: j and k move between rows, "/" focuses the search box and "?" opens the help.
// They can be disabled, because single-key shortcuts interfere with speech input (WCAG 2.1.4).
"use strict";

(() => {
  let enabled = true;
  try { enabled = localStorage.getItem("keys") !== "off"; } catch { /* Storage is disabled. */ }

  const isEditable = (element) => element?.closest?.("input, select, textarea, [contenteditable]") !== null;
  const getRowLinks = () => [...document.querySelectorAll("main tbody tr")]
    .map((row) => row.querySelector("a[href]"))
    .filter((link) => link !== null && link.checkVisibility());

  const move = (step) => {
    const links = getRowLinks();
    const current = links.findIndex((link) => link.closest("tr") === document.activeElement?.closest?.("tr"));
    const next = current === -1 ? (step > 0 ? 0 : links.length - 1) : current + step;
    links[next]?.focus();
    links[next]?.scrollIntoView({ block: "nearest" });
  };
  const focusSearch = () => document.getElementById("search")?.focus();
  const showHelp = () => document.getElementById("keys")?.showModal();

  const ACTIONS = { j: () => move(1), k: () => move(-1), "/": focusSearch, "?": showHelp };
  document.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || event.isComposing || isEditable(event.target)) return;
    if (document.querySelector("dialog[open]")) return;
    const action = ACTIONS[event.key];
    if (action === undefined || (!enabled && event.key !== "?")) return;
    event.preventDefault();
    action();
  });

  document.addEventListener("DOMContentLoaded", () => {
    const opener = document.querySelector("[data-keys]");
    const checkbox = document.querySelector("#keys input");
    if (opener === null || checkbox === null) return;
    opener.hidden = false;
    opener.addEventListener("click", showHelp);
    checkbox.checked = enabled;
    checkbox.addEventListener("change", () => {
      enabled = checkbox.checked;
      try { localStorage.setItem("keys", enabled ? "on" : "off"); } catch { /* The choice lasts only for this page. */ }
    });
  });
})();
