"""A custom relay board: `relays NUMBER on|off` switches a relay, and `relays NUMBER` prints its state."""

OPTIONS = ("command",)  # extra keys in [power.NAME], besides driver, gateway and device
PROVES = "the state that the relay reports"
OUTLETS = range(1, 9)  # optional: a rig file with another number is refused
STATES = {"on": True, "off": False}  # any other answer is an error


class Relays:
    def __init__(self, device, options):
        self.device = device
        self.command = options.get("command", "relays")

    def switch(self, numbers, on):  # commands for the gateway, each a list of words
        return [[self.command, str(number), "on" if on else "off"] for number in numbers]

    def query(self, numbers):  # commands that read the outlets back; none if the switch cannot
        return [[self.command, str(number)] for number in numbers]

    def read(self, texts, numbers):  # parses their output into {number: whether it is on}
        return {number: STATES[text.strip()] for number, text in zip(numbers, texts, strict=True)}


DRIVER = Relays
