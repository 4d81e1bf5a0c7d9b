"""The emulated processor held to another one: random sequences of instructions, on both, from the same state.

unicorn (QEMU's processor) is the other one. What a sequence may reach is 4 KiB of RAM by r7, which nothing writes, and
the stack; branches go forward. Registers, flags and memory have to be the same at the end.
"""

from __future__ import annotations

import struct
from random import Random

import pytest
import unicorn
from inspectable_chip import RAM_ADDRESS, InspectableChip
from unicorn import arm_const

pytestmark = pytest.mark.rest

CODE_ADDRESS, DATA_ADDRESS, STACK_ADDRESS = RAM_ADDRESS + 0x10000, RAM_ADDRESS + 0x20000, RAM_ADDRESS + 0x30000
DATA_BYTES = 4096
SEQUENCE_HALFWORDS = 400
SEQUENCE_COUNT = 150
REGISTERS = [getattr(arm_const, f"UC_ARM_REG_R{number}") for number in range(15)]
BRANCH_TO_SELF = 0xE7FE
LOW_REGISTERS = range(7)  # r7 stays


def random_alu_instructions(random: Random, count: int) -> list[int]:
    """Instructions that need nothing before them."""
    return [
        0x4000 | random.randrange(16) << 6 | random.choice(LOW_REGISTERS) << 3 | random.choice(LOW_REGISTERS)
        for _ in range(count)
    ]


def random_instruction(random: Random) -> list[int]:
    """One instruction; where it needs a number in a register, with the one before that puts it there."""
    pick = random.randrange
    register_a, register_b, register_c = (random.choice(LOW_REGISTERS) for _ in range(3))
    generators = [
        lambda: [pick(3) << 11 | pick(32) << 6 | register_b << 3 | register_a],  # shifts by a number
        lambda: [0x1800 | pick(4) << 9 | register_c << 6 | register_b << 3 | register_a],
        lambda: [0x2000 | pick(4) << 11 | register_a << 8 | pick(256)],
        lambda: [0x4000 | pick(16) << 6 | register_b << 3 | register_a],
        lambda: [
            0x2000 | register_b << 8 | pick(40),
            0x4000 | random.choice((2, 3, 4, 7)) << 6 | register_b << 3 | register_a,
        ],  # near 32
        lambda: [0x4400 | random.choice((0, 1, 2)) << 8 | random.choice((8, 9, 10, 11, 12, 0, 3)) << 3 | register_a],
        lambda: [0x4680 | register_a << 3 | pick(4)],  # to r8 to r11
        lambda: [
            random.choice((0xB200, 0xB240, 0xB280, 0xB2C0, 0xBA00, 0xBA40, 0xBAC0)) | register_b << 3 | register_a
        ],
        lambda: [0x6000 | pick(8) << 11 & 0x1800 | pick(32) << 6 | 7 << 3 | register_a],  # words and bytes by r7
        lambda: [0x8000 | pick(2) << 11 | pick(32) << 6 | 7 << 3 | register_a],
        lambda: [
            0x2000 | register_b << 8 | pick(64) << 2,
            0x5000 | pick(8) << 9 | register_b << 6 | 7 << 3 | register_a,
        ],  # by r7 + b
        lambda: [0xB400 | pick(1, 128), 0xBC00 | pick(1, 128)],  # push, pop
        # Several words at r7. What a store does whose base is in its list, but not first there, is nobody's promise.
        lambda: [
            0x4638 | register_a,
            0xC000 | register_a << 8 | (pick(1, 128) & ~(1 << register_a) or 1 << (register_a + 1) % 7),
        ],
        lambda: [0x4638 | register_a, 0xC800 | register_a << 8 | pick(1, 128)],
        lambda: [0x9000 | register_a << 8 | pick(64), 0x9800 | register_b << 8 | pick(64)],
        lambda: [0xA000 | register_a << 8 | pick(256), 0xA800 | register_b << 8 | pick(256)],
        lambda: [0xB082, 0xB002],
        lambda: [0x4800 | register_a << 8 | pick(8)],
        lambda: [0xF3EF, 0x8000 | register_a << 8, 0xF380 | register_a, 0x8800],  # the flags, read and written
        lambda: [
            0xD000 | pick(14) << 8 | pick(8),
            *random_alu_instructions(random, 9),
        ],  # forward, over some of what follows
        lambda: [0xF000, 0xF800 | pick(4), *random_alu_instructions(random, 4)],
    ]
    return random.choice(generators)()


def random_instruction_sequence(random: Random) -> bytes:
    halfwords: list[int] = []
    while len(halfwords) < SEQUENCE_HALFWORDS:
        halfwords += random_instruction(random)
    return struct.pack(f"<{len(halfwords)}H", *halfwords) + struct.pack("<H", BRANCH_TO_SELF) * 40


def run_on_unicorn(code: bytes, data: bytes, registers: list[int]) -> tuple[list[int], int, bytes]:
    machine = unicorn.Uc(unicorn.UC_ARCH_ARM, unicorn.UC_MODE_THUMB | unicorn.UC_MODE_MCLASS)
    machine.ctl_set_cpu_model(arm_const.UC_CPU_ARM_CORTEX_M0)
    machine.mem_map(RAM_ADDRESS, 0x40000)
    machine.mem_write(CODE_ADDRESS, code)
    machine.mem_write(DATA_ADDRESS, data)
    for register, value in zip(REGISTERS, registers, strict=True):
        machine.reg_write(register, value)
    machine.emu_start(CODE_ADDRESS | 1, 0, count=2 * SEQUENCE_HALFWORDS)
    final_registers = [machine.reg_read(register) for register in REGISTERS]
    flags = machine.reg_read(arm_const.UC_ARM_REG_XPSR) & 0xF0000000
    return final_registers, flags, bytes(machine.mem_read(DATA_ADDRESS, DATA_BYTES))


@pytest.fixture(scope="module")
def chip() -> InspectableChip:
    chip = InspectableChip()
    chip.write_flash(0x100, bytes(8))  # or it says that there is no program
    chip.power_on()
    return chip


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("seed", range(3))
def test_random_instructions_match_unicorn(chip: InspectableChip, seed: int) -> None:
    for number in range(SEQUENCE_COUNT):
        random = Random(f"{seed} {number}")
        code, data = random_instruction_sequence(random), random.randbytes(DATA_BYTES)
        registers = [random.choice((random.getrandbits(32), random.getrandbits(5), 0xFFFFFFFF)) for _ in range(15)]
        registers[7], registers[13] = DATA_ADDRESS + 2048, STACK_ADDRESS
        chip.write_ram(CODE_ADDRESS, code)
        chip.write_ram(DATA_ADDRESS, data)
        chip.write_ram(STACK_ADDRESS - 1024, bytes(2048))
        chip.registers[:15] = registers
        chip.registers[15] = CODE_ADDRESS
        chip.flags = 1 << 30  # as the other one begins
        chip.run(chip.now_ns + 1_000_000)
        final_state = list(chip.registers[:15]), chip.flags, chip.read_ram(DATA_ADDRESS, DATA_BYTES)
        assert chip.fault[0] == 0
        assert final_state == run_on_unicorn(code, data, registers), f"seed {seed}, sequence {number}"
