// Prepares the page for paper, and puts it back afterwards: the light theme, all sections open, and a fixed width.
// A browser draws no frame before it prints. So the scripts that fit or draw something do it on `layoutchange`, at once.
"use strict";
{
  const root = document.documentElement;
  let earlier = null;

  addEventListener("beforeprint", () => {
    earlier ??= { theme: root.dataset.theme, folded: [...document.querySelectorAll("details:not([open])")] };
    for (const part of earlier.folded) part.open = true;
    root.dataset.theme = "light";
    root.classList.add("printing");
    document.dispatchEvent(new Event("layoutchange"));
  });

  addEventListener("afterprint", () => {
    if (!earlier) return;
    for (const part of earlier.folded) part.open = false;
    if (earlier.theme) root.dataset.theme = earlier.theme; else delete root.dataset.theme;
    root.classList.remove("printing");
    earlier = null;
    document.dispatchEvent(new Event("layoutchange"));
  });
}
