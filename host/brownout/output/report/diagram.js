// The space-time diagram: one lane per board, time running to the right, and a line from each cause to its effect.
// Data: see diagram.py. Keys: arrows move in time, + and - zoom, 0 shows all, n and p go from event to event, e the evidence.
"use strict";

const TOP = 24, REACH_PX = 8;
const FEW_MESSAGES = 120; // with at most this many in view, messages get arrowheads and names
let LANE = 26;
const COLORS = {
  rumours: "--c4", votes: "--c6", decisions: "--decision", clients: "--c2", members: "--c3", digests: "--c7",
  life: "--boot", other: "--c5", messages: "--c6", steps: "--c7",
};
// Offsets from the middle of the lane, so that simultaneous events do not cover each other.
const ASIDE = { votes: -7, clients: 7, members: 7, digests: 7 };

class Diagram {
  constructor(root, data) {
    this.root = root;
    this.canvas = root.querySelector("canvas");
    this.window = this.canvas.parentElement; // scrolls if not all boards fit
    this.said = root.querySelector("output");
    this.copy = root.querySelector("[data-copy]");
    this.data = data.transcript ? withLines(unpacked(data)) : unpacked(data);
    if (data.transcript && data.boards.length <= 9) LANE = 56;
    this.from = data.from_us;
    this.until = Math.max(data.from_us + 1, data.ended_us);
    this.gutter = 24 + 7 * Math.min(9, Math.max(2, ...data.boards.map((name) => name.length)));
    this.chosen = -1;
    this.evidence = new Set(data.evidence);
    this.lanes = data.boards.map((_, place) => place);
    this.groups = new Set(data.groups);
    this.listen();
    this.select();
  }

  // Applies the filters. `shown` holds the indexes of the events that pass, in time order.
  select() {
    const wanted = this.root.querySelector("[name=boards]").value.split(/[\s,]+/).filter(Boolean);
    this.lanes = this.data.boards.map((_, place) => place)
      .filter((place) => !wanted.length || wanted.includes(this.data.boards[place]));
    this.row = new Map(this.lanes.map((board, place) => [board, place]));
    this.groups = new Set([...this.root.querySelectorAll("[name=group]:checked")].map((box) => box.value));
    const links = this.root.querySelector("[name=links]").checked;
    this.seen = (place) => this.row.has(this.data.board[place]) && (this.groups.has(this.data.groups[this.data.kind[place]]) || this.evidence.has(place));
    this.shown = this.data.at.map((_, place) => place).filter(this.seen);
    this.links = [];
    for (let i = 0; links && i < this.data.links.length; i += 2) {
      if (this.seen(this.data.links[i]) && this.seen(this.data.links[i + 1])) this.links.push([this.data.links[i], this.data.links[i + 1]]);
    }
    this.draw();
  }

  x(at) { return this.gutter + (at - this.from) / (this.until - this.from) * (this.width - this.gutter - 8); }
  y(board) { return TOP + LANE * (this.row.get(board) + 0.5); }
  spot(place) { return this.y(this.data.board[place]) + (ASIDE[this.data.groups[this.data.kind[place]]] || 0); }
  at(x) { return this.from + (x - this.gutter) / (this.width - this.gutter - 8) * (this.until - this.from); }

  seconds(place) { return ((this.data.at[place] - this.data.zero_us) / 1e6).toFixed(3); }
  when(place) { return this.nameMoment(this.data.at[place], (seconds) => seconds.toFixed(3)); }
  nameTick(at) { return this.nameMoment(at, (seconds) => Number(seconds.toPrecision(12))).replace(/\.000$/, ""); }

  // By the page's clock: the time of day in a long run, and otherwise the seconds since the campaign began.
  nameMoment(at, formatSeconds) {
    const seconds = (at - this.data.zero_us) / 1e6, { zeroOfDay } = this.root.dataset;
    if (zeroOfDay === undefined) return formatSeconds(seconds) + " s";
    return new Date(Math.round(1000 * (Number(zeroOfDay) + seconds))).toISOString().slice(11, 23);
  }

  draw() {
    this.width = Math.max(240, this.window.clientWidth - 16);
    this.height = TOP + LANE * Math.max(1, this.lanes.length) + 8;
    this.ink();
    this.list();
    this.root.dataset.shown = this.shown.length;
    this.root.dataset.links = this.links.length;
    this.root.dataset.view = `${(this.from - this.data.zero_us).toFixed(0)} ${(this.until - this.data.zero_us).toFixed(0)}`;
  }

  ink() { this.paint(new CanvasPen(this.canvas, this.width, this.height), this.window.scrollTop); }

