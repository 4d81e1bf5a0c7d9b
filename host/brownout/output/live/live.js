// A live run: receives a snapshot and updates as server-sent events, and redraws at most once per frame.
"use strict";
const main = document.querySelector("main");
const seen = (id) => document.getElementById(id);
let picture = null, drawing = false, paused = false, arrived = [], over = false, source = null;
const dirty = new Set();
const PARTS = ["run", "firmware", "room", "news", "totals", "boards", "links", "votes", "faults", "curves", "lines"];
const CURVES_EVERY_MS = 400; // the most expensive to draw, and they have one point per second
const MOST_NEWS = 5;
const MOST_FAULTS = 24; // with more faults, only the latest and the next few are shown
const MARKS = { working: "up", "not working": "off", "not heard": "unheard" };
let curvesDrawn = 0, brokenDrawn = "", trialsDrawn = "";

// Helpers.
function cell(row, text, style, title) {
  const made = document.createElement("td");
  if (text instanceof Node) made.append(text); else made.textContent = text === null || text === undefined ? "–" : text;
  if (style) made.className = style;
  if (title) made.title = title;
  row.append(made);
  return made;
}
const NEWEST_S = 120; // seconds shown of a run in progress
// Times are campaign times, as in the report. None are shown before the campaign begins.
const since = (ns) => (ns - (picture.run.began_ns || 0)) / 1e9;
const begun = () => picture.run.began_ns !== undefined || !["starting", "running"].includes(picture.run.state);
// `2.057 s`, or in a long run the time of day in the host's zone, as RunClock in story/clock.py has it.
function nameMoment(s, digits) {
  const zeroOfDayS = picture.run.zero_of_day_s ?? null;
  if (zeroOfDayS === null) return `${s.toFixed(digits)} s`;
  const timeOfDay = new Date(1000 * (zeroOfDayS + s).toFixed(digits)).toISOString().slice(11);
  return timeOfDay.slice(0, digits ? "hh:mm:ss.".length + digits : "hh:mm:ss".length);
}
const seconds = (ns) => ns === null || ns === undefined || !begun() ? "–" : nameMoment(since(ns), 3);
const natural = (a, b) => a.localeCompare(b, "en", { numeric: true });
const names = () => Object.keys(picture.boards).sort(natural);
const inForce = () => Object.values(picture.faults).filter((fault) => ["applied", "proven", "unproven"].includes(fault.stage));
const hasBegun = (fault) => fault.stage !== "to come";
const markFurther = (fault) => fault.is_further ? " (further round)" : "";
const nameFault = (fault) => `${fault.id} ${fault.kind.replaceAll("_", " ")}${markFurther(fault)}`;
const tellNews = ({ who, what, text }) => ({
  "none": "Nothing has happened yet.", "fault applied": `${text} began: ${who}`, "fault healed": `${text} ended`, "fault unproven": `${text} is not proven`,
  "metrics": `${who}: ${text?.replaceAll("   ", ", ") || "nothing to measure"}`, "violation": `${who}: ${text}`, "degraded": `${who} stopped taking part: ${text}`,
})[what] ?? text;
function fill(id, rows, empty) {
  const body = seen(id).querySelector("tbody");
  if (!rows.length) {
    const row = document.createElement("tr");
    cell(row, empty, "rest").colSpan = seen(id).querySelectorAll("thead th").length;
    rows = [row];
  } else if (seen(id).classList.contains("cards")) { // in the card layout, each number needs its own label
    const heads = [...seen(id).querySelectorAll("thead th")];
    for (const row of rows) heads.forEach((head, at) => { if (head.classList.contains("number") && at) row.cells[at].dataset.name = head.textContent.toLowerCase(); });
  }
  body.replaceChildren(...rows);
}

