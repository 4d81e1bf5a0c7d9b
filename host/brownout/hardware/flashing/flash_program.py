"""The program that the flasher runs at a board's raw prompt to list, receive and verify files.

The protocol is line-based and sends data as base64, so the stream contains no console control characters. Every block
is acknowledged, because boards without flow control lose input while they write. Must run on MicroPython 1.24 or later,
in little memory. A serial line can lose, repeat and add bytes, so the program, its report and each command have a
check.

LittleFS commits a file atomically when it is closed. Linux does neither, so there each file is written as a draft,
synced and renamed, and its folders are synced, before the answer. A truncated module can hang the interpreter beyond
the reach of Ctrl-C. Files that are only listed are synced too, since an interrupted flash may have written them.

Board to host, at the start:
    a                             start marker; earlier output is not from this program. Empty lines follow while
                                  files are being hashed, to show that the board is still working
    c CHECK                       the check of the lines that follow, up to the last
    f PATH SIZE SHA256            a file. `f FOLDER/ 0 -`: an empty folder, which would hide frozen modules.
                                  `f NAME 0 -`: a file of the board's owner that an earlier flash has renamed
    j NAME                        a user's project is installed, or has been in part (project_record.py)
    h BYTES BITS [FREE BLOCK]...  total heap, word size; free bytes and largest block of each ESP32 memory region
    l [FREE BLOCK]...             the same for the regions that Bluetooth has given up, which `h` then leaves out
    i MAJOR MINOR                 the release whose memory a virtual ESP32 imitates
    z VERSION HASH                Brownout's firmware, if it is frozen into the image
    o BYTES                       room for the modules in ROMFS (romfs.py); 0 if it holds files of the board's owner
    r VERSION                     ready
Host to board: the length of the command in 4 digits, then the command, with its check as the last word:
    x, b                          exit; restart
    p LENGTH                      execute the code that follows, such as WRITE_FILES_CODE (only when it is needed)
    w SIZE BLOCK PATH             write a file, whose blocks follow
    d PATH, m PATH PATH, t PATH   delete; rename; send the file in lines of base64 before the `ok`
    g [CLUSTER BOARD]             erase the journal, and write this genesis record
    s                             report the free bytes of the file system
The board answers each block with `.`, and each command with `ok ...`, `no WHY` or a Python error. WHY is the file
system's errno, or the reason why there is no place for a journal.
"""

import hashlib

HEAP_LIMIT_LINE = "import brownout_rom;print(brownout_rom.heap_limit)"  # prints 0 on a virtual ESP32
# Frees the heap that the interrupted firmware used, and makes terminal reads block again (that setting outlives the
# process). Only for boards that are processes; chips are reset instead, which a virtual ESP32 imitates for its system's
# memory. The second part is wrapped in exec() so that it is compiled only after the memory is freed.
FREE_HEAP_CODE = r"""
import gc, sys
for _name in list(sys.modules):
    if _name.startswith("brownout_node"):
        del sys.modules[_name]
_name = sys.modules.get("asyncio")
if _name:
    _name.get_event_loop().set_exception_handler(None)
    _name.core.cur_task = None
    gc.collect()
    _name.new_event_loop()
gc.collect()
exec('''
try:
    import termios
    _name = termios.tcgetattr(0)
    _name[6][6 if sys.platform == "linux" else 16] = 1
    termios.tcsetattr(0, termios.TCSANOW, _name)
except (ImportError, OSError):
    pass
_name = sys.modules.get("esp32")
if hasattr(_name, "soft_reset"):
    _name.soft_reset()
''')
"""

# A chip's watchdog survives a soft reset, but the program that fed it does not. On an RP2, this disables the watchdog
# through a register bit; on an ESP32, it sets the timeout to six days.
DISABLE_WATCHDOG_CODE = r"""
import machine, sys
if sys.platform == "rp2":
    machine.mem32[0x400DB000 if "RP2350" in sys.implementation._machine else 0x4005B000] = 1 << 30
else:
    machine.WDT(timeout=1 << 29)
"""

RESET_CODE = "import machine;machine.reset()"

# Switches an ESP32's radio on before its heap is measured: Wi-Fi takes memory that the firmware will not have.
ENABLE_RADIO_CODE = r"""
try:
    import esp32, network
    network.WLAN(network.WLAN.IF_STA).active(True)
except ImportError:
    pass
"""

# Adds Bluetooth's memory to the system's, as the firmware will. It follows ENABLE_RADIO_CODE, as it does there.
RELEASE_BLUETOOTH_CODE = r"""
try:
    import esp32
    esp32.bt_controller_mem_release()
except (ImportError, AttributeError, OSError):  # another chip; before MicroPython 1.30; it is free already
    pass
"""