  drawForFile() {
    const pen = new SvgPen();
    this.paint(pen);
    const legend = [...this.root.querySelectorAll("[name=group]:checked")].map((box) => {
      const color = getComputedStyle(box.nextElementSibling).backgroundColor;
      return { swatch: `<circle cx="11" cy="6" r="4" fill="${color}"/>`, words: box.value };
    });
    legend.push({ words: "One lane per board. Shaded: a fault was active." });
    return { title: "Space-time diagram", content: pen.finished(), width: this.width, height: this.height, legend };
  }

  // top: the scroll offset; the time labels are drawn there, so that they stay visible.
  paint(pen, top = 0) {
    const style = getComputedStyle(document.documentElement);
    const color = (name) => style.getPropertyValue(name).trim();
    const bottom = this.height - 8;
    this.axis(pen, color, bottom);
    this.shades(pen, color);
    const inside = (place) => this.data.at[place] >= this.from && this.data.at[place] <= this.until;
    const links = this.links.filter(([cause, effect]) => this.data.at[effect] >= this.from && this.data.at[cause] <= this.until);
    const named = this.data.transcript && links.length <= FEW_MESSAGES;
    for (const [cause, effect] of links) {
      const proof = this.evidence.has(cause) || this.evidence.has(effect), chosen = named && [cause, effect].includes(this.chosen);
      const [x1, y1, x2, y2] = [cause, effect].flatMap((place) => [this.x(this.data.at[place]), this.spot(place)]);
      const stroke = [color(proof ? "--invalid" : chosen ? "--ink" : "--vote"), proof || chosen ? 2 : 1, proof || named ? 1 : 0.45];
      pen.line(x1, y1, x2, y2, ...stroke);
      const angle = Math.atan2(y2 - y1, x2 - x1);
      if (named) for (const turn of [-0.35, 0.35]) pen.line(x2, y2, x2 - 11 * Math.cos(angle + turn), y2 - 11 * Math.sin(angle + turn), ...stroke);
    }
    if (named) this.names(pen, color, this.shown.filter(inside));
    const paints = Object.fromEntries(Object.entries(COLORS).map(([group, name]) => [group, color(name)]));
    for (const place of this.shown) {
      if (!inside(place)) continue;
      const group = this.data.groups[this.data.kind[place]], x = this.x(this.data.at[place]), y = this.spot(place);
      if (this.data.kinds[this.data.kind[place]] === "boot") pen.line(x, y - 10, x, y + 10, paints.life, 2);
      else pen.dot(x, y, group === "decisions" ? 3.3 : 2.3, paints[group]);
      if (this.evidence.has(place)) pen.dot(x, y, 8, color("--invalid"), false);
      if (place === this.chosen) pen.dot(x, y, 6, color("--ink"), false);
    }
    pen.box(0, TOP, this.gutter - 4, bottom - TOP, color("--panel"));
    for (const board of this.lanes) pen.text(this.gutter - 10, this.y(board) + 4, this.data.boards[board].slice(0, 9), color("--ink"), "right");
    if (top > 0) pen.box(0, top, this.width, TOP - 4, color("--panel"));
    for (const at of this.ticks()) pen.text(this.x(at), top + TOP - 9, this.nameTick(at), color("--muted"), "center");
  }

  // Labels sent messages above their lane, and client requests and replies below. Overlapping labels are left out.
  names(pen, color, places) {
    const taken = new Map(), weight = (place) => Number(this.evidence.has(place)) + 2 * Number(place === this.chosen);
    for (const place of places.sort((a, b) => weight(b) - weight(a))) {
      const [, board, way, , kind, label] = this.data.transcript.rows[this.data.line[place]] ?? [];
      if (kind !== "client" && (kind !== "message" || way !== ">")) continue;
      const half = 3.5 * label.length + 2, x = Math.min(this.width - half, Math.max(this.gutter + half, this.x(this.data.at[place])));
      const others = taken.get(board + kind) ?? [];
      if (others.some(([at, reach]) => Math.abs(at - x) < reach + half)) continue;
      taken.set(board + kind, [...others, [x, half]]);
      pen.text(x, this.spot(place) + (kind === "client" ? 19 : -8), label, color(this.evidence.has(place) ? "--invalid" : kind === "client" ? "--c2" : "--ink"), "center");
    }
  }

  ticks() {
    const span = this.until - this.from, rough = span / Math.max(3, Math.min(8, this.width / 90)), power = 10 ** Math.floor(Math.log10(rough));
    const step = [1, 2, 5, 10].map((times) => times * power).find((size) => size >= rough);
    const found = [], zero = this.data.zero_us - 1e6 * Number(this.root.dataset.zeroOfDay ?? 0); // round times of the page's clock
    for (let at = Math.ceil((this.from - zero) / step) * step; at <= this.until - zero; at += step) found.push(at + zero);
    return found;
  }

