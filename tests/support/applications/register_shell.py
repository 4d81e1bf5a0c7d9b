# Follows shop/register.py, and makes a protocol of it.
from . import schema

SAY, PUT, GET, KEY = 230, 230, 231, 0x30000 + 230
MESSAGES = ((SAY, "shop_say", "text:b"),)
OPERATIONS = (
    (PUT, "shop_put", {"means": "put", "needs": "majority", "again": False}),
    (GET, "shop_get", {"means": "get", "needs": "majority"}),
)
OPTIONS = "flawed:0:0:1 stall_ms:0:0:60000"


class Shop:
    kinds = (SAY,)
    operations = (PUT, GET)

    def __init__(self, node, stored):
        self.node = node
        settings = {"name": node.config.name, "boards": len(node.config.roster)}
        settings.update(node.config.options_of("shop", OPTIONS))
        self.register = Register(self, settings, eval(stored.get(KEY) or "{}"), node.boot > 1)  # noqa: F821

    def now_ms(self):
        return self.node.now_ms

    def send(self, board, message):
        address = schema.ALL if board == "all" else self.node.config.boards[board]
        self.node.send(address, SAY, (repr(message).encode(),))

    def answer(self, request, status, value):
        client, number = request.split("-")
        self.node.reply(int(client), int(number), schema.OK if status == "ok" else schema.BUSY, value, 0)

    def store(self, values):
        self.node.persist(KEY, repr(values).encode())

    def note(self, text):
        pass

    def on_command(self, client, request, operation, key, value, expected):
        self.register.ask(f"{client}-{request}", "put" if operation == PUT else "get", key, value)

    def on_message(self, source, kind, fields):
        self.register.receive(self.node.config.names[source], eval(fields[0]))

    def on_tick(self):
        self.register.tick()

    def digest(self):
        return bytes(8)


PROTOCOL = Shop
