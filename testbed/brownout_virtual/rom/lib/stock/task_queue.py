"""`asyncio.Queue`, for an interpreter before MicroPython 1.30."""

from asyncio import Event


class QueueEmpty(Exception):  # noqa: N818 - asyncio's name
    pass


class QueueFull(Exception):  # noqa: N818
    pass


class Queue:
    def __init__(self, maxsize=0):
        self.maxsize = maxsize
        self._items = []
        self._unfinished_count = 0
        self._changed = Event()

    def _wake_all(self):
        self._changed.set()
        self._changed.clear()

    def qsize(self):
        return len(self._items)

    def empty(self):
        return not self._items

    def full(self):
        return 0 < self.maxsize <= len(self._items)

    def get_nowait(self):
        if not self._items:
            raise QueueEmpty
        self._wake_all()
        return self._items.pop(0)

    def put_nowait(self, item):
        if self.full():
            raise QueueFull
        self._items.append(item)
        self._unfinished_count += 1
        self._wake_all()

    async def get(self):
        while self.empty():
            await self._changed.wait()
        return self.get_nowait()

    async def put(self, item):
        while self.full():
            await self._changed.wait()
        self.put_nowait(item)

    def task_done(self):
        if not self._unfinished_count:
            raise ValueError
        self._unfinished_count -= 1
        self._wake_all()

    async def join(self):
        while self._unfinished_count:
            await self._changed.wait()
