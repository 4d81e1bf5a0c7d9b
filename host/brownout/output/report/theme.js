// The light and the dark theme, remembered from page to page. A `themechange` event tells scripts that draw in the
// page's colours. This runs before the page is drawn, so that it does not flash in the other theme.
"use strict";
{
  const root = document.documentElement, systemIsDark = matchMedia("(prefers-color-scheme: dark)");
  const isDark = () => root.dataset.theme ? root.dataset.theme === "dark" : systemIsDark.matches;

  // A served report is in a sandbox, which has no storage. So links from and to it carry the theme in their address.
  const storage = window.origin === "null" && location.protocol !== "file:" ? null : localStorage;
  const address = new URL(location.href);

  function remember(theme) {
    root.dataset.theme = theme;
    if (storage) {
      storage.setItem("brownout theme", theme);
      address.searchParams.delete("theme");
    } else {
      address.searchParams.set("theme", theme);
    }
    address.hash = location.hash;
    if (address.href !== location.href) history.replaceState(null, "", address);
  }

  function announce() {
    document.getElementById("theme").textContent = isDark() ? "Light mode" : "Dark mode";
    document.dispatchEvent(new Event("themechange"));
  }

  function passThemeOn(link) {
    const isOtherPage = link.protocol.startsWith("http") && link.pathname !== location.pathname;
    const leadsToReport = /(\/report|\.html)$/.test(link.pathname);
    if (!root.dataset.theme || !isOtherPage || (storage && !leadsToReport)) return;
    const target = new URL(link.href);
    target.searchParams.set("theme", root.dataset.theme);
    link.href = target;
  }

  const chosen = address.searchParams.get("theme") ?? storage?.getItem("brownout theme");
  if (chosen === "dark" || chosen === "light") remember(chosen);
  systemIsDark.addEventListener("change", announce);
  document.addEventListener("DOMContentLoaded", announce);
  document.addEventListener("click", ({ target }) => {
    if (target.id === "theme") {
      remember(isDark() ? "light" : "dark");
      announce();
    }
    const link = target.closest("a[href]");
    if (link instanceof HTMLAnchorElement) passThemeOn(link);
  });
}