  axis(pen, color, bottom) {
    for (const at of this.ticks()) pen.line(this.x(at), TOP - 4, this.x(at), bottom, color("--grid"));
    for (const board of this.lanes) pen.line(this.gutter, this.y(board), this.width - 8, this.y(board), color("--rule"));
  }

  // Draws each fault: a thin line from planned to applied, shading until it was healed, a bar where it was proven.
  shades(pen, color) {
    for (const fault of this.data.faults) {
      const hit = fault.boards.length ? fault.boards.filter((board) => this.row.has(board)) : this.lanes;
      const began = fault.applied ?? fault.planned;
      if (began === null) continue;
      const start = Math.max(this.gutter, this.x(began)), end = Math.min(this.width - 8, this.x(fault.healed ?? this.data.ended_us));
      for (const board of hit) {
        const y = this.y(board) - LANE / 2;
        if (end > start && fault.applied !== null) pen.box(start, y + 1, end - start, LANE - 2, color("--" + fault.shade), fault.further ? 0.08 : 0.25);
        for (let x = start; fault.further && x < end; x += 6) for (const edge of [y + 1, y + LANE - 1]) pen.line(x, edge, Math.min(x + 3, end), edge, color("--muted"));
        if (fault.planned !== null && this.x(fault.planned) >= this.gutter) pen.line(this.x(fault.planned), y + 4, Math.max(this.x(fault.planned), start), y + 4, color("--muted"));
        if (fault.proven !== null && this.x(fault.proven) >= this.gutter) pen.line(this.x(fault.proven), y + 1, this.x(fault.proven), y + LANE - 1, color("--" + fault.shade), 2);
      }
    }
  }

  // The same data as a table: the first events in view.
  list() {
    const body = this.root.querySelector("tbody"), rows = [];
    for (const place of this.shown) {
      if (this.data.at[place] < this.from || this.data.at[place] > this.until) continue;
      const row = document.createElement("tr");
      if (this.evidence.has(place)) row.className = "proof";
      for (const words of [this.when(place), this.data.boards[this.data.board[place]],
        this.data.kinds[this.data.kind[place]], this.data.text[place]]) {
        const cell = document.createElement("td");
        cell.textContent = words;
        row.append(cell);
      }
      rows.push(row);
      if (rows.length === 200) break;
    }
    body.replaceChildren(...rows);
  }

  view(from, until) {
    const span = Math.min(this.data.ended_us - this.data.from_us, Math.max(1000, until - from));
    this.from = Math.max(this.data.from_us, Math.min(from, this.data.ended_us - span));
    this.until = this.from + span;
    this.draw();
  }

  zoom(by, around = (this.from + this.until) / 2) {
    this.view(around - (around - this.from) * by, around + (this.until - around) * by);
  }

  showEvidence() {
    const times = this.data.proof.map((place) => this.data.at[place]);
    if (!times.length) return;
    const first = times.reduce((a, b) => Math.min(a, b)), last = times.reduce((a, b) => Math.max(a, b));
    const margin = Math.max(50000, (last - first) * 0.15);
    this.view(first - margin, last + margin);
    this.choose(this.data.proof[0]);
  }

  choose(place) {
    if (place === undefined || place < 0) return;
    this.chosen = place;
    const at = this.data.at[place], board = this.data.boards[this.data.board[place]];
    if (at < this.from || at > this.until) this.view(at - (this.until - this.from) / 2, at + (this.until - this.from) / 2);
    const event = this.data.boot[place] === null ? "" : `, boot ${this.data.boot[place]}, event ${this.data.sequence[place]}: ${this.data.kinds[this.data.kind[place]]}`;
    this.said.textContent = `${this.when(place)}, ${board}${event} ${this.data.text[place]}${this.evidence.has(place) ? " (evidence)" : ""}`;
    this.onChoice?.(place);
    this.copy.hidden = false;
    this.copy.dataset.copy = `brownout replay ${this.root.dataset.run} --board ${board} --until ${this.seconds(place)}s${this.data.transcript ? " --lines" : ""}`;
    this.reveal(this.data.board[place]);
    this.draw();
  }

  // Scrolls a board's lane into view, since with many boards only some are visible.
  reveal(board) {
    if (!this.row.has(board)) return;
    const y = this.y(board), { scrollTop: top, clientHeight: tall } = this.window;
    if (y < top + TOP + LANE || y > top + tall - LANE) this.window.scrollTop = y - tall / 2;
  }

  // event: board, boot and sequence number, such as `b1 2 417`.
  find(event) {
    const [board, boot, sequence] = event.split(" "), lane = this.data.boards.indexOf(board);
    return this.data.at.findIndex((_, place) =>
      this.data.board[place] === lane && this.data.boot[place] === +boot && this.data.sequence[place] === +sequence);
  }