LIST_FILES_CODE = r"""
import gc, os, sys
from binascii import hexlify
from hashlib import sha256
_in = sys.stdin.buffer
_say = sys.stdout.write
_buffer = bytearray(1024)
_view = memoryview(_buffer)
try:  # only an operating system opens folders
    open(".", "rb").close()
    _posix = True
except OSError:
    _posix = False
def _check(data):
    return hexlify(sha256(data).digest()[:3]).decode()
def _sync(path):
    if _posix and path[:1] != "/":  # not ROMFS
        with open(path or ".", "rb") as file:
            file.flush()  # fsync
def _hash(path):
    digest = sha256()
    size = 0
    with open(path, "rb") as file:
        while True:
            count = file.readinto(_buffer)
            if not count:
                return "%d %s" % (size, hexlify(digest.digest()).decode())
            size += count
            digest.update(_view[:count])
def _walk(folder, lines):
    for entry in os.ilistdir(folder or "."):
        path = folder + entry[0]
        if path in ("brownout_before", "brownout_project.json"):
            lines.append("j " + path)
        elif entry[1] == 0x4000:
            if folder or path in ("brownout_node", "brownout_node_own"):
                count = len(lines)
                if len(_walk(path + "/", lines)) == count:
                    lines.append("f %s/ 0 -" % path)
        elif folder or path in (
            "boot.py", "main.py", "boot.mpy", "main.mpy", "config.json", "broker_ca.der",
            "brownout_node.new", "brownout_node.failed", "brownout_node.der",
        ):
            lines.append("f %s %s" % (path, _hash(path)))
            _sync(path)
            _say("\n")
        elif path.split(".before")[0] in ("boot.py", "main.py", "boot.mpy", "main.mpy", "config.json"):
            lines.append("f %s 0 -" % path)
    _sync(folder)
    return lines
def _about():
    lines = ["h %d %d" % (gc.mem_alloc() + gc.mem_free(), 64 if sys.maxsize >> 31 else 32)]
    try:
        import esp32
        lines.append("l 0 0")
        for heap in esp32.idf_heap_info(esp32.HEAP_DATA):
            # Bluetooth's regions are small and new. The radio has filled the other small ones.
            is_late = hasattr(esp32, "bt_controller_mem_release") and heap[0] < min(40000, 2 * heap[1])
            lines[is_late] += " %d %d" % heap[1:3]
        if hasattr(esp32, "imitated_release"):
            lines.append("i %d %d" % esp32.imitated_release)
    except ImportError:
        pass
    try:
        import brownout_frozen
        lines.append("z %s %s" % (brownout_frozen.VERSION, hexlify(brownout_frozen.HASH).decode()))
    except ImportError:
        pass
    try:
        device = __import__("vfs").rom_ioctl(2, 0)
        lines.append("o %d" % (device.ioctl(4, 0) * device.ioctl(5, 0)))
        if os.listdir("/rom") in ([], ["brownout_node"]):
            _walk("/rom/", lines)
        else:
            lines.append("o 0")
    except (AttributeError, OSError):  # the image has no ROMFS; it is blank
        pass
    return lines + ["v " + " ".join(map(str, sys.implementation.version)).strip(), "r " + sys.version + "\n"]
def _order_x():
    _say("ok\n")
    raise SystemExit
def _order_p(length):
    exec(_in.read(int(length)), globals())
    _say("ok\n")
def _order_b():
    _say("ok\n")
    try:
        import brownout_rom
        brownout_rom.reset("flashed")
    except ImportError:
        import machine
        if hasattr(machine, "reset"):
            machine.reset()
    raise SystemExit
"""

