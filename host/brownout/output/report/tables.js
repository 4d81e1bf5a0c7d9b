// Keeps each table within the page's width. One that is too wide first gets tighter cells. If that is not enough, each
// row becomes a card whose values carry the names of their columns. Without scripts, a wide table scrolls.
"use strict";
{
  const fittedWidths = new WeakMap();
  const isTooWide = (table) => table.offsetWidth > table.parentElement.clientWidth;

  function labelCells(table) {
    const names = [...table.querySelectorAll("thead th")].map((head) => head.textContent);
    for (const cell of table.querySelectorAll("tbody td:not(:first-child, [colspan], [data-name])")) {
      if (names[cell.cellIndex] && cell.textContent) cell.dataset.name = names[cell.cellIndex];
    }
  }

  function fitTable(table) {
    const width = table.parentElement.clientWidth;
    if (width === 0) return; // in a collapsed section
    if (width !== fittedWidths.get(table)) table.classList.remove("compact", "stacked");
    fittedWidths.set(table, width);
    if (isTooWide(table)) table.classList.add("compact");
    if (isTooWide(table)) table.classList.add("stacked");
    if (table.classList.contains("stacked")) labelCells(table);
  }

  const fitTables = () => document.querySelectorAll(".wide > table:not(.matrix, .said)").forEach(fitTable);
  fitTables();
  document.addEventListener("toggle", fitTables, true);
  document.addEventListener("layoutchange", fitTables);
  new ResizeObserver(() => requestAnimationFrame(fitTables)).observe(document.body);
}
