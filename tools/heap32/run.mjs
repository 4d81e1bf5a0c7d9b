// Runs one board on a 32-bit MicroPython, to measure how much heap the firmware uses.
//
//     node run.mjs FOLDER FOR_MS MODULE ..
//
// FOLDER is the board's file system, with surroundings.mpy, config.json, journal and traffic. The modules
// are loaded one by one before it starts. Prints one line of JSON: what the board `said` (nothing unless it failed);
// heap bytes in use once `loaded`, once `started` and at `most`, and the part used by `names`; the number of
// `packets` sent; and the loaded `modules`. Time is virtual. This must not depend on what the firmware does.
//
// This port's heap has no limit, and is collected only between calls from here, so it shows usage, not what fits.
import { readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { loadMicroPython } from "@micropython/micropython-webassembly-pyscript/micropython.mjs";

const HEAP_BYTES = 1024 * 1024;
const LOOK_MS = 100;

const [folder, forMs, ...modules] = process.argv.slice(2);

const said = [];
const say = (line) => said.push(line);
const board = await loadMicroPython({ heapsize: HEAP_BYTES, stdout: say, stderr: say });
const python = (code) => board.runPython(`${code}\ngc.collect()`);
const value = (code) => {
    python("");
    board.runPython(`value = ${code}`);
    return board.globals.get("value");
};

function copy(from, to) {
    board.FS.mkdirTree(to);
    for (const entry of readdirSync(from, { withFileTypes: true })) {
        const [source, target] = [join(from, entry.name), `${to}/${entry.name}`];
        if (entry.isDirectory()) copy(source, target);
        else board.FS.writeFile(target, readFileSync(source));
    }
}

function names() {
    python("micropython.qstr_info()");
    return Number(said.pop().match(/n_total_bytes=(\d+)/)[1]);
}

function run() {
    copy(folder, "/board");
    board.runPython("import gc, micropython, os, sys\nos.chdir('/board')\nsys.path.insert(0, '')");
    python("import binascii, surroundings"); // the first fills this port's table of names with single characters
    const others = value("gc.mem_alloc()");
    const otherNames = names();
    const used = () => value("gc.mem_alloc()") - others;
    for (const name of modules) python(`import ${name}`);
    const result = { loaded: used() };
    python("surroundings.start()");
    result.started = result.most = used();
    result.names = names() - otherNames;
    for (let untilMs = LOOK_MS; untilMs <= forMs && said.length === 0; untilMs += LOOK_MS) {
        board.runPython(`surroundings.work(${untilMs})`);
        result.most = Math.max(result.most, used());
    }
    result.packets = value("surroundings.socket.packets");
    result.modules = value("' '.join(sys.modules)").split(" ");
    return result;
}

let result = {};
try {
    result = run();
} catch (failure) {
    say(String(failure.message ?? failure));
}
console.log(JSON.stringify({ ...result, said: said.join("\n").slice(-2000) }));
