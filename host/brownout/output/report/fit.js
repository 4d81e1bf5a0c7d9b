// Refits a page's drawings to the available width, so that they fill it and their text stays legible.
// They are drawn 1040 wide, with names left of x = 132. Everything to the right of that is stretched; text and marks
// keep their size. Without scripts, the drawings stay as they are and scroll.
"use strict";

const DRAWN = { width: 1040, gutter: 132, right: 16 };
const NARROW_PX = 640, LETTER_PX = 6.7, APART_PX = 10;

// Text that is not rendered yet cannot be measured, so its width is estimated.
const long = (text) => text.getComputedTextLength() || text.textContent.length * LETTER_PX;

function fitted(svg) {
  const original = svg.cloneNode(true).querySelectorAll("*"), elements = svg.querySelectorAll("*");
  const names = [...svg.querySelectorAll("text[text-anchor=end]")].filter((text) => Number(text.getAttribute("x")) < DRAWN.gutter);
  const height = svg.viewBox.baseVal.height;
  let last = 0;
  return {
    svg,
    // The width that the names need. Fault IDs are left out if there is little room.
    gutter(narrow) {
      svg.classList.toggle("narrow", narrow);
      return Math.min(DRAWN.gutter, Math.ceil(14 + Math.max(0, ...names.map(long))));
    },
    lay(width, gutter) {
      if (width < 100 || width + gutter / 1000 === last) return;
      last = width + gutter / 1000;
      const by = (width - gutter - DRAWN.right / 2) / (DRAWN.width - DRAWN.gutter - DRAWN.right);
      const x = (from) => Math.round(10 * (from <= DRAWN.gutter ? from - DRAWN.gutter + gutter : gutter + (from - DRAWN.gutter) * by)) / 10;
      elements.forEach((element, place) => {
        const was = (name) => original[place].getAttribute(name), set = (name, value) => element.setAttribute(name, value);
        for (const name of ["x", "x1", "x2", "cx"]) if (was(name) !== null) set(name, x(Number(was(name))));
        if (was("width") !== null) set("width", Math.max(1, x(Number(was("x")) + Number(was("width"))) - x(Number(was("x")))).toFixed(1));
        if (was("points") !== null) set("points", was("points").trim().split(/\s+/).map((point) => { const [left, top] = point.split(","); return `${x(Number(left))},${top}`; }).join(" "));
        // Each subpath starts with an absolute M and continues with relative commands.
        if (was("d") !== null) set("d", was("d").replace(/M(-?[\d.]+)/g, (_, left) => "M" + x(Number(left))));
      });
      svg.setAttribute("viewBox", `0 0 ${width} ${height}`);
      thin(svg, width);
      turn(svg, width);
      space(svg, width);
      keepInside(svg, width);
    },
  };
}

// Keeps axis labels inside the drawing. If they would touch, only every second or third is shown, and so on.
function thin(svg, width) {
  const rows = new Map();
  for (const text of svg.querySelectorAll("text.tick[text-anchor=middle]")) {
    text.style.display = "";
    const half = Math.ceil(long(text)) / 2, x = Math.min(Number(text.getAttribute("x")), width - half);
    text.setAttribute("x", x);
    const row = text.getAttribute("y");
    rows.set(row, [...(rows.get(row) || []), { text, from: x - half, until: x + half }]);
  }
  for (const labels of rows.values()) {
    let every = 1;
    const kept = () => labels.filter((_, place) => place % every === 0);
    while (kept().some((label, place, all) => place > 0 && label.from < all[place - 1].until + APART_PX)) every += 1;
    labels.forEach(({ text }, place) => { text.style.display = place % every === 0 ? "" : "none"; });
  }
}

// Moves labels that would overflow: a violation's to the left of its line, and a fault's boards to the edge.
function turn(svg, width) {
  for (const text of svg.querySelectorAll("text.break:not([text-anchor=end]), text.met:not([text-anchor=end])")) {
    const x = Number(text.getAttribute("x")), outside = x + long(text) > width;
    text.style.textAnchor = outside ? "end" : "";
    if (outside) text.setAttribute("x", text.classList.contains("met") ? width : x - 10);
  }
}

// Where the names of faults would touch, a name is cut down to its id, or else hidden. The guilty fault keeps its name.
function space(svg, width) {
  const taken = [], texts = [...svg.querySelectorAll("text.fault")];
  for (const text of [...texts.filter((one) => one.matches(".guilty")), ...texts.filter((one) => !one.matches(".guilty"))]) {
    const name = text.dataset.name ??= text.textContent, x = Number(text.getAttribute("x"));
    const next = Math.min(Infinity, ...texts.map((other) => Number(other.getAttribute("x"))).filter((other) => other > x + 30));
    text.style.display = "";
    const fits = (label) => {
      text.textContent = label;
      const from = Math.min(x, width - long(text)), until = from + long(text) + 5;
      const crowds = label === name && until > next && !text.matches(".guilty");
      if (crowds || taken.some((other) => from < other.until && other.from < until)) return false;
      text.setAttribute("x", from);
      return taken.push({ from, until });
    };
    if (![name, name.split(" ")[0]].some(fits)) text.style.display = "none";
  }
}

// Shifts a label that would still reach over an edge, and narrows one that is longer than the whole drawing.
function keepInside(svg, width) {
  for (const text of svg.querySelectorAll("text:not(.tick, .fault)")) {
    text.removeAttribute("textLength");
    if (text.getComputedTextLength() > width) {
      text.setAttribute("textLength", width);
      text.setAttribute("lengthAdjust", "spacingAndGlyphs");
    }
    const box = text.getBBox(), shift = Math.max(-box.x, Math.min(0, width - box.x - box.width));
    if (box.width && shift) text.setAttribute("x", Number(text.getAttribute("x")) + shift);
  }
}

function fitAll() {
  const found = [...document.querySelectorAll("figure .wide > svg")].map(fitted);
  const lay = () => {
    const width = ({ svg }) => {
      const style = getComputedStyle(svg.parentElement);
      return Math.floor(svg.parentElement.clientWidth - parseFloat(style.paddingLeft) - parseFloat(style.paddingRight));
    };
    const gutter = (one) => one.gutter(width(one) < NARROW_PX);
    // All drawings over time share one axis, so that an outage can be followed down the page.
    const isTimed = ({ svg }) => svg.querySelector(".time-axis");
    const timed = Math.max(0, ...found.filter(isTimed).map(gutter));
    for (const one of found) {
      one.svg.classList.add("fitted");
      one.lay(width(one), isTimed(one) ? timed : gutter(one));
    }
  };
  lay();
  document.addEventListener("layoutchange", lay);
  const observer = new ResizeObserver(lay);
  observer.observe(document.body);
  for (const details of document.querySelectorAll("details")) details.addEventListener("toggle", lay);
}
fitAll();
