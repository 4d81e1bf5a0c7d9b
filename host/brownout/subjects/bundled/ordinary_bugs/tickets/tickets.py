"""tickets: boards sell from a common stock without asking each other, and never sell more than there is (escrow).

Each board owns a share of the stock, and sells only from that. One that runs low asks the others, which give it some
of theirs. A gift leaves the giver's stock at once, and is sent until the receiver has thanked for it. Gifts between
two boards are numbered, and only one is under way at a time. A client may repeat a request at the same board.
"""

from . import codec, schema

ASK, GIFT, THANKS = 220, 221, 222
SOLD = 220
BUY, RESTOCK = 220, 221
MESSAGES = (
    (ASK, "tickets_ask", "stock:u"),
    (GIFT, "tickets_gift", "number:u amount:u"),
    (THANKS, "tickets_thanks", "number:u"),
)
EVENTS = ((SOLD, "tickets_sold", "client:u request:u serial:u"),)
OPERATIONS = (
    (BUY, "tickets_buy", {"weight": 5, "value": None, "again": True, "stays": True}),
    (RESTOCK, "tickets_restock", {"weight": 1, "value": None, "again": True, "stays": True}),
)
OPTIONS = "period_ms:200:10:60000 share:8:0:100000 bundle:5:1:100000"
_LINKS = 0x33000  # one record for each other board
_LINK = "uuuuu"
_ACCOUNTS = 0x34000  # one record for each client, from here on
_ACCOUNT = "uuuu"
_LOW = 2  # a board with fewer tickets asks for more


class Link:
    """The gifts between this board and one other."""

    def __init__(self, sent_number=0, unconfirmed=0, given=0, taken_number=0, taken=0):
        self.sent_number = sent_number
        self.unconfirmed = unconfirmed  # the size of the gift that is under way, or 0
        self.given = given
        self.taken_number = taken_number
        self.taken = taken


class Account:
    """What one client has done at this board."""

    def __init__(self, slot, last_request=-1, bought=0, supplied=0):
        self.slot = slot
        self.last_request = last_request
        self.bought = bought
        self.supplied = supplied


class Tickets:
    kinds = (ASK, GIFT, THANKS)
    operations = (BUY, RESTOCK)

    def __init__(self, node, stored):
        self.node = node
        self.options = node.config.options_of("tickets", OPTIONS)
        self.links = {}
        for board in node.neighbours():
            packed = stored.get(_LINKS + board)
            self.links[board] = Link() if packed is None else Link(*codec.unpack(_LINK, packed))
        self.accounts = {}
        while stored.get(_ACCOUNTS + len(self.accounts)) is not None:
            slot = len(self.accounts)
            client, request, bought, supplied = codec.unpack(_ACCOUNT, stored.get(_ACCOUNTS + slot))
            self.accounts[client] = Account(slot, request, bought, supplied)
        node.set_timer("resend", self.options["period_ms"], self._resend)

    def sold(self):
        return sum([account.bought for account in self.accounts.values()])

    def supplied(self):
        return self.options["share"] + sum([account.supplied for account in self.accounts.values()])

    def stock(self):
        return self.supplied() - self.sold() + sum([link.taken - link.given for link in self.links.values()])

    def on_command(self, client, request, operation, key, value, expected):
        account = self.accounts.get(client) or Account(len(self.accounts))
        if request <= account.last_request:
            status = schema.OK if request == account.last_request else schema.EXPIRED
        elif operation == RESTOCK:
            account.supplied += self.options["bundle"]
            self._store_account(client, request, account)
            status = schema.OK
        elif self.stock() > 0:
            account.bought += 1
            self._store_account(client, request, account)
            self.node.emit(SOLD, (client, request, self.sold()))
            status = schema.OK
        else:
            status = schema.REFUSED
        self.node.reply(client, request, status, None, 0)
        if self.stock() < _LOW:
            self.node.send(schema.ALL, ASK, (max(self.stock(), 0),))

    def on_message(self, source, kind, fields):
        link = self.links[source]
        if kind == ASK:
            self._on_ask(source, link, fields[0])
        elif kind == GIFT:
            self._on_gift(source, link, fields[0], fields[1])
        elif link.unconfirmed and fields[0] == link.sent_number:
            link.unconfirmed = 0
            self._store_link(source)

    def _on_ask(self, source, link, their_stock):
        amount = (self.stock() - their_stock) // 2
        if amount <= 0 or link.unconfirmed:
            return
        link.sent_number += 1
        link.unconfirmed = amount
        link.given += amount
        self._store_link(source)
        self.node.send(source, GIFT, (link.sent_number, amount))

    def _on_gift(self, source, link, number, amount):
        if number > link.taken_number:
            link.taken_number = number
            link.taken += amount
            self._store_link(source)
        self.node.send(source, THANKS, (number,))

    def _resend(self):
        for board in sorted(self.links):
            link = self.links[board]
            if link.unconfirmed:
                self.node.send(board, GIFT, (link.sent_number, link.unconfirmed))
        self.node.set_timer("resend", self.options["period_ms"], self._resend)

    def _store_link(self, board):
        link = self.links[board]
        record = (link.sent_number, link.unconfirmed, link.given, link.taken_number, link.taken)
        self.node.persist(_LINKS + board, codec.pack(_LINK, record))

    def _store_account(self, client, request, account):
        account.last_request = request
        self.accounts[client] = account
        record = (client, request, account.bought, account.supplied)
        self.node.persist(_ACCOUNTS + account.slot, codec.pack(_ACCOUNT, record))

    def observe(self):
        return {
            "boards": len(self.node.config.roster),
            "stock": self.stock(),
            "sold": self.sold(),
            "supplied": self.supplied(),
            "under_way": sum([link.unconfirmed for link in self.links.values()]),
        }


PROTOCOL = Tickets
