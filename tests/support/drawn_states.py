"""A protocol whose state a seed draws, alike on every Python."""

DRAWING_CODE = r"""
LETTERS = "a'\\\n\0#.:\u00e9\u20ac\U0001f50c9" * 30
BYTES = bytes(range(256)) * 3
CONSTANTS = (None, True, False, float("inf"), "...", 0)
CONTAINERS = (list, tuple, set, frozenset)


class Draws:
    # It makes little garbage, which would scatter the state over a board's whole heap.

    def __init__(self, seed):
        self.number = seed
        self.room = 8192 // (1, 2, 16)[(seed - 1) % 3]  # about how many more bytes the state may take

    def below(self, limit):
        self.number = self.number * 75 % 65537
        return self.number % limit

    def cut(self, whole):
        start = self.below(len(whole))
        return whole[start : start + self.below(len(whole) if self.below(4) else 8)]

    def scalar(self):
        kind = self.below(8)
        if kind < 4:
            value = self.cut(LETTERS if kind < 2 else BYTES)
            self.room -= len(value) * 3 // 2 if kind < 2 else len(value)
        elif kind == 4:
            value = (self.below(60001) - 30000) / 7
        elif kind == 5:
            value = (self.below(3) - 1) * 3 ** self.below(60)
        else:
            value = CONSTANTS[self.below(6)]
        self.room -= 8
        return value

    def value(self, depth):
        kind, count = self.below(10) if depth and self.room > 0 else 9, self.below(6)
        if kind < 2:
            return CONTAINERS[kind]([self.value(depth - 1) for _ in range(count)])
        if kind < 4:
            return CONTAINERS[kind]([(index, self.scalar()) for index in range(count)])
        if kind == 4:
            # In a dictionary comprehension, MicroPython would draw each value before its key.
            return dict([((index, self.scalar()), self.value(depth - 1)) for index in range(count)])
        return self.scalar()


def draw_state(seed):
    draws, state = Draws(seed), {}
    while draws.room > 0:
        name = "v%d" % len(state)
        state[name] = draws.value(3)
    return state
"""
PROTOCOL_CODE = """
OPERATIONS = ((200, "draw"),)


class States:
    kinds = ()
    operations = (200,)

    def __init__(self, node, stored):
        self.node, self.drawn = node, []
        state = {}
        self.observe_state = lambda: state  # a recording's checksum, which sorts keys, passes over functions

    def on_tick(self):
        pass

    def on_command(self, client, request, operation, key, value, expected):
        state = self.observe_state()
        is_new = key not in self.drawn  # the requests that end a run repeat a key
        self.drawn.append(key)
        if is_new and key == "huge":
            state["huge"] = [[b"x" * 1000] * 1000] * 1000
        elif is_new and key.isdigit():
            state.clear()
            state.update(draw_state(int(key)))
        self.node.reply(client, request, schema.OK, None, 0)

    def observe(self):
        return self.observe_state()


PROTOCOL = States
"""
_names = {}
exec(DRAWING_CODE, _names)
draw_state = _names["draw_state"]


def write_states(folder):
    (folder / "states.py").write_text(f"from . import schema\n{DRAWING_CODE}{PROTOCOL_CODE}")
    (folder / "states.toml").write_text(
        '[campaign]\nname = "states"\nduration_s = 5\nvoters = 2\nprotocols = ["states.py"]\n'
    )
    return folder / "states.toml"
