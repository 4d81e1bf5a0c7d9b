"""Uses what ordinary programs use, and prints what it saw. The lines are the same on simulated and virtual boards."""

import asyncio
import errno
import gc
import socket
import time

import machine
import micropython
import network

print("alive")
if machine.reset_cause() == machine.PWRON_RESET:
    gc.collect()
    print("free", gc.mem_free())
    machine.RTC().memory(b"kept")
    machine.deepsleep(300)
if machine.reset_cause() == machine.DEEPSLEEP_RESET:
    print("saw after deep sleep:", machine.RTC().memory())
    machine.WDT(timeout=200)
    while True:
        pass
print("saw the watchdog:", machine.reset_cause() == machine.WDT_RESET)

calls = []
timer = machine.Timer(0, period=20, callback=lambda _timer: micropython.schedule(calls.append, 1))
while len(calls) < 3:
    pass
timer.deinit()
started_us = time.ticks_us()
while time.ticks_diff(time.ticks_us(), started_us) < 30000:
    pass
print("saw loops end")


async def sleep_and_return(duration_ms, value):
    try:
        await asyncio.sleep_ms(duration_ms)
    except asyncio.CancelledError:
        print("saw a cancellation:", value)
        raise
    return 1 // value


async def spin():
    while True:
        await asyncio.sleep(0)


async def echo(reader, writer):
    writer.write((await reader.readline()).upper() + bytes(6000))
    await writer.drain()
    await writer.wait_closed()


async def use_asyncio():
    spinner = asyncio.create_task(spin())
    print("saw results:", await asyncio.gather(sleep_and_return(30, 1), sleep_and_return(1, 0), return_exceptions=True))
    spinner.cancel()
    try:
        await asyncio.wait_for_ms(sleep_and_return(60000, 2), 20)
    except asyncio.TimeoutError:  # noqa: UP041 - MicroPython has no built-in one
        print("saw a timeout:", spinner.done())
    flag = asyncio.ThreadSafeFlag()
    machine.Timer(1, mode=machine.Timer.ONE_SHOT, period=20, callback=lambda _timer: flag.set())
    await flag.wait()
    await asyncio.start_server(echo, "0.0.0.0", 7000)
    reader, writer = await asyncio.open_connection(address, 7000)
    writer.write(b"hello\n")
    await writer.drain()
    print("saw an echo:", await reader.readline(), len(await reader.read(-1)))
    await writer.wait_closed()


station = network.WLAN(network.STA_IF)
station.active(True)
station.connect("home", "secret")
while not station.isconnected():
    pass
address = station.ifconfig()[0]
asyncio.run(use_asyncio())

for _ in range(30):
    socket.socket()  # the garbage collector has to close these
for port in (7001, 7000):
    link = socket.socket()
    link.settimeout(1)
    try:
        link.connect((address, port))
        link.recv(1)
    except OSError as error:
        print("saw an error:", errno.errorcode[error.errno])
while True:
    print("alive")
    time.sleep(1)
