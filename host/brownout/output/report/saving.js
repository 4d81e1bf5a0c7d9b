// Saves a figure as an SVG or PNG file that stands alone: with its title and legend, in the light theme, on white.
"use strict";

const SHEET = { margin: 16, line: 20, letter: 7, swatch: 28, minWidth: 480 };
const SAVED_STYLES = ["display", "fill", "fill-opacity", "stroke", "stroke-opacity", "stroke-width", "stroke-dasharray", "font-size", "font-weight", "font-family", "text-anchor"];

// The contents of one of the page's SVGs, with the styles that the page gives them written into each element.
function copyDrawing(svg) {
  const copy = svg.cloneNode(true), originals = svg.querySelectorAll("*");
  copy.querySelectorAll("*").forEach((element, place) => {
    const style = getComputedStyle(originals[place]);
    for (const name of SAVED_STYLES) element.style.setProperty(name, style.getPropertyValue(name));
    element.removeAttribute("href");
  });
  return [...copy.childNodes].map((node) => new XMLSerializer().serializeToString(node)).join("");
}

// Builds the file from top to bottom.
class Sheet {
  constructor(width) {
    this.width = Math.max(SHEET.minWidth, width);
    this.bottom = SHEET.margin / 2;
    this.parts = [];
  }

  place(content, x, y) {
    this.parts.push(`<g transform="translate(${x} ${y})">${content}</g>`);
  }

  write(words, x, style = "") {
    const escaped = words.replace(/&/g, "&amp;").replace(/</g, "&lt;");
    this.parts.push(`<text x="${x}" y="${this.bottom - 5}" fill="#1d1f22" font-family="Helvetica, Arial, sans-serif" font-size="12" ${style}>${escaped}</text>`);
  }

  addParagraph(words, style) {
    const lettersPerLine = Math.floor((this.width - 2 * SHEET.margin) / SHEET.letter);
    for (const line of words.match(new RegExp(`\\S.{0,${lettersPerLine - 1}}(?=\\s|$)|\\S+`, "g")) ?? []) {
      this.bottom += SHEET.line;
      this.write(line, SHEET.margin, style);
    }
  }

  addDrawing({ content, height }) {
    this.place(content, 0, this.bottom + 6);
    this.bottom += height + 6;
  }

  // entries: each has its `words`, and its `swatch` unless it is a note.
  addLegend(entries) {
    let x = Infinity;
    for (const { swatch, words } of entries.filter((entry) => entry.swatch)) {
      const width = SHEET.swatch + SHEET.letter * (words.length + 2);
      if (x + width > this.width) {
        x = SHEET.margin;
        this.bottom += SHEET.line;
      }
      this.place(swatch, x, this.bottom - 15);
      this.write(words, x + SHEET.swatch);
      x += width;
    }
    for (const { words } of entries.filter((entry) => !entry.swatch)) this.addParagraph(words);
  }

  finish() {
    const width = this.width, height = this.bottom + SHEET.margin / 2;
    const head = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${width} ${height}" width="${width}" height="${height}">`;
    return { text: `${head}<rect width="${width}" height="${height}" fill="#fff"/>${this.parts.join("")}</svg>`, width, height };
  }
}

// draw() returns the {title, content, width, height, legend} of a figure, in the colours that the page has at that time.
function composeFile(draw) {
  const root = document.documentElement, theme = root.dataset.theme;
  root.dataset.theme = "light";
  const drawing = draw();
  if (theme) root.dataset.theme = theme; else delete root.dataset.theme;

  const sheet = new Sheet(drawing.width);
  sheet.addParagraph(drawing.title, 'font-weight="600"');
  sheet.addDrawing(drawing);
  sheet.addLegend(drawing.legend);
  return sheet.finish();
}

// Resolves to a PNG twice the size of the SVG.
async function rasterize({ text, width, height }) {
  const image = new Image(), canvas = document.createElement("canvas");
  image.src = "data:image/svg+xml;charset=utf-8," + encodeURIComponent(text);
  await image.decode();
  canvas.width = 2 * width;
  canvas.height = 2 * height;
  canvas.getContext("2d").drawImage(image, 0, 0, canvas.width, canvas.height);
  return new Promise((resolve) => canvas.toBlob(resolve, "image/png"));
}

function download(name, blob) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(blob);
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 10000);
}

// Adds two buttons below a figure.
function offerToSave(figure, name, draw) {
  const bar = document.createElement("p");
  bar.className = "save";
  for (const kind of ["SVG", "PNG"]) {
    const button = document.createElement("button"), fileName = `${name}.${kind.toLowerCase()}`;
    button.type = "button";
    button.textContent = "Save " + kind;
    button.addEventListener("click", async () => {
      const file = composeFile(draw);
      const blob = kind === "SVG" ? new Blob([file.text], { type: "image/svg+xml" }) : await rasterize(file);
      figure.dataset.saved = `${fileName} ${blob.size}`;
      download(fileName, blob);
    });
    bar.append(button);
  }
  figure.append(bar);
}

function readLegend(figure) {
  return [...figure.querySelectorAll("figcaption > span")].map((entry) => {
    const swatch = entry.querySelector("svg");
    return { swatch: swatch && copyDrawing(swatch), words: entry.textContent.trim() };
  });
}

document.querySelectorAll("figure .wide > svg").forEach((svg) => {
  const figure = svg.closest("figure"), label = svg.getAttribute("aria-label");
  const heading = figure.previousElementSibling?.matches("h3") ? figure.previousElementSibling : null;
  const name = label.split(",")[0].toLowerCase().replace(/[^a-z0-9]+/g, "-");
  offerToSave(figure, name, () => {
    const { width, height } = svg.viewBox.baseVal;
    return { title: heading?.textContent ?? label, content: copyDrawing(svg), width, height, legend: readLegend(figure) };
  });
});