WRITE_FILES_CODE = r"""
from binascii import a2b_base64, b2a_base64
_failed = 0
def _do(what, *words):  # the blocks go on coming, whatever the file system says
    global _failed
    if not _failed:
        try:
            return what(*words)
        except OSError as error:
            _failed = error.args[0]
def _order_w(size, block, path):
    global _failed
    _failed = 0
    size = int(size)
    block = int(block)
    parts = path.split("/")[:-1]
    for end in range(1, len(parts) + 1):
        _do(os.mkdir, "/".join(parts[:end]))
        if _failed == 17:  # it is there
            _failed = 0
    draft = "brownout_node.new" if _posix else path
    file = _do(open, draft, "wb")
    while size:
        count = min(size, block)
        data = a2b_base64(_in.read((count + 2) // 3 * 4))
        if file:
            _do(file.write, data)
        size -= count
        _say(".")
    if file:
        if _posix:
            _do(file.flush)
        try:
            file.close()
        except OSError as error:
            _failed = _failed or error.args[0]
    if draft != path:
        _do(os.rename, draft, path)
    for end in range(len(parts) + 1):
        _do(_sync, "/".join(parts[:end]))
    _say("no %d\n" % _failed if _failed else "ok %s\n" % _hash(path))
def _order_d(path):
    if path[-1] != "/":
        try:
            os.remove(path)
        except OSError as error:
            if error.args[0] != 2:  # it is not there
                raise
    try:
        while "/" in path:
            path = path.rsplit("/", 1)[0]
            os.rmdir(path)
    except OSError:
        pass
    for folder in (path, ""):  # the innermost folder that remains
        try:
            _sync(folder)
        except OSError:
            pass
    _say("ok\n")
def _order_m(old, new):
    os.rename(old, new)
    _sync("")
    _say("ok\n")
def _order_s():
    _say("ok %d\n" % (lambda there: there[0] * there[3])(os.statvfs(os.getcwd())))
def _order_t(path):
    with open(path, "rb") as file:
        while True:
            count = file.readinto(_buffer)
            if not count:
                break
            _say(b2a_base64(_view[:count]).decode())
    _say("ok\n")
def _order_g(*numbers):
    gc.collect()
    from brownout_node import ports
    from brownout_node.storage.journal import format_genesis
    port = ports.load()
    try:
        region = port.flash_region()
        if numbers:
            format_genesis(region, *map(int, numbers))
        else:
            for block in range(region.ioctl(4, 0)):
                region.ioctl(6, block)
        _sync("")
        _say("ok\n")
    except OSError as error:
        _say("no %s\n" % str(error).replace("\n", " "))
    finally:
        port.release()
"""

# After a power cut in a move between folders, LittleFS hides the next file of the old folder, until any call that may
# write completes the move. Removing a file that is not there is such a call.
COMMAND_LOOP_CODE = r"""
if not _posix:  # the owner's program may have changed the folder
    os.chdir("/")
try:
    os.remove("brownout_node.none")
except OSError:
    pass
_say("\na\n")
_words = "\n".join(_walk("", []) + _about())
_say("c %s\n" % _check(_words.encode()))
_say(_words)
try:
    while True:
        _words = _in.read(int(_in.read(4)))
        if _words[-6:] != _check(_words[:-7]).encode():
            raise ValueError("a command arrived damaged")
        _words = _words[:-7].decode().split(" ")
        globals()["_order_" + _words[0]](*_words[1:])
except SystemExit:
    pass
"""

# Adds the command `u`, which answers `ok FREE TOTAL SIZE NAME` in KiB. NAME is the owner's largest top-level entry.
DISK_USAGE_CODE = r"""
def _size(path):
    about = os.stat(path)
    if about[0] & 0x4000:
        return sum([_size(path + "/" + entry[0]) for entry in os.ilistdir(path)])
    return about[6]
def _order_u():
    there = os.statvfs(os.getcwd())
    names = [name for name in os.listdir() if not name.startswith("brownout_node")]
    size, name = max([(_size(name), name) for name in names] or [(0, "")])
    _say("ok %d %d %d %s\n" % (there[0] * there[3] >> 10, there[1] * there[2] >> 10, size >> 10, name))
"""

# Removes a journal that is stored in files, as on boards whose file system covers all the flash (storage/files.py).
# Earlier releases kept it in `journal`. Such a folder may be the user's, unless it has each of the 32 files.
REMOVE_JOURNAL_CODE = r"""
try:
    for _name in os.listdir("brownout_journal"):
        os.remove("brownout_journal/" + _name)
    os.rmdir("brownout_journal")
except OSError:
    pass
try:
    if all([os.stat("journal/%02d" % _name)[6] == 4096 for _name in range(32)]):
        for _name in range(32):
            os.remove("journal/%02d" % _name)
        os.rmdir("journal")
except OSError:
    pass
"""


def compute_check(text: str) -> str:
    """The same as `_check` on the board."""
    return hashlib.sha256(text.encode()).hexdigest()[:6]


def encode_command(text: str) -> bytes:
    command = f"{text} {compute_check(text)}".encode()
    return b"%04d%s" % (len(command), command)


def guard_code(code: str) -> str:
    """Returns code that runs `code` only if that has arrived whole. Much damage would leave it valid Python."""
    return (
        f"import binascii, hashlib\n_code = {code!r}\n"
        f"if binascii.hexlify(hashlib.sha256(_code.encode()).digest()[:3]) != b'{compute_check(code)}':\n"
        "    raise ValueError('the program arrived damaged')\n"
        "exec(_code)\n"
    )
