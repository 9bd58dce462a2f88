// Progressive enhancements. Every page works without this script, and it never writes HTML.
"use strict";

(() => {
  const root = document.documentElement;

  // Apply the saved theme before the first paint.
  const THEMES = ["system", "light", "dark"];
  let theme = "system";
  try { theme = localStorage.getItem("theme") ?? "system"; } catch { /* Storage is disabled. */ }
  const applyTheme = () => {
    if (theme === "light" || theme === "dark") root.dataset.theme = theme;
    else delete root.dataset.theme;
  };
  applyTheme();

  const initThemeSwitch = () => {
    for (const button of document.querySelectorAll("[data-theme-switch]")) {
      const updateLabel = () => {
        button.textContent = `Theme: ${theme}`;
      };
      updateLabel();
      button.hidden = false;
      button.addEventListener("click", () => {
        theme = THEMES[(THEMES.indexOf(theme) + 1) % THEMES.length];
        try { localStorage.setItem("theme", theme); } catch { /* The choice lasts only for this page. */ }
        applyTheme();
        updateLabel();
      });
    }
  };

  // Close the user's menu on Escape, and on a click outside it.
  document.addEventListener("click", (event) => {
    const menu = document.querySelector(".menu[open]");
    if (menu && !menu.contains(event.target)) menu.open = false;
  });
  document.addEventListener("keydown", (event) => {
    const menu = document.querySelector(".menu[open]");
    if (menu === null || event.key !== "Escape") return;
    menu.open = false;
    menu.querySelector("summary").focus();
  });

  // Keep relative times such as "3 min ago" current.
  const UNITS = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"]];
  const formatAge = (seconds) => {
    if (seconds < 1) return "just now";
    const first = UNITS.findIndex(([size]) => seconds >= size);
    const parts = [];
    let rest = Math.round(seconds);
    for (const [size, unit] of UNITS.slice(first, first + 2)) {
      const count = Math.floor(rest / size);
      rest -= count * size;
      if (count) parts.push(`${count.toLocaleString("en")} ${unit}`);
    }
    return `${parts.join(" ")} ago`;
  };
  // A page without live updates shows a reload notice after this many milliseconds.
  const STALE_AFTER = 120000;
  const loaded = Date.now();
  // Ages follow the server's clock, because the browser's may be wrong.
  let offset = 0;
  const updateAges = () => {
    const reloadNotice = document.querySelector("[data-aged]");
    if (reloadNotice) reloadNotice.hidden = Date.now() - loaded < STALE_AFTER || document.querySelector("[data-live]") !== null;
    for (const time of document.querySelectorAll("time[data-ago]")) {
      time.textContent = formatAge(Math.max(0, (Date.now() + offset - Date.parse(time.dateTime)) / 1000));
    }
  };

  // Poll for the live fragment, but only while the tab is visible.
  const REFRESH_INTERVAL = 2000;
  const refresh = () => {
    if (!document.hidden) document.body.dispatchEvent(new CustomEvent("refresh"));
  };

  // Announce an update to screen readers.
  const announce = (message) => {
    const announcer = document.getElementById("announcer");
    if (announcer && announcer.textContent !== message) announcer.textContent = message;
  };

  // If a fragment fails to load, keep its content and mark it as stale.
  const FRAGMENTS = "[data-live]";
  const findFragment = (element) => element?.closest?.(FRAGMENTS) ?? null;
  const setStale = (fragment, isStale) => {
    for (const notice of fragment.querySelectorAll("[data-stale]")) notice.hidden = !isStale;
  };
  // Keep expanded details open across a refresh. They are identified by their summary text.
  let opened = new Set();
  const getSummary = (details) => details.querySelector("summary")?.textContent.trim();
  const findDetails = (parts) => [...document.querySelectorAll("#progress")].flatMap((fragment) => [...fragment.querySelectorAll(parts)]);
  document.addEventListener("htmx:before:swap", (event) => {
    opened = new Set(findDetails("details[open]").map(getSummary));
    const fragment = findFragment(event.target);
    if (fragment === null || (event.detail?.ctx?.response?.status ?? 0) < 400) return;
    event.preventDefault();
    setStale(fragment, true);
  });
  document.addEventListener("htmx:error", () => {
    for (const fragment of document.querySelectorAll(FRAGMENTS)) setStale(fragment, true);
  });
  document.addEventListener("htmx:after:swap", () => {
    announce(document.querySelector("[data-announce]")?.dataset.announce ?? "");
    for (const details of findDetails("details:not([open])")) details.open = opened.has(getSummary(details));
    updateAges();
  });
  document.addEventListener("visibilitychange", refresh);

  // A form that takes long to answer shows the notice that it names.
  document.addEventListener("submit", (event) => {
    const notice = document.getElementById(event.target.dataset.progress);
    if (notice) notice.hidden = false;
  });
  // The browser's Back button restores a page as it was left.
  window.addEventListener("pageshow", () => {
    for (const form of document.querySelectorAll("[data-progress]")) document.getElementById(form.dataset.progress).hidden = true;
  });

  // A link from another site arrives without the SameSite=Strict cookie. A same-origin request includes it.
  const restoreSession = async () => {
    if (document.querySelector("[data-login]") === null) return;
    try {
      const response = await fetch(location.href, { redirect: "manual" });
      if (response.type === "opaqueredirect") location.replace(location.href);
    } catch { /* Stay on the login page. */ }
  };

  document.addEventListener("DOMContentLoaded", () => {
    const renderedAt = document.querySelector("[data-aged] time");
    if (renderedAt) offset = Date.parse(renderedAt.dateTime) - Date.now();
    initThemeSwitch();
    for (const button of document.querySelectorAll("[data-reload]")) button.addEventListener("click", () => location.reload());
    updateAges();
    setInterval(updateAges, 15000);
    setInterval(refresh, REFRESH_INTERVAL);
    restoreSession();
  });
})();
