"""The files that `make test` leaves to `make test-rest`, which CI runs after it. Single tests say `@pytest.mark.rest`.

These files are slow, and most have a quicker relative in `make test`: the browser tests have tests of the pages' text,
the benches have tests of their gateways, and whole virtual runs have the same checks on recorded runs.
"""

from __future__ import annotations

DEFERRED_BY_FOLDER = {
    "firmware/protocols/byzantine": ("byzantine_runs",),
    "tests/system": (
        "bench_sudo", "bench_failures", "bench_leases", "bench_backend", "busy_machine", "chip_image",
        "cli_manual_control", "command_boards", "command_environment_failures", "raspberry_pi", "damaged_telemetry",
        "desk", "esp32_memory", "first_image", "gateway_tools",
        "killed_host", "lab", "lab_locking", "live_browser", "measured_power", "owner_files", "real_systemd",
        "power_readback", "real_pins", "real_sigrok", "report_browser", "restore", "rfc2217", "external_disturbances",
        "gateway", "virtual_chip", "virtual_lab_driver", "device_proxy", "flash_romfs", "storage_habits",
    ),
    "tests/emulated": ("emulated_peripherals", "emulated_processor", "outage_chips", "published_images"),
    "tests/firmware": (
        "file_sets", "flow_control", "heap_growth", "heap_needs", "journal_in_files", "interpreters_agree",
    ),
    "tests/theory": ("epidemics",),
    "tests/unit/checkers": ("verdict_monotonicity",),
    "tests/unit/checkers/analysis": ("compare",),
    "tests/unit/cli": ("encodings", "export_test", "printed_commands", "several_runs"),
    "tests/unit/consistency/workloads": ("program_models",),
    "tests/unit/core": ("gossip_cover", "vote_storm"),
    "tests/unit/drivers": ("supplies",),
    "tests/unit/execution": ("sag",),
    "tests/unit/hardware/flashing": ("firmware_names",),
    "tests/unit/hardware/gateway": ("gateway_leases", "hostile_commands"),
    "tests/unit/labs": ("quick_codec",),
    "tests/unit/subjects/programs": (
        "bad_programs", "scaffold", "known_bugs", "program_reproduction", "programs_in_search",
    ),
    "tests/unit/subjects/protocols": ("ballots", "folders", "raft"),
    "tests/unit/project": ("pytest_plugin", "second_try"),
    "tests/unit/search": ("coverage", "exhaustive", "exhaustive_losses", "explore", "rare_conditions", "shrink"),
    "tests/unit/virtual": ("maelstrom_nodes",),
}  # fmt: skip
DEFERRED_FILES = frozenset(f"{folder}/test_{name}.py" for folder, names in DEFERRED_BY_FOLDER.items() for name in names)


def is_deferred(nodeid: str) -> bool:
    return nodeid.partition("::")[0] in DEFERRED_FILES
