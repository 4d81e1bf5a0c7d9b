// Opens the collapsed sections around a link's target.
"use strict";
{
  const reveal = (hash) => {
    const target = document.getElementById(decodeURIComponent(hash.slice(1)));
    for (let part = target; part; part = part.parentElement) if (part.matches("details")) part.open = true;
    target?.scrollIntoView();
  };
  addEventListener("hashchange", () => reveal(location.hash));
  addEventListener("load", () => reveal(location.hash));
  // The address does not change if the link has been followed before.
  addEventListener("click", ({ target }) => target.closest("a")?.getAttribute("href") === location.hash && reveal(location.hash));
}
