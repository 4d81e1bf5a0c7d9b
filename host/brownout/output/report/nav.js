// A sidebar that lists the page's headings, and the filter for console lines.
"use strict";
{
  const list = document.createElement("nav");
  list.className = "page";
  list.setAttribute("aria-label", "On this page");
  for (const heading of document.querySelectorAll("main h2[id], main section.finding[id], main #timeline")) {
    const link = document.createElement("a");
    link.href = "#" + heading.id;
    link.textContent = heading.id === "timeline" ? "Timeline" : (heading.querySelector("h3 .name") ?? heading).textContent;
    if (heading.matches(".finding")) link.className = "found " + heading.querySelector(".badge").textContent;
    list.append(link);
  }
  document.querySelector("main").before(list);

  const find = document.querySelector("[name=find]");
  find?.addEventListener("input", () => {
    for (const row of document.querySelectorAll(".console tr")) {
      row.hidden = !row.textContent.toLowerCase().includes(find.value.toLowerCase());
    }
  });
}
