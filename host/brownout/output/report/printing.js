// Prepares the page for paper, and puts it back afterwards: the light theme and a fixed width. Folded sections stay folded.
// A browser draws no frame before it prints. So the scripts that fit or draw something do it on `layoutchange`, at once.
"use strict";
{
  const root = document.documentElement;
  let earlier = null;

  addEventListener("beforeprint", () => {
    earlier ??= { theme: root.dataset.theme };
    root.dataset.theme = "light";
    root.classList.add("printing");
    document.dispatchEvent(new Event("layoutchange"));
  });

  addEventListener("afterprint", () => {
    if (!earlier) return;
    if (earlier.theme) root.dataset.theme = earlier.theme; else delete root.dataset.theme;
    root.classList.remove("printing");
    earlier = null;
    document.dispatchEvent(new Event("layoutchange"));
  });
}
