"""`machine` of an ESP32 or a Pico W. Inputs are steady, unless the campaign drives them."""

import binascii

import brownout_rom
from stock import Inert, chip, clock, keep, read_bus, rest, settings, use
from stock.buses import I2C, SPI, UART  # noqa: F401
from stock.timers import WDT, Timer, disable_irq, enable_irq  # noqa: F401

PWRON_RESET, HARD_RESET, WDT_RESET, DEEPSLEEP_RESET, SOFT_RESET = 1, 2, 3, 4, 5
SLEEP, DEEPSLEEP = 2, 4
PIN_WAKE, EXT0_WAKE, EXT1_WAKE, TIMER_WAKE, TOUCHPAD_WAKE, ULP_WAKE = 2, 2, 3, 4, 5, 6
SoftI2C, SoftSPI = I2C, SPI
_RTC_MEMORY_BYTES = 2048
_levels = {}  # pin -> what it was set to
_driven = {}  # pin -> the level that the campaign gives it, from 0 to 1
outputs = {}  # an expression for what an output shows -> a function that evaluates it
inputs = {}  # pin of an input -> whether it is high while nobody touches it
duties = {}  # pin of a PWM -> its last duty cycle
_interrupts = {}  # pin -> (its Pin, handler, trigger)


def drive_pin(number, level):
    """For stock/watch.py. A level of None lets the pin go."""
    was_high = read_level(number)
    _driven[number] = level
    if number in _interrupts and read_level(number) != was_high:
        pin, handler, trigger = _interrupts[number]
        if handler and trigger & (Pin.IRQ_FALLING if was_high else Pin.IRQ_RISING):
            handler(pin)


def has_pin_handlers():
    return any(handler for _pin, handler, _trigger in _interrupts.values())


def wake_on_pins(pins, level, reason):
    """Has the supervisor end the next deep sleep when one of these pins gets that level."""
    for pin in pins:
        if pin is not None:
            brownout_rom.power.write("wakes %d %d %d\n" % (pin._id if isinstance(pin, Pin) else pin, level, reason))


def read_level(number):
    return _levels.get(number, 1) if _driven.get(number) is None else int(_driven[number] >= 0.5)


def reset():
    brownout_rom.reset("reset")


bootloader = reset


def soft_reset():
    brownout_rom.reset("soft")


def reset_cause():
    return settings["reset_cause"]


def wake_reason():
    return settings.get("wake_reason", TIMER_WAKE) if reset_cause() == DEEPSLEEP_RESET else 0


def deepsleep(time_ms=0):
    """Without a time, only a pin wakes the board, or an ESP8266's alarm."""
    brownout_rom.request_and_halt("sleep %d\n" % (time_ms or RTC.alarm_ms))


def lightsleep(time_ms=0):
    clock.sleep_ms(time_ms)


sleep = lightsleep


def unique_id():
    return binascii.unhexlify(settings["unique_id"])


def freq(hz=None):
    return chip["frequency_hz"]


def idle():
    clock.sleep_ms(1)


def time_pulse_us(pin, level, timeout_us=1000000):
    use("time_pulse_us")
    return 1000


def bitstream(pin, encoding, timing, data):
    use("bitstream")


def dht_readinto(pin, buffer):
    """For a project's own copy of the driver: 51.2 % and 25.6 degrees from a DHT22."""
    use("DHT")
    buffer[:] = b"\x02\x00\x01\x00\x03"


class _NamedPins:
    def __getattr__(self, name):
        number = name.lstrip("GPIO")
        return Pin(int(number) if number.isdigit() else name)


class Pin:
    """An input reads as its pull resistor has it. Without one it is high, like a button that nobody presses."""

    IN, OUT, OPEN_DRAIN, ALT, PULL_UP, PULL_DOWN, PULL_HOLD = 0, 1, 2, 3, 1, 2, 4
    IRQ_LOW_LEVEL, IRQ_HIGH_LEVEL, IRQ_FALLING, IRQ_RISING, WAKE_LOW, WAKE_HIGH = 1, 2, 4, 8, 4, 5
    DRIVE_0, DRIVE_1, DRIVE_2, DRIVE_3 = range(4)
    ALT_SPI, ALT_UART, ALT_I2C, ALT_PWM, ALT_SIO, ALT_PIO0, ALT_PIO1 = range(1, 8)
    board = cpu = _NamedPins()

    def __init__(self, id, *arguments, **options):
        use("Pin")
        self._id = id._id if isinstance(id, Pin) else id
        self.init(*arguments, **options)

    def init(self, mode=-1, pull=-1, value=None, **options):
        if settings["watched"] and mode == self.OUT:
            outputs["machine.Pin(%r).value()" % self._id] = lambda: read_level(self._id)
            inputs.pop(self._id, None)
        elif mode == self.IN or (mode == -1 and pull in (self.PULL_UP, self.PULL_DOWN)):
            inputs[self._id] = int(pull != self.PULL_DOWN)
        if value is not None:
            self.value(value)
        elif mode != self.OUT and pull in (self.PULL_UP, self.PULL_DOWN):
            self.value(pull == self.PULL_UP)
        elif mode == self.OUT:
            _levels.setdefault(self._id, 0)

    def value(self, level=None):
        if level is None:
            rest()
            return read_level(self._id)
        _levels[self._id] = int(bool(level))
        return None

    __call__ = value

    def on(self):
        self.value(1)

    def off(self):
        self.value(0)

    high, low = on, off

    def toggle(self):
        self.value(not self.value())

    def irq(self, handler=None, trigger=IRQ_FALLING | IRQ_RISING, *arguments, **options):
        inputs[self._id] = _levels.get(self._id, 1)
        read_bus("SPI")  # a radio module announces a packet by a pin, and its driver need not read before that
        _interrupts[self._id] = self, handler, trigger
        if (options.get("wake") or 0) & DEEPSLEEP:
            wake_on_pins([self], trigger == self.WAKE_HIGH, EXT0_WAKE)

    def __repr__(self):
        return "Pin(%s)" % self._id


