// The drawing of the boards and their links: who has power, who can reach whom, and who lags. Large enough for a wall.
"use strict";
const ROOM = { height: 340, margin: 10, top: 8, mostInRing: 10 };
const LAG_HEIGHTS = 3; // a board is always a height or two behind the one that decides first
const LAG_AFTER_MS = 700; // stores always differ for a moment while an update spreads
const differingSince = new Map();

// Board -> what it lacks, in words. `again` is called when a board whose store differs may have to be marked.
function findLags(boards, digests, again) {
  const running = boards.filter((board) => board.state === "up"), lags = new Map(), now = performance.now();
  const highest = Math.max(0, ...boards.map((board) => board.height || 0));
  const differing = new Set();
  for (const told of Object.values(digests)) {
    const counts = new Map();
    for (const digest of Object.values(told)) counts.set(digest, (counts.get(digest) || 0) + 1);
    const commonest = [...counts].sort((a, b) => b[1] - a[1])[0]?.[0];
    for (const [name, digest] of Object.entries(told)) if (digest !== commonest) differing.add(name);
  }
  for (const name of differingSince.keys()) if (!differing.has(name)) differingSince.delete(name);
  for (const { name, height } of running) {
    if (differing.has(name) && !differingSince.has(name)) { differingSince.set(name, now); setTimeout(again, LAG_AFTER_MS + 20); }
    if (height !== null && highest - height >= LAG_HEIGHTS) lags.set(name, `${highest - height} behind`);
    else if (now - differingSince.get(name) >= LAG_AFTER_MS) lags.set(name, "store differs");
  }
  return lags;
}

// "from>to" -> "cut" or "bent", for each direction that a fault touches.
function linkStates(links) {
  const states = new Map();
  for (const link of links) {
    const key = `${link.from}>${link.to}`, isCut = ["drop", "reset"].includes(link.action) && !link.only;
    if (isCut || !states.has(key)) states.set(key, isCut ? "cut" : "bent");
  }
  return states;
}

// The groups of boards between which no message passes in either direction.
function findSides(names, states) {
  const sides = [], left = new Set(names);
  for (const first of names) {
    if (!left.delete(first)) continue;
    const side = [first];
    for (const name of side)
      for (const other of left)
        if (states.get(`${name}>${other}`) !== "cut" || states.get(`${other}>${name}`) !== "cut") { left.delete(other); side.push(other); }
    sides.push(names.filter((name) => side.includes(name)));
  }
  return sides;
}

// The places of a side's boards within its box: a ring for few, a grid for many.
function placeBoards(count, x, width) {
  const height = ROOM.height - ROOM.top - 30, centre = [x + width / 2, ROOM.top + height / 2];
  if (count <= ROOM.mostInRing) {
    const radius = Math.min(count <= 6 ? 30 : 21, width / (count > 2 ? 7 : 3.2)), across = Math.min(width / 2 - Math.max(radius + 14, 46), 170), down = height / 2 - radius - 6;
    const angle = (place) => 2 * Math.PI * place / count;
    const at = (place) => count === 1 ? centre : [centre[0] + Math.max(0, across) * Math.sin(angle(place)), centre[1] - down * Math.cos(angle(place))];
    return { radius, spots: Array.from({ length: count }, (_, place) => at(place)) };
  }
  const columns = Math.max(1, Math.round(Math.sqrt(count * width / height))), rows = Math.ceil(count / columns);
  const at = (place) => [x + width * (place % columns + 0.5) / columns, ROOM.top + height * (Math.floor(place / columns) + 0.5) / rows];
  return { radius: 0.42 * Math.min(width / columns, height / rows), spots: Array.from({ length: count }, (_, place) => at(place)) };
}

// Each half of a line shows the direction that ends there, so a link that is cut one way is half red.
function drawLinks(svg, side, spots, states, neighbours) {
  side.forEach((from, fromPlace) => side.forEach((to, toPlace) => {
    const state = states.get(`${from}>${to}`);
    if (from === to || side.length > ROOM.mostInRing || (neighbours && !neighbours[from]?.includes(to))) return;
    const [fromX, fromY] = spots[fromPlace], [x2, y2] = spots[toPlace];
    svg.append(svgNode("line", { x1: (fromX + x2) / 2, y1: (fromY + y2) / 2, x2, y2, class: `wire ${state || ""}`, "data-link": `${from}>${to}` }));
  }));
}

// boards: sorted. lags: from findLags. neighbours: board -> those it has a link to, or null in a full mesh.
function drawRoom(box, boards, links, lags, neighbours) {
  const width = Math.max(280, box.clientWidth), states = linkStates(links), byName = new Map(boards.map((board) => [board.name, board]));
  const sides = findSides([...byName.keys()], states), weight = (side) => Math.sqrt(side.length) + (side.length > 2 ? 0.6 : 0);
  const total = sides.reduce((sum, side) => sum + weight(side), 0), said = [];
  const svg = svgNode("svg", { viewBox: `0 0 ${width} ${ROOM.height}`, role: "img" });
  let x = ROOM.margin;
  for (const side of sides) {
    const share = (width - 2 * ROOM.margin) * weight(side) / total, { radius, spots } = placeBoards(side.length, x, share);
    if (x > ROOM.margin) svg.append(svgNode("line", { x1: x, x2: x, y1: 4, y2: ROOM.height - 4, class: "wall" }));
    const group = svgNode("g", { "data-side": side.join(" ") });
    drawLinks(group, side, spots, states, neighbours);
    side.forEach((name, place) => {
      const board = byName.get(name), [cx, cy] = spots[place];
      const state = board.state === "off" ? "off" : board.state !== "up" ? "unheard" : lags.has(name) ? "lags" : "up";
      const words = { off: "no power", unheard: board.state, lags: lags.get(name), up: board.note.split(":")[0] }[state];
      const mark = svgNode("g", { class: `node ${state}`, "data-node": name });
      mark.append(svgNode("title", {}, `${name}: ${words || "up"}`), svgNode("circle", { cx, cy, r: radius }));
      if (radius >= 10) mark.append(svgNode("text", { x: cx, y: cy + radius / 4, class: "name", style: `font-size: ${Math.min(0.72, 2.6 / name.length) * radius}px` }, name));
      if (words && side.length <= ROOM.mostInRing) mark.append(svgNode("text", { x: cx, y: cy + radius + 18, class: "words" }, words));
      if (words) said.push(`${name}: ${words}`);
      group.append(mark);
    });
    svg.append(group);
    x += share;
  }
  const split = sides.length > 1 ? [`Split: ${sides.map((side) => side.join(" ")).join(" / ")}`] : [];
  svg.setAttribute("aria-label", [`${boards.length} boards`, ...split, ...said].join(". "));
  box.replaceChildren(svg);
}