// Incoming data.
function take(change, whole) {
  const begins = !whole && change.run && change.run.began_ns !== picture.run.began_ns;
  if (whole) picture = { ...change, curves: new Map() };
  if (begins) picture.curves.clear();
  for (const [name, value] of Object.entries(change)) {
    if (name === "curves") for (const point of value) picture.curves.set(point.second, point);
    else if (whole) continue;
    else if (name === "boards" || name === "faults") Object.assign(picture[name], value);
    else if (name === "lines") picture.lines = picture.lines.concat(value).slice(-200);
    else picture[name] = value;
  }
  for (const name of whole || begins ? PARTS : Object.keys(change)) dirty.add(name);
  if (dirty.has("faults") || dirty.has("boards") || dirty.has("curves")) dirty.add("totals");
  if (["run", "boards", "links", "faults", "digests"].some((name) => dirty.has(name))) dirty.add("room");
  if (dirty.has("faults")) { dirty.add("curves"); dirty.add("links"); }
  if (change.newest && change.newest.received_unix_ms && !whole) arrived.push(change.newest);
  schedule();
}
function schedule() {
  if (drawing || paused || !picture) return;
  drawing = true;
  // A hidden page gets no animation frames, so a timer draws it, to keep it current for when it is shown.
  if (document.hidden) setTimeout(draw, 500); else requestAnimationFrame(draw);
}
function draw() {
  drawing = false;
  const early = dirty.has("curves") && performance.now() - curvesDrawn < CURVES_EVERY_MS;
  if (early) { dirty.delete("curves"); setTimeout(() => { dirty.add("curves"); schedule(); }, CURVES_EVERY_MS); }
  else if (dirty.has("curves")) curvesDrawn = performance.now();
  for (const name of PARTS) if (dirty.has(name)) drawers[name]();
  dirty.clear();
  // The delay is measured from when the host received the event until after drawing.
  for (const event of arrived) {
    const delay = Math.max(0, Date.now() - event.received_unix_ms);
    main.dataset.delay = delay.toFixed(0);
    main.dataset.late = Number(main.dataset.late || 0) + (delay > 1000 ? 1 : 0);
    main.dataset.worst = Math.max(delay, Number(main.dataset.worst || 0)).toFixed(0);
    main.dataset.drawn = `${event.board}/${event.boot}/${event.sequence}`;
    seen("delay").textContent = `${event.board} ${event.kind}: drawn ${delay.toFixed(0)} ms after the host received it; the longest delay so far is ${main.dataset.worst} ms`;
  }
  arrived = [];
  main.dataset.ready = "1";
}

// Who voted for what, one mark per board. A mark is red if its vote differs from the most common one.
function marks(told, what, voters) {
  const group = document.createElement("span"), values = Object.values(told);
  group.className = "votes";
  const most = values.slice().sort((a, b) => values.filter((v) => v === b).length - values.filter((v) => v === a).length)[0];
  for (const name of voters.slice(0, 15)) {
    const mark = document.createElement("i");
    mark.className = name in told ? (told[name] === most ? "on" : "other") : "";
    mark.title = `${name}: ${told[name] || "none"}`;
    group.append(mark);
  }
  group.append(` ${values.length}`);
  group.setAttribute("role", "img");
  group.setAttribute("aria-label", `${what} of ${Object.keys(told).sort(natural).join(", ") || "nobody"}`);
  return group;
}
// Hides the parts that this run's protocols can never fill.
function fit() {
  const decides = picture.votes.some((ballot) => ballot.decides), heights = picture.votes.some((ballot) => ballot.of === "height");
  for (const id of ["f-rate", "p-decisions"]) seen(id).hidden = !decides;
  // One chart stands beside the drawing: that of convergence, if the boards' states converge.
  const place = picture.run.converges ? seen("p-latency") : seen("p-digests");
  if (place.previousElementSibling !== seen("p-decisions")) { place.before(seen("p-decisions")); dirty.add("curves"); }
  seen("f-height").hidden = !heights;
  for (const id of ["f-digests", "p-digests"]) seen(id).hidden = !picture.run.converges;
  seen("p-latency").querySelector("figcaption span").hidden = !picture.votes.some((ballot) => ballot.decides && ballot.proposes);
}
function ballotTable(ballot) {
  // Learners that vote get a mark too, since in some protocols every board votes.
  const voted = new Set(ballot.rows.flatMap((row) => Object.values(row.votes).flatMap(Object.keys)));
  const voters = names().filter((name) => voted.has(name) || !picture.boards[name].role.startsWith("learner"));
  const table = document.createElement("table"), head = table.createTHead().insertRow(), body = table.createTBody();
  const title = (text) => text[0].toUpperCase() + text.slice(1), whole = ballot.of === "height" ? "number" : "tight";
  table.dataset.protocol = ballot.protocol;
  table.createCaption().textContent = ballot.protocol;
  const columns = [[title(ballot.of), whole], ...(ballot.rounds ? [["Round", "number"]] : []), ...(ballot.proposes ? [["Proposer"], ["Value"]] : []),
    ...ballot.votes.map((name) => [title(name)]), ...(ballot.decides ? [["Decided"], [ballot.proposes ? "Took" : ""]] : [])];
  for (const [text, style] of columns) { const th = document.createElement("th"); th.scope = "col"; th.textContent = text; th.className = style || ""; head.append(th); }
  for (const told of ballot.rows) {
    const row = body.insertRow();
    row.dataset.subject = told.subject;
    cell(row, told.subject, whole);
    if (ballot.rounds) cell(row, told.round, "number");
    if (ballot.proposes) { cell(row, told.proposer, "tight"); cell(row, (told.value || "").slice(0, 8) || null, "mono"); }
    for (const name of ballot.votes) cell(row, marks(told.votes[name] || {}, name, voters));
    if (!ballot.decides) continue;
    cell(row, marks(told.decided, "decided", voters));
    const took = told.took_ms === null ? (ballot.proposes ? null : "") : told.took_ms + " ms";
    cell(row, took, "tight");
  }
  if (!ballot.rows.length) cell(body.insertRow(), "No votes yet.", "rest").colSpan = columns.length;
  return table;
}