  next(step) {
    const place = this.shown.indexOf(this.chosen);
    if (place >= 0) return this.choose(this.shown[place + step]);
    return this.choose(this.shown.find((other) => this.data.at[other] >= this.from));
  }

  near(x, y) {
    let best = -1, least = REACH_PX ** 2;
    for (const place of this.shown) {
      const distance = (this.x(this.data.at[place]) - x) ** 2 + (this.spot(place) - y) ** 2;
      if (distance <= least) [best, least] = [place, distance];
    }
    return best;
  }

  // Following a link moves the focus to the section's heading, so the diagram takes it only after that.
  takeFocus() {
    this.root.closest("details").open = true;
    setTimeout(() => this.canvas.focus({ preventScroll: true }));
  }

  listen() {
    const span = () => this.until - this.from;
    const actions = {
      ArrowLeft: () => this.view(this.from - span() / 5, this.until - span() / 5),
      ArrowRight: () => this.view(this.from + span() / 5, this.until + span() / 5),
      "+": () => this.zoom(0.5), "=": () => this.zoom(0.5), "-": () => this.zoom(2), 0: () => this.view(this.data.from_us, this.data.ended_us),
      n: () => this.next(1), p: () => this.next(-1), e: () => this.showEvidence(),
    };
    this.canvas.addEventListener("keydown", (event) => {
      if (event.ctrlKey || event.metaKey || event.altKey || !actions[event.key]) return;
      event.preventDefault();
      actions[event.key]();
    });
    this.root.querySelectorAll("[data-act]").forEach((button) => button.addEventListener("click", () => actions[button.dataset.act]()));
    this.root.querySelectorAll("input").forEach((input) => input.addEventListener("input", () => this.select()));
    this.canvas.addEventListener("wheel", (event) => {
      if (!event.ctrlKey && !event.shiftKey) return; // a plain wheel scrolls the page
      event.preventDefault();
      this.zoom(event.deltaY + event.deltaX > 0 ? 1.25 : 0.8, this.at(event.offsetX));
    }, { passive: false });
    this.drag();
    document.querySelectorAll("[data-event]").forEach((link) => link.addEventListener("click", () => {
      const place = this.find(link.dataset.event);
      if (place >= 0) this.view(this.data.at[place] - 250000, this.data.at[place] + 250000);
      this.choose(place);
      this.takeFocus();
    }));
    document.querySelectorAll("a[data-view]").forEach((link) => link.addEventListener("click", () => {
      this.view(...link.dataset.view.split(" ").map((seconds) => this.data.zero_us + 1e6 * Number(seconds)));
      this.takeFocus();
    }));
    new ResizeObserver(() => this.draw()).observe(this.window);
    this.window.addEventListener("scroll", () => requestAnimationFrame(() => this.ink()));
    for (const name of ["themechange", "layoutchange"]) document.addEventListener(name, () => this.draw());
    this.copy.addEventListener("click", async () => {
      this.said.textContent = this.copy.dataset.copy;
      await navigator.clipboard?.writeText(this.copy.dataset.copy);
    });
  }

  drag() {
    let grip = null;
    this.canvas.addEventListener("pointerdown", (event) => { grip = { x: event.offsetX, from: this.from, until: this.until, moved: false }; });
    this.canvas.addEventListener("pointermove", (event) => {
      if (!grip || !event.buttons) return;
      const by = (grip.x - event.offsetX) / (this.width - this.gutter - 8) * (grip.until - grip.from);
      grip.moved ||= Math.abs(grip.x - event.offsetX) > 3;
      if (grip.moved) this.view(grip.from + by, grip.until + by);
    });
    this.canvas.addEventListener("pointerup", (event) => {
      if (grip && !grip.moved) this.choose(this.near(event.offsetX, event.offsetY));
      grip = null;
    });
  }
}

function unpacked(data) {
  let at = 0;
  data.at = data.at_us.map((by) => (at += by));
  return data;
}

(async () => {
  const root = document.getElementById("diagram"), carried = document.getElementById("diagram-data");
  if (!root || !carried) return;
  const bytes = Uint8Array.from(atob(carried.textContent.trim()), (letter) => letter.charCodeAt(0));
  const stream = new Blob([bytes]).stream().pipeThrough(new DecompressionStream("deflate"));
  const diagram = new Diagram(root, await new Response(stream).json());
  if (diagram.data.transcript) new Transcript(document.getElementById("exchange"), diagram);
  offerToSave(root, "space-time", () => diagram.drawForFile());
  root.dataset.ready = "yes";
})();
