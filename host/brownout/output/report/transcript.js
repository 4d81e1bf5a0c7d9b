// The transcript, as a table that opens at the failing step. The diagram shows the same rows; see transcript.py.
"use strict";

const ROWS_AROUND = 150;
const WAYS = { "<": "read", ">": "wrote", "-": "" };

// Adds the lines to the diagram as events, and messages as links. `line` maps event to line, and `event` the reverse.
function withLines(data) {
  const { rows, evidence } = data.transcript, lanes = new Map(data.boards.map((name, place) => [name, place]));
  const kinds = { message: "messages", client: "clients", other: "steps" }, first = data.kinds.length;
  data.kinds.push(...Object.keys(kinds));
  data.groups.push(...Object.values(kinds));
  const events = data.at.map((at, old) => ({ at, old }));
  rows.forEach(([at, board, way], line) => { if (way !== "-" && lanes.has(board)) events.push({ at, line }); });
  events.sort((a, b) => a.at - b.at);
  const moved = [], event = data.transcript.event = [];
  events.forEach(({ old, line }, place) => { if (old === undefined) event[line] = place; else moved[old] = place; });
  const column = (name, ofRow) => { data[name] = events.map(({ old, line }) => old === undefined ? ofRow(rows[line]) : data[name][old]); };
  column("board", (row) => lanes.get(row[1]));
  column("kind", (row) => first + Object.keys(kinds).indexOf(row[4]));
  column("text", (row) => `${WAYS[row[2]]} ${row[3]}`);
  for (const name of ["boot", "sequence"]) column(name, () => null);
  data.at = events.map(({ at }) => at);
  data.line = events.map(({ line }) => line);
  data.links = data.links.map((old) => moved[old]);
  rows.forEach((row, line) => { if (row[6] >= 0) data.links.push(event[row[6]], event[line]); });
  data.evidence = [...data.evidence.map((old) => moved[old]), ...evidence.map((line) => event[line])].filter((place) => place !== undefined);
  data.from_us = Math.min(data.from_us, data.at[0] ?? Infinity);
  return data;
}

class Transcript {
  constructor(root, diagram) {
    Object.assign(this, { root, diagram, ...diagram.data.transcript });
    this.marked = new Set(this.evidence);
    this.window = root.querySelector(".wide");
    this.chosen = Math.max(0, this.failing);
    root.querySelectorAll("input, select").forEach((input) => input.addEventListener("input", () => this.show(this.chosen)));
    root.querySelector("[data-failing]")?.addEventListener("click", () => this.go(this.failing));
    this.window.addEventListener("click", (event) => {
      const button = event.target.closest("button"), row = event.target.closest("tr[data-line]");
      if (button?.dataset.more) this.show(Number(button.dataset.more));
      else if (button) this.go(Number(button.dataset.to));
      else if (row && getSelection().isCollapsed) { this.mark(Number(row.dataset.line)); this.draw(); }
    });
    for (const cell of document.querySelectorAll("[data-request]")) { // link the evidence to its line
      const line = this.requests[cell.dataset.request], link = Object.assign(document.createElement("a"), { href: "#transcript", textContent: cell.textContent });
      link.addEventListener("click", () => this.go(line));
      if (line !== undefined) cell.replaceChildren(link);
    }
    diagram.onChoice = (place) => { const line = diagram.data.line[place]; if (line !== undefined && line !== this.chosen) this.go(line, false); };
    if (this.rows.length) this.go(this.chosen);
  }

  passes([, board, , text]) {
    const wanted = this.root.querySelector("select").value;
    return (!wanted || board === wanted || !board) && text.includes(this.root.querySelector("input").value);
  }

  // Goes to a line, clearing any filters that would hide it.
  go(line, draws = true) {
    if (!this.passes(this.rows[line])) for (const input of this.root.querySelectorAll("input, select")) input.value = "";
    this.chosen = line;
    this.show(line);
    if (draws) this.draw();
  }

  mark(line) {
    this.chosen = line;
    for (const row of this.window.querySelectorAll("tr[data-line]")) row.classList.toggle("current", Number(row.dataset.line) === line);
  }

  // Shows the chosen line in the diagram, with a few dozen before it. Stops at a long pause, which would squeeze the
  // rest.
  draw() {
    const near = (by) => this.rows[Math.max(0, Math.min(this.rows.length - 1, this.chosen + by))][0];
    let back = 12;
    while (back < this.diagram.width / 22 && near(-back) - near(-back - 1) <= Math.max(1000, near(0) - near(-back))) back += 1;
    const from = near(-back), span = Math.max(1000, near(0) - from);
    this.diagram.view(from - span / 20, from + span * 1.25);
    this.diagram.choose(this.event[this.chosen]);
  }

  // Shows the rows around a line that pass the filters, and scrolls to that line.
  show(line) {
    const passing = this.rows.map((_, place) => place).filter((place) => this.passes(this.rows[place]));
    const middle = passing.findIndex((place) => place >= line), at = middle < 0 ? passing.length - 1 : middle;
    const from = Math.max(0, at - ROWS_AROUND), shown = passing.slice(from, at + ROWS_AROUND), body = this.window.querySelector("tbody");
    const button = (words, name, place) => { const made = document.createElement("button"); made.textContent = words; made.dataset[name] = place; return made; };
    const whole = (content) => { const cell = body.insertRow().insertCell(); cell.colSpan = 4; cell.append(content); };
    body.replaceChildren();
    if (from) whole(button("Earlier lines", "more", shown[0]));
    for (const place of shown) {
      const [at_us, board, way, text, , , sender] = this.rows[place], row = body.insertRow();
      row.dataset.line = place;
      row.className = (way === "-" ? "host" : way === ">" ? "effect" : "input") + (this.marked.has(place) ? " proof" : "");
      for (const words of [this.diagram.nameMoment(at_us, (seconds) => seconds.toFixed(3)).replace(" s", ""), board, WAYS[way], text]) row.insertCell().textContent = words;
      if (sender >= 0) row.lastChild.append(" ", button(`sent by ${this.rows[sender][1]}`, "to", sender));
    }
    if (from + shown.length < passing.length) whole(button("Later lines", "more", shown[shown.length - 1]));
    if (!shown.length) whole("No line matches.");
    this.mark(this.chosen);
    const row = body.querySelector(`[data-line="${passing[at]}"]`);
    if (row) this.window.scrollTop += row.getBoundingClientRect().top - this.window.getBoundingClientRect().top - this.window.clientHeight * 0.65;
  }
}