// For an outage test that is made of trials; output/live/trials.py defines the data.
function drawTrials({ name, trials }) {
  seen("trials").hidden = !trials;
  seen("delay").hidden = Boolean(trials);
  for (const label of document.querySelectorAll(".of-trial")) label.textContent = trials?.shown ? ` in '${trials.shown}'` : "";
  const said = JSON.stringify([name, trials?.rows]); // an unchanged link keeps the focus
  if (trials && said !== trialsDrawn) fill("outages", trials.rows.map((trial) => {
    const row = document.createElement("tr"), title = document.createElement(trial.report ? "a" : "span"), badge = document.createElement("span");
    title.textContent = trial.outage;
    if (trial.report) Object.assign(title, { href: `/run/${encodeURIComponent(name)}/${encodeURI(trial.report)}`, target: "_blank", rel: "noopener" });
    badge.className = "badge " + (["valid", "invalid", "unknown"].includes(trial.result) ? trial.result : "not-tested");
    badge.textContent = trial.result;
    cell(row, title, "tight");
    cell(row, badge, "tight");
    cell(row, trial.back_after, "rest");
    return row;
  }), "No outage is planned.");
  trialsDrawn = said;
}

// Drawing, with one function per part.
const drawers = {
  run() {
    const { run } = picture, state = run.verdict || (run.state === "running" || run.state === "starting" || run.state === "judging" ? "going" : "ended");
    seen("state").className = "verdict " + state;
    seen("verdict").textContent = run.verdict || run.state;
    const broken = run.checks.filter((check) => check.verdict !== "valid");
    const untested = run.checks.filter((check) => !check.tested).map((check) => check.name);
    const passed = untested.length ? `${run.checks.length - untested.length} checks are valid; not tested: ${untested.join(", ")}` : `all ${run.checks.length} checks are valid`;
    const brief = (check) => picture.firmware && check.verdict === "invalid" ? `${check.name}: violated, see below` : `${check.name}: ${check.detail}`;
    const tellViolation = (one) => `${one.check} at ${nameMoment(one.at_s, 1)}, ${one.when}: ${one.detail}`;
    const later = broken.filter((check) => check.verdict === "invalid" && check.name !== run.violations[0]?.check).map((check) => check.name);
    const others = later.length ? [`Also violated: ${later.join(", ")}`] : [];
    seen("summary").textContent = run.verdict
      ? run.violations.length ? [tellViolation(run.violations[0]), ...others].join("\n") : broken.length ? broken.map(brief).join("\n") : passed
      : run.reason ? run.reason : { starting: "the boards are starting", running: picture.firmware ? "faults are being injected" : "faults and load are being applied", judging: "the checks are running", abandoned: "the host process is gone; run brownout heal to restore the rig", interrupted: "stopped early", ended: "" }[run.state];
    if (!run.verdict && run.judged_s !== null && state === "going") {
      const lines = run.violations.map(tellViolation);
      if (lines.length) { seen("state").className = "verdict invalid"; seen("verdict").textContent = "invalid so far"; }
      else if (run.why_not_valid) { seen("state").className = "verdict unknown"; seen("verdict").textContent = "unknown so far"; }
      seen("summary").textContent = [lines.join("\n") || run.why_not_valid || `valid so far${run.waiting_note}`, ...run.mishaps].join("\n");
    }
    if (!run.verdict && run.trials?.so_far) {
      seen("state").className = "verdict " + run.trials.so_far;
      seen("verdict").textContent = `${run.trials.so_far} so far`;
      seen("summary").textContent = `${run.trials.summary}\n${seen("summary").textContent}`;
    }
    if (run.failed_test) {
      seen("state").className = "verdict invalid";
      seen("verdict").textContent = "test failed";
      seen("summary").textContent = `${run.failed_test}\nBrownout's own checks: ${seen("summary").textContent}`;
    }
    drawTrials(run);
    seen("summary").textContent = [seen("summary").textContent, ...run.remarks].join("\n");
    seen("judged").textContent = run.verdict || run.judged_s === null ? "" : `Judged until ${nameMoment(Math.max(0, run.judged_s), 0)}, ${run.behind_s} s behind the run.`;
    seen("title").textContent = `Brownout: ${run.campaign || "run"}, seed ${run.seed ?? "–"}, on a ${run.rung || "–"} rig`;
    document.title = `${run.failed_test ? "test failed" : run.verdict || run.state}: ${run.campaign || "run"}, seed ${run.seed ?? ""}`;
    seen("name").textContent = run.name;
    if (!main.dataset.drawn && ["ended", "interrupted", "abandoned"].includes(run.state)) seen("delay").textContent = "The run was over when this page was opened.";
    fit();
    seen("finished").hidden = !run.report;
    seen("report").href = `/run/${encodeURIComponent(run.name)}/report`;
    seen("kept").textContent = `${main.dataset.base}/${run.name}/report.html`;
  },
  // For the user's own firmware; output/live/firmware.py defines the data.
  firmware() {
    const { firmware, run } = picture;
    main.dataset.subject = firmware ? "firmware" : "replicas";
    if (!firmware) return;
    const going = ["starting", "running"].includes(run.state), faults = Object.values(picture.faults).filter((fault) => !fault.is_further);
    const element = (name, style, ...parts) => { const made = document.createElement(name); made.className = style; made.append(...parts); return made; };
    const figures = [...firmware.figures];
    if (!run.trials) figures.push({ value: `${faults.filter(hasBegun).length} of ${faults.length}`, words: "faults injected" });
    if (going && firmware.left) figures.push({ value: firmware.left, words: "or more remaining" });
    seen("figures").replaceChildren(...figures.map((one) => element("div", one.style || "", element("b", "", one.value), element("span", "", one.words))));
    seen("so-far").textContent = going ? "Violations so far" : "Violations";
    seen("unbroken").textContent = !firmware.figures.length ? "Not checked yet." : firmware.broken.length ? "This is an early warning; the verdict comes at the end." : "None.";
    seen("unbroken").hidden = Boolean(run.verdict) && firmware.broken.length > 0;
    const said = JSON.stringify(firmware.broken); // unchanged text can be selected, and is not read aloud again
    if (said !== brokenDrawn) seen("broken").replaceChildren(...firmware.broken.map((one) => element("p", "broken", element("span", "badge invalid", one.check), " ",
      ...(one.count === "1" ? [] : [element("strong", "", `${one.count} times${one.boards.length ? `, on ${one.boards.join(", ")}` : ""}.`), " Last: "]), one.detail)));
    brokenDrawn = said;
    fill("signs", names().map((name) => {
      const board = firmware.boards[name] || { state: "not heard", sign: "never", starts: 0, said: "" }, row = document.createElement("tr");
      row.dataset.board = name;
      cell(row, name, "tight");
      cell(row, element("i", MARKS[board.state] || "away"), "state" + (board.state === "not working" ? " alarm" : "")).append(board.state);
      cell(row, board.sign, "number tight");
      cell(row, board.starts, "number");
      cell(row, board.said, "rest mono");
      return row;
    }), "No board has reported yet.");
  },
  totals() {
    const { totals } = picture, boards = Object.values(picture.boards);
    const up = boards.filter((board) => board.state === "up").length;
    const points = [...picture.curves.values()].sort((a, b) => a.second - b.second);
    const rate = points.slice(-6, -1).reduce((sum, point) => sum + point.decisions, 0) / Math.max(1, points.slice(-6, -1).length);
    const different = Object.values(picture.digests || {}).reduce((most, told) => Math.max(most, new Set(Object.values(told)).size), 0);
    const figure = (id, text, alarm) => { seen(id).querySelector("b").textContent = text; seen(id).className = alarm || ""; };
    figure("f-up", `${up} of ${boards.length}`, up < boards.length ? "warn" : "");
    figure("f-height", Math.max(0, ...boards.map((board) => board.height || 0)));
    figure("f-rate", rate.toFixed(1));
    figure("f-digests", different || "–", different > 1 ? "warn" : "");
    figure("f-faults", inForce().length, inForce().length ? "warn" : "");
    figure("f-events", totals.received);
    figure("f-missing", totals.missing, totals.lost ? "alarm" : totals.missing ? "warn" : "");
    seen("operations").textContent = `${totals.operations} operations sent, ${totals.ok} done, ${totals.fail} refused, ${totals.info} without an answer.`;
  },
  boards() {
    const proposer = picture.votes.flatMap((ballot) => ballot.rows.slice(0, 1)).map((row) => row.proposer).find(Boolean);
    fill("boards", names().map((name) => {
      const board = picture.boards[name], row = document.createElement("tr");
      row.className = board.state === "off" ? "off" : "";
      row.dataset.board = name;
      row.dataset.state = board.state;
      row.dataset.events = board.events;
      cell(row, name, "tight");
      const mark = document.createElement("i");
      mark.className = board.state === "not heard" ? "unheard" : board.state;
      cell(row, mark, "state").append(board.state === "off" ? "no power" : board.state);
      cell(row, board.boot, "number");
      cell(row, board.role + (name === proposer ? ", proposed last" : ""), "tight");
      cell(row, board.height, "number");
      cell(row, Object.entries(board.digests).map(([protocol, digest]) => `${protocol} ${digest.slice(0, 6)}`).join(", ") || null, "mono tight");
      cell(row, board.events, "number");
      cell(row, board.last ? `${board.last}, ${seconds(board.last_ns)}` : null, "tight");
      cell(row, board.note || "", "rest");
      return row;
    }), "No board has reported yet.");
  },
  links() {
    const table = seen("matrix"), pairs = new Map();
    for (const link of picture.links) pairs.set(link.from + ">" + link.to, [...(pairs.get(link.from + ">" + link.to) || []), link]);
    const ends = [...names(), "host"];
    const others = inForce().filter((fault) => ["link", "message", "broker"].includes(fault.group) && !picture.links.some((link) => link.fault === fault.id));
    seen("no-links").hidden = pairs.size > 0 || others.length > 0;
    const text = [...new Map(picture.links.map((link) => [link.fault, link])).keys()].map((id) => {
      const of = picture.links.filter((link) => link.fault === id), fault = picture.faults[id];
      return `${id} ${fault.kind} (${of[0].action}${of[0].amount === null ? "" : " " + of[0].amount}): ${of.length} directed pairs`;
    });
    for (const fault of others) text.push(`${fault.id} ${fault.kind}${fault.boards.length ? " of " + fault.boards.join(", ") : ""}`);
    seen("links-said").textContent = text.join("; ");
    table.hidden = ends.length > 21 || !pairs.size;
    if (table.hidden) { table.replaceChildren(); return; }
    const head = document.createElement("tr");
    for (const name of ["to", ...ends]) { const th = document.createElement("th"); th.scope = "col"; th.textContent = name; head.append(th); }
    const rows = ends.map((from) => {
      const row = document.createElement("tr"), th = document.createElement("th");
      th.scope = "row"; th.textContent = from; row.append(th);
      for (const to of ends) {
        const found = pairs.get(from + ">" + to) || [], cut = found.some((link) => link.action === "drop" && !link.only);
        cell(row, from === to ? "" : cut ? "×" : found.length ? "~" : "", from === to ? "self" : cut ? "cut" : found.length ? "bent" : "", found.map((link) => `${from} to ${to}: ${link.action} by ${link.fault}`).join("; "));
      }
      return row;
    });
    table.replaceChildren(head, ...rows);
  },
  // One table per protocol that has votes. The host defines the columns (protocols/votes.py).
  votes() {
    seen("no-votes").hidden = picture.votes.length > 0 || !picture.run.protocols;
    seen("votes").replaceChildren(...picture.votes.map(ballotTable));
    fit();
  },
  faults() {
    const every = Object.values(picture.faults).sort((a, b) => natural(a.id, b.id)), latest = every.filter(hasBegun).slice(-5);
    const next = every.filter((fault) => !hasBegun(fault)).slice(0, 3), active = inForce();
    const faults = every.filter((fault) => every.length <= MOST_FAULTS || [latest, next, active].some((some) => some.includes(fault)));
    seen("some-faults").hidden = faults.length === every.length;
    seen("some-faults").textContent = `Showing the latest and next of ${every.filter((fault) => !fault.is_further).length} faults; the report lists them all.`;
    seen("further-round").hidden = !every.some((fault) => fault.is_further);
    fill("faults", faults.map((fault) => {
      const row = document.createElement("tr");
      row.dataset.fault = fault.id;
      cell(row, fault.id);
      cell(row, fault.kind + markFurther(fault) + (fault.support ? ", " + fault.support : ""), "tight");
      cell(row, fault.targets || fault.select || "–");
      cell(row, fault.stage, "stage " + fault.stage.replace(" ", "-"));
      cell(row, fault.planned_ns === undefined ? nameMoment(fault.planned_s, 3) : seconds(fault.planned_ns), "number tight");
      for (const stage of ["applied", "proven", "healed"]) cell(row, seconds(fault.times[stage]), "number tight");
      cell(row, fault.figures || "");
      return row;
    }), "No fault is planned.");
  },
  room() {
    if (picture.firmware) return;
    const boards = names().map((name) => picture.boards[name]), active = inForce();
    const lags = findLags(boards, picture.digests || {}, () => { dirty.add("room"); schedule(); });
    drawRoom(seen("room"), boards, picture.links, lags, picture.run.neighbours);
    seen("in-force").textContent = active.map((fault) => nameFault(fault) + (fault.targets ? `: ${fault.targets}` : "")).join("; ") || "No fault is active.";
    seen("in-force").className = active.length ? "active" : "";
  },
  news() {
    const latest = picture.news.slice().sort((a, b) => b.at_ns - a.at_ns).slice(0, MOST_NEWS);
    seen("news").replaceChildren(...(latest.length ? latest : [{ at_ns: null, what: "none" }]).map((line) => {
      const item = document.createElement("li"), time = document.createElement("time");
      time.textContent = line.at_ns === null || !begun() ? "" : nameMoment(since(line.at_ns), 1);
      item.className = ["violation", "fault unproven"].includes(line.what) ? "alarm" : "";
      item.append(time, tellNews(line));
      return item;
    }));
  },
  curves() {
    if (picture.firmware) return;
    const points = [...picture.curves.values()].sort((a, b) => a.second - b.second);
    while (points.length > 1800) picture.curves.delete(points.shift().second);
    const now = points.length ? points.at(-1).second + 1 : 0;
    const shades = Object.values(picture.faults).filter((fault) => fault.times.applied !== undefined).map((fault) => ({
      from: since(fault.times.applied), to: fault.times.healed === undefined ? now : since(fault.times.healed), style: (fault.dark ? "power" : "link") + (fault.is_further ? " further" : ""), name: nameFault(fault),
    }));
    const going = picture.run.state === "running";
    if (going) points.splice(0, points.length - NEWEST_S);
    const passed = going && points.length > 1 ? points.slice(0, -1) : points; // a partial second would look like a drop
    seen("window").textContent = going ? `Showing the last ${NEWEST_S / 60} minutes until the run is over.` : "";
    drawPlot(seen("p-decisions"), passed, [{ key: "decisions", style: "first" }], { whole: true, shades, nameMoment });
    drawPlot(seen("p-latency"), points, [{ key: "decision_ms", style: "first" }, { key: "operation_ms", style: "second" }], { least: 10, shades, nameMoment });
    drawPlot(seen("p-digests"), points, [{ key: "digests", style: "third" }], { whole: true, least: 2, shades, nameMoment });
  },
  lines() {
    fill("lines", picture.lines.slice().reverse().map((line) => {
      const row = document.createElement("tr");
      row.className = ["gap", "crash", "violation"].includes(line.what) ? "alarm" : "";
      cell(row, seconds(line.at_ns), "number tight");
      cell(row, line.who, "tight");
      cell(row, line.what, "tight");
      cell(row, line.text, "rest");
      return row;
    }), "Nothing has happened yet.");
  },
};

