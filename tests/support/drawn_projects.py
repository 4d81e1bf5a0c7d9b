"""What a board's owner has on it, and versions of a project for it, drawn by a seed."""

from brownout.hardware.flashing.project_record import BoardProject

# The owner and the project draw from the same names, so that they clash and hide each other.
NAMES = (
    *("boot.py", "main.mpy", "config.json", "log.csv", "pump.py", "pump.mpy", "valve.py", "valve/__init__.py"),
    *("lib/umqtt/simple.py", "lib/umqtt/robust.mpy", "www/my page é.html", "100%.txt", "data", "data/1/2.bin"),
)


def draw_content(random, name):
    """Code is a comment, so that a board can start it."""
    size = random.choice((0, 30, 900, 5000))
    return b"#" + random.randbytes(size // 2).hex().encode() if name.endswith(".py") else random.randbytes(size)


def draw_files(random):
    names = ["main.py", *random.sample(NAMES, random.randint(0, len(NAMES)))]
    names = [name for name in names if not any(other.startswith(f"{name}/") for other in names)]
    return {name: draw_content(random, name) for name in sorted(names)}


def draw_edit(random, files):
    """Some files stay, some change, some come and some go."""
    return {name: files.get(name, data) if random.random() < 0.5 else data for name, data in draw_files(random).items()}


def as_project(files, name="pump", **fields):
    return BoardProject(name, files, modules=[path for path in files if path.endswith(".py")], **fields)
