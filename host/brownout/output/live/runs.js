// Keeps the list of runs up to date while it is open. What the user has ticked, typed or chosen stays as it is.
"use strict";
{
  const REFRESH_MS = 2000;
  const findParts = (page) => [...page.querySelectorAll("[data-refreshed]")];
  const shownHtml = findParts(document).map((part) => part.innerHTML);

  // What tells a control from the others, also after rows have come or gone.
  const identify = (control) => [control.closest("[data-run]")?.dataset.run, control.tagName, control.getAttribute("href"), control.ariaLabel].join();

  function replacePart(part, html) {
    const ticked = new Set([...part.querySelectorAll(":checked")].map((box) => box.value));
    const focused = part.contains(document.activeElement) && identify(document.activeElement);
    part.innerHTML = html;
    for (const box of part.querySelectorAll("[name=run]")) box.checked = ticked.has(box.value);
    [...part.querySelectorAll("a, input, [tabindex]")].find((control) => identify(control) === focused)?.focus({ preventScroll: true });
    document.dispatchEvent(new Event("layoutchange"));
  }

  async function refresh() {
    const response = await fetch(location.href);
    const freshParts = findParts(new DOMParser().parseFromString(await response.text(), "text/html"));
    findParts(document).forEach((part, index) => {
      const html = freshParts[index].innerHTML;
      if (html !== shownHtml[index]) replacePart(part, html);
      shownHtml[index] = html;
    });
  }

  // If the server has stopped, the list stays as it was.
  setInterval(() => document.hidden || refresh().catch(() => {}), REFRESH_MS);
}