class Signal:
    def __init__(self, pin, *arguments, invert=False, **options):
        self._pin, self._invert = Pin(pin, *arguments, **options), bool(invert)

    def value(self, level=None):
        return self._pin() ^ self._invert if level is None else self._pin(bool(level) ^ self._invert)

    __call__, on, off = value, Pin.on, Pin.off


class _AnalogueInput(Inert):
    _number = None

    def __init__(self, pin=None, *arguments, **options):
        super().__init__()
        if pin in (0, 1, 2, 3):
            pin += chip["first_analogue_pin"]
        self._number = pin._id if isinstance(pin, Pin) else pin

    def _read_level(self, full_scale, usual_value):
        rest()
        inputs[self._number] = int(2 * usual_value > full_scale)
        level = _driven.get(self._number)
        return usual_value if level is None else int(level * full_scale)


class ADC(_AnalogueInput):
    """A fifth of the range, which a Pico's temperature sensor takes for 27 degrees."""

    CORE_TEMP = 4
    ATTN_0DB, ATTN_2_5DB, ATTN_6DB, ATTN_11DB = range(4)
    WIDTH_9BIT, WIDTH_10BIT, WIDTH_11BIT, WIDTH_12BIT = range(9, 13)

    def read_u16(self):
        return self._read_level(65535, 14000)

    def read(self):
        return self.read_u16() >> 4

    def read_uv(self):
        return self._read_level(3300000, 705000)


class PWM(Inert):
    def __init__(self, pin, *values, **options):
        super().__init__()
        options.update(zip(("freq", "duty"), values))  # noqa: B905 - MicroPython's zip has no `strict`
        self._values, self._number = options, pin._id if isinstance(pin, Pin) else pin
        duties[self._number] = options.get("duty_u16", options.get("duty", 0))
        if settings["watched"]:
            outputs["machine.duties[%r]" % self._number] = lambda: duties[self._number]

    def _access(self, name, value):
        if value is None:
            return self._values.get(name, 0)
        self._values[name] = value
        if name != "freq":
            duties[self._number] = value
        return None

    def freq(self, value=None):
        return self._access("freq", value)

    def duty(self, value=None):
        return self._access("duty", value)

    def duty_u16(self, value=None):
        return self._access("duty_u16", value)

    def duty_ns(self, value=None):
        return self._access("duty_ns", value)


class RTC(Inert):
    """The supervisor keeps its time and its memory through those restarts that the chip keeps them through."""

    alarm_ms = 0

    def alarm(self, id, time_ms):
        RTC.alarm_ms = time_ms

    def datetime(self, date=None):
        if date is None:
            now = clock.gmtime()
            return now[:3] + now[6:7] + now[3:6] + (0,)
        if len(date) != 8:
            raise ValueError("requested length 8 but object has length %d" % len(date))
        clock.set_time(clock.mktime(tuple(date[:3]) + tuple(date[4:7]) + (0, 0)))
        return None

    init = datetime

    def __getattr__(self, name):
        if "RTC." + name in chip["missing_names"]:
            raise AttributeError("'RTC' object has no attribute '%s'" % name)
        return self._access_memory if name == "memory" else super().__getattr__(name)

    def _access_memory(self, data=None):
        if data is None:
            return binascii.unhexlify(settings.get("rtc_memory", ""))
        if len(data) > _RTC_MEMORY_BYTES:
            raise ValueError("buffer too long")
        keep("rtc_memory", binascii.hexlify(data).decode())
        return None


class TouchPad(_AnalogueInput):
    def read(self):
        return self._read_level(600, 600)  # a touch lowers it


class _Memory:
    """Registers that read as 0. The interpreter's own `mem32` would touch its process."""

    def __getitem__(self, address):
        use("mem32")
        return 0

    def __setitem__(self, address, value):
        use("mem32")


mem8 = mem16 = mem32 = _Memory()
for _name in chip["missing_names"]:
    globals().pop(_name, None)


def __getattr__(name):
    if name == "SDCard":  # few programs need it, and it takes memory
        from stock.card import SDCard

        return SDCard
    if name not in ("ADCBlock", "Counter", "DAC", "Encoder", "I2CTarget", "I2S", "USBDevice"):
        raise AttributeError("'module' object has no attribute '%s'" % name)
    return type(name, (Inert,), {"RX": 0, "TX": 1, "MONO": 0, "STEREO": 1})
