"""The files that `make test` leaves to `make test-rest`, which CI runs after it. Single tests say `@pytest.mark.rest`.

These files are slow, and most have a quicker relative in `make test`: the browser tests have tests of the pages' text,
the benches have tests of their gateways, and whole virtual runs have the same checks on recorded runs.
"""

from __future__ import annotations

DEFERRED_BY_FOLDER = {
    "firmware/protocols/byzantine": ("byzantine_runs",),
    "tests/emulated": (
        "emulated_peripherals", "emulated_processor", "outage_chips", "power_cuts", "published_images",
        "uptime_on_chips",
    ),
    "tests/firmware": (
        "file_sets", "flow_control", "heap_growth", "heap_needs", "interpreters_agree", "journal_in_files",
    ),
    "tests/released": ("names", "program_runs"),
    "tests/system": (
        "bench_backend", "bench_failures", "bench_leases", "bench_sudo", "busy_machine", "chip_image",
        "cli_manual_control", "command_boards", "command_environment_failures", "damaged_telemetry", "desk",
        "device_proxy", "esp32_memory", "external_disturbances", "first_image", "flash", "flash_harness", "flash_romfs",
        "gateway", "gateway_tools", "killed_host", "lab", "lab_locking", "live_browser", "measured_power",
        "owner_files", "power_cut_command", "power_readback", "program_boards", "raspberry_pi", "real_pins",
        "real_sigrok", "real_systemd", "report_browser", "restore", "rfc2217", "storage_habits", "virtual_chip",
        "virtual_lab_driver",
    ),
    "tests/theory": ("epidemics",),
    "tests/unit/checkers": ("verdict_monotonicity",),
    "tests/unit/checkers/analysis": ("compare", "measures", "regressions", "shared_timebase"),
    "tests/unit/cli": ("encodings", "export_test", "printed_commands", "several_runs"),
    "tests/unit/config/campaign": ("load_over_time", "roaming"),
    "tests/unit/config/rig": ("atomic_write", "rig_lock"),
    "tests/unit/consistency/workloads": ("program_models",),
    "tests/unit/core": ("gossip_cover", "vote_storm"),
    "tests/unit/drivers": ("supplies",),
    "tests/unit/execution": ("fault_monitor", "fault_proofs", "load_rate", "long_runs", "sag", "silent_boards"),
    "tests/unit/hardware/flashing": ("firmware_names",),
    "tests/unit/hardware/gateway": ("gateway_leases", "hostile_commands"),
    "tests/unit/history": ("outliers",),
    "tests/unit/labs": ("quick_codec",),
    "tests/unit/labs/outage": ("outage_injector",),
    "tests/unit/output/export": ("exports",),
    "tests/unit/output/replay": ("replay",),
    "tests/unit/power_cuts": ("folder_model",),
    "tests/unit/project": ("night", "pytest_plugin", "second_try", "tutorial"),
    "tests/unit/search": (
        "calibrate", "coverage", "exhaustive", "exhaustive_losses", "explore", "rare_conditions", "shrink",
        "stalls_and_extremes", "sweep",
    ),
    "tests/unit/subjects/programs": (
        "bad_programs", "known_bugs", "program_reproduction", "programs_in_search", "scaffold",
    ),
    "tests/unit/subjects/protocols": ("ballots", "folders", "raft"),
    "tests/unit/virtual": ("maelstrom_nodes",),
}  # fmt: skip
DEFERRED_FILES = frozenset(f"{folder}/test_{name}.py" for folder, names in DEFERRED_BY_FOLDER.items() for name in names)


def is_deferred(nodeid: str) -> bool:
    return nodeid.partition("::")[0] in DEFERRED_FILES