// The connection to the server.
function connect() {
  source = new EventSource(`${main.dataset.address}/events`);
  source.addEventListener("open", () => say("connected", true));
  source.addEventListener("error", () => { if (!over) say("connection lost; reconnecting", false); });
  source.addEventListener("snapshot", (event) => take(JSON.parse(event.data), true));
  source.addEventListener("update", (event) => { if (picture) take(JSON.parse(event.data), false); });
  source.addEventListener("idle", () => say("no run is going on; this is the newest", true));
  source.addEventListener("snapshot", () => say("connected", true));
  source.addEventListener("removed", () => location.reload());
  source.addEventListener("complete", (event) => {
    over = true;
    source.close();
    say("the run is over", true);
    waitForChange(JSON.parse(event.data).version);
  });
  source.addEventListener("goodbye", () => {
    over = true;
    source.close();
    say("the server has stopped; this is the last state it sent", true);
    for (const link of document.querySelectorAll("#report, #outages a")) link.removeAttribute("href");
  });
}
// A run that is over may still be judged again, resumed or removed.
const ENDED_LOOK_MS = 2000;
function waitForChange(version) {
  const timer = setInterval(async () => {
    const response = await fetch(`${main.dataset.address}/version`).catch(() => null);
    if (response === null || await response.text() === version) return;
    clearInterval(timer);
    over = !response.ok;
    if (response.ok) connect();
    else say("this run has been removed", false);
  }, ENDED_LOOK_MS);
}
// A browser has six connections per server for all its tabs, so a hidden tab closes its own and only polls
// occasionally. With `run --live` the server stays only while it has a viewer, so there a tab keeps its connection.
const HIDDEN_LOOK_MS = 30000;
let nextLook = 0;
function share() {
  clearTimeout(nextLook);
  if (over || main.dataset.single) return;
  if (!document.hidden) { if (source.readyState === EventSource.CLOSED) connect(); return; }
  source.close();
  nextLook = setTimeout(() => { connect(); source.addEventListener("snapshot", () => { if (document.hidden) share(); }); }, HIDDEN_LOOK_MS);
}
document.addEventListener("visibilitychange", share);
function say(text, well) {
  seen("connection").textContent = text;
  seen("connection").className = well ? "" : "lost-connection";
}
function pause() {
  paused = !paused;
  seen("pause").setAttribute("aria-pressed", paused);
  seen("pause").textContent = paused ? "Resume (p)" : "Pause (p)";
  if (!paused) schedule();
}
seen("pause").addEventListener("click", pause);
addEventListener("keydown", (event) => {
  if (event.key === "p" && !event.ctrlKey && !event.metaKey && !event.altKey && !["INPUT", "SELECT"].includes(event.target.tagName)) pause();
});
for (const details of document.querySelectorAll("details")) details.addEventListener("toggle", () => { dirty.add("curves"); schedule(); });
new ResizeObserver(() => { if (picture) { dirty.add("curves").add("room"); schedule(); } }).observe(main);
document.addEventListener("layoutchange", () => { if (picture) { curvesDrawn = -Infinity; dirty.add("curves").add("room"); draw(); } });
connect();
if (document.hidden) source.addEventListener("snapshot", share, { once: true });
