"""Maps the names of the preview that left their module to the current ones, relative to `brownout`. Data only."""

from __future__ import annotations

from .modules import expand_rows

# Names that moved to another module or were renamed.
NAMES = expand_rows(
    {
        "checkers.agreement": "checkers.byzantine_answers.Lives=AppliedByHeight",
        "checkers.analysis.confidence": "analysis.intervals.DRAWS=MAX_EXACT_WORK_BYTES",
        "checkers.analysis.run_index": "checkers.run.DARK_KINDS=POWER_OFF_KINDS"
        " checkers.run.DARK_WHEN_SPRUNG=TRIGGERED_POWER_OFF_KINDS"
        " checkers.run.SLICE_NS=STARVATION_SLICE_NS"
        " checkers.run.STARVED_MS=STARVED_TICK_DELAY_MS",
        "cli.benchmarks.decision": "bench.decision.vote_bed=get_vote_testbed",
        "cli.benchmarks.long_runs": "bench.reporting.STEPS=COUNTER_BY_FIELD bench.reporting.TIMES=TIME_FIELDS",
        "cli.closing": "cli.run.MOST_ANOMALIES=MAX_ANOMALIES_SHOWN cli.run.MOST_EVIDENCE=MAX_EVIDENCE_LINES"
        " cli.run.print_verdict cli.run.show_verdict=print_verdict",
        "cli.exit_codes": "cli.run.EXIT_CODES",
        "cli.common": "cli.common.open_hand=open_rig_for_command cli.explore.MOST_SEEDS=MAX_SEEDS"
        " cli.explore.parse_time=parse_positive_duration cli.link.boards_argument"
        " cli.power.boards_argument",
        "cli.printing": "cli.common.out=rich_console cli.common.print_document=print_json"
        " cli.common.to_type=format_shell_command",
        "cli.progress": "cli.common.LiveProgress cli.common.SAY_EVERY_S=PRINT_INTERVAL_S",
        "cli.replay_output": "cli.replay.LONGEST_VALUE=MAX_VALUE_CHARS",
        "search.failure_oracle": "sim.shrink.SLOWER=RIG_SLOWDOWNS sim.shrink.rig_of_try=rig_for_attempt",
        "search.shrinker": "sim.shrink.UNHURRIED=STRETCH_FACTORS sim.shrink.UNHURRIED_AT_MOST_S=MAX_STRETCHED_S",
        "util.micropython": "firmware_build.COMPILE_WITHIN_S=COMPILE_TIMEOUT_S",
        "search.workers": "sim.explore.AHEAD=TASKS_PER_WORKER sim.explore.DASK_WITHIN_S=DASK_TIMEOUT_S"
        " sim.explore.DaskWorkers sim.explore.Processes=ProcessPoolWorkers sim.explore.ThisProcess=InProcessWorker"
        " sim.explore.Workers",
        "compat.figures": "analysis.intervals.median_weights analysis.convergence.Spread"
        " analysis.convergence.item_spreads"
        " analysis.convergence.mean_curve analysis.latency.decision_times analysis.measures.DELAYS"
        " analysis.measures.NANOSECONDS analysis.measures.OWN analysis.measures.SPREAD analysis.measures.divergence"
        " analysis.measures.faults analysis.measures.own_decisions analysis.measures.rumours"
        " analysis.measures.updates analysis.recovery.recoveries report.curves.convergence_figure"
        " report.curves.divergence_figure report.curves.latency_samples report.page.INTERVALS report.page.intervals",
        "compat.left": "analysis.clocks.NAMING analysis.failover.waits_ms analysis.intervals.MOST_VALUES"
        " analysis.record.EMPTY ballots.SHIPPED bench.workbench.LOADED bench_rig.read_bench campaign_file.TIMINGS"
        " checkers.CHECKERS checkers.NEEDS checkers.breaker.DEFAULT_QUORUM_MS checkers.items.newest_items"
        " checkers.majority.AWAY_KINDS checkers.majority.BROKEN checkers.membership.DEFAULT_TIMING"
        " cli.exhaustive.Command conditions.READINGS conditions.READ_WITHIN_S conditions.SLACK_MS"
        " sim.shrink.FINISHED_CHECKS sim.shrink.SHORT_CHECKS"
        " cli.exhaustive.bounds_options cli.exhaustive.search_and_show doctor.access_point doctor.aside"
        " drivers.bench_broker.KINDS=ONE_BROKER drivers.bench_jig.CABLE_KINDS=CABLE"
        " drivers.bench_jig.STORAGE_KINDS=STORAGE_BY_JIG drivers.bench_power.KINDS=POWER"
        " drivers.bench_process.is_bench drivers.virtual_broker.KINDS=BROKERS"
        " drivers.virtual_cable.KINDS=CABLE drivers.virtual_conditions.KINDS=CONDITIONS"
        " drivers.virtual_power.KINDS=POWER drivers.virtual_storage.KINDS=STORAGE fault_kinds.CONDITIONS"
        " fault_kinds.TRAP_ACTIONS fault_kinds.TRAP_POINTS injector.FaultLife live.picture.Seen"
        " live.picture.KEPT_HEIGHTS live.picture.MOST_CONFLICTS"
        " live.picture.VOTED_LOGS mqtt_connection.REFUSED mqtt_connection.SILENT_PINGS"
        " report.comparison.PARTS report.figures.seconds rig.BENCH_TABLES rig.SHAPES sim.bed.SimBed"
        " sim.board.MAINTAIN_TICKS sim.exhaustive.Local sim.exhaustive.Member sim.flight.RecordedSimBed"
        " switches.open_switches upgrade.prepare upgrade.reconnect watch.CONVERGENT"
        " chip_image.command=esptool_command discover.MODELS=MODELS_BY_VENDOR",
        "compat.measured": "bench.decision.delays_figure bench.event_load.Batch bench.event_load.batches"
        " bench.event_load.send bench.fleet.ideal_rounds bench.heap.GROWTH bench.heap.LOGS"
        " bench.ingest.measure=take_events bench.protocols.BYZANTINE bench.protocols.COMMIT"
        " bench.protocols.NON_BLOCKING bench.protocols.PATIENT bench.protocols.Shape"
        " bench.protocols.Traffic bench.protocols.VOTE bench.simulator.AFTER_NS"
        " bench.simulator.PERIODS_NS bench.workbench.ON_BOARD",
        "config.campaign.plan_file": "sim.explicit.read_plan",
        "config.campaign.workload": "campaign_file.MOST_OPERATIONS=MAX_OPERATIONS campaign_file.OPERATION_KEYS"
        " workload.PlannedOperation workload.WorkloadPlan",
        "config.faults.kinds": "bed.TRAP_ACTIONS bed.TRAP_POINTS injector.BROKER_FAULTS injector.POWER_FAULTS"
        " sim.swarm.ROTTEN_BITS=BITROT_BIT_COUNTS",
        "config.faults.planned": "faults.PlannedFault faults.link_rules",
        "config.rig.boards": "bench_rig.device_name=read_network_device_name",
        "config.rig.ledger": "bench_rig.SafetySpec",
        "config.rig.outlets": "bench_rig.DRIVERS bench_rig.OutletsSpec",
        "config.rig.wired": "bench_rig.JIG_WORDS=JIG_PLACEHOLDERS",
        "consistency.linearizability.counter_examples": "checkers.linearizability.unseen=is_update_unobserved",
        "consistency.linearizability.edn": "checkers.recorded.EDN_TOKEN=TOKEN_PATTERN",
        "consistency.linearizability.formats": "checkers.recorded.JEPSEN_LINE checkers.recorded.NEMESIS_LINE",
        "consistency.linearizability.search": "checkers.linearizability.search=search_history",
        "contracts": "switches.Switches",
        "drivers.command": "bench_rig.fill=fill_template",
        "errors": "contracts.RigError contracts.Unheard=PortClosedError contracts.UsageError healing.Unhealed=HealError"
        " healing.both=join_with_cleanup_error",
        "execution.faults.boards": "injector.TURN_TRIES=MAX_COMMAND_ATTEMPTS",
        "execution.faults.lifecycle": "injector.PROOF_WITHIN_S=PROOF_TIMEOUT_S",
        "execution.faults.holds": "injector.PowerHolds=Holds",
        "execution.faults.power": "injector.GIVEN_BACK_WITHIN_S=RESTORE_TIMEOUT_S injector.SILENCE_S",
        "execution.base_session": "session.FAULTS_WITHIN_S=FAULT_END_TIMEOUT_S",
        "execution.load.background": "workload.GOSSIP_KEYS=GOSSIP_KEY_COUNT",
        "execution.load.requests": "workload.FINAL_PAUSE_S=FINAL_READ_RETRY_S"
        " workload.FINAL_READ_S=FINAL_READ_TIMEOUT_S workload.Pending=PendingOperation"
        " workload.REFUSALS=REJECTION_STATUSES workload.TRY_S=ATTEMPT_TIMEOUT_S",
        "execution.load.slots": "workload.Slot=ClientSlot",
        "execution.load.task": "workload.IDLE_S=IDLE_POLL_INTERVAL_S",
        "execution.load.wire": "workload.STATUS_NAMES",
        "execution.session": "session.SessionBed=SessionTestbed",
        "hardware.flashing.flash": "flash.RESCUES=MAX_ATTEMPTS",
        "hardware.flashing.ownership": "flash.CONFIG=CONFIG_FILE",
        "hardware.flashing.session": "flash.config_file=build_config_file",
        "hardware.gateway.connection": "serial_tunnel.StreamEnds=CommandStream serial_tunnel.StreamGateway=SshGateway",
        "hardware.transport.events": "board_events.DIGEST_BYTES board_events.Decoded=DecodedEvent"
        " board_events.EventError board_events.HEADER_FIELDS=HEADER_FIELD_COUNT"
        " board_events.decode_arrays=decode_event_arrays board_events.decode_events",
        "history.consoles.lines": "serial_cable.MAX_LINE=MAX_LINE_BYTES",
        "history.in_progress": "history.runs.is_process_alive history.runs.is_run_closed"
        " live.follow.MOST_BYTES=MAX_READ_BYTES",
        "history.types": "bench.reporting.BOOTS_APART=BOOT_SERIES_GAP board_events.SAME_ERA=BOOT_SERIES_GAP"
        " store.UNCOUNTED_BOOTS_FROM=FIRST_UNCOUNTED_BOOT",
        "labs.bench.plan_validation": "computers.ONLY_CHIPS=CHIP_ONLY_KINDS computers.refuse_impossible=require_wiring",
        "labs.bench.power": "qualify.Power=BenchPower",
        "labs.doctor": "bench.workbench.find_micropython",
        "labs.kept": "rig.default_lab_directory",
        "labs.kinds": "campaign.open_bed=open_testbed",
        "labs.lock": "drivers.virtual_lab.held=lock_lab",
        "labs.open_rig": "hand.Hand=OpenRig healing.heal=heal_rig",
        "labs.readiness": "bed.DESCRIBE_WITHIN_S=DESCRIBE_TIMEOUT_S bed.READY_WITHIN_S=READY_TIMEOUT_S",
        "labs.restore": "attached.Attached=RunningRig",
        "labs.simulated": "rig.SimSpec",
        "config.rig.sim_timing": "rig.LATENCIES=LATENCY_DISTRIBUTIONS",
        "labs.simulated.tasks": "sim.tasks.VirtualPace=VirtualClock",
        "labs.testbed": "bed.Bed=Testbed",
        "labs.virtual": "rig.VirtualSpec",
        "labs.virtual.switches": "drivers.virtual_lab.gateway_spec=lab_gateway_spec",
        "labs.watched_rig": "bed.BROKER_ANSWERS_WITHIN_S=BROKER_PROBE_TIMEOUT_S"
        " bed.BROKER_STANDS_WITHIN_S=BROKER_FINAL_CHECK_TIMEOUT_S bed.HOST_SOURCE"
        " upgrade.LOOK_S=POWER_POLL_INTERVAL_S",
        "output.replay.verdict": "cli.replay.plain=to_json_value",
        "search.exhaustive.board": "sim.exhaustive_board.LAST_TICK=MAX_TIMEOUT_TICKS",
        "search.exhaustive.promises": "sim.exhaustive.VOTE_NAMES=DOUBLE_VOTE_NAMES",
        "protocols.operations": "checkers.run.GOSSIP_WRITES=GOSSIP_OPERATIONS checkers.run.LOG_OPERATIONS",
        "protocols.registry": "ballots.steps_of=vote_steps_by_event"
        " operations.closing_reads=planned_final_reads operations.default_mix"
        " operations.in_mixes=mixable_operations operations.of_clients=client_operations"
        " operations.row_of=operation_definition",
        "util.clock": "pace.Pace=Clock pace.WallPace=WallClock",
        "util.terminal_escape": "cli.common.shown=escape_for_terminal",
        "util.toml_reader": "cli.explore.UNITS_S=SECONDS_PER_UNIT",
        "util.toml_writer": "discover.toml_text=format_toml_string",
    }
)

# Constants that Brownout no longer uses, by former module.
REMOVED_CONSTANTS: dict[str, dict[str, object]] = {
    "analysis.traffic": {
        "HEIGHTS": "SELECT count(DISTINCT height) FROM votes"
        " WHERE step = 'decision' AND round IS NOT NULL AND NOT caught_up",
        "MERGED": "SELECT count(*) FROM items WHERE kind = 'merged' AND board IN ({boards})",
    },
    "bench.decision": {"DELAYS": 3, "NULL_PROTOCOLS": ("membership", "gossip", "null_vote"), "TARGET": 1.5},
    "bench.event_load": {"GREETING_WITHIN_S": 5.0, "PAUSE_S": 0.001},
    "bench.fleet": {
        "FAN_OUT": 2,
        "IDEAL_RUNS": 2000,
        "KEYS": 20,
        "MOST_ROUNDS": 1.25,
        "PERIOD_MS": 200,
        "RUMOURS": 40,
        "SPREAD_WITHIN_S": 10.0,
    },
    "bench.gateway": {"SPREAD_MS": 250.0, "WITHIN_S": 20.0},
    "bench.heap": {
        "EVERY": 500,
        "GROWTH_WITHIN_S": 600.0,
        "MESSAGES": 100_000,
        "MOST_GROWTH": 1.005,
        "ROOMY": "320k",
        "ROOMY_THREE": "1200k",
        "SETTLED": 10_000,
        "SETTLED_THREE": 40_000,
        "WINDOW": 20,
    },
    "bench.ingest": {
        "FOR_S": 60.0,
        "LEAST_SHARE": 0.6,
        "LOOK_S": 0.01,
        "OFFERED": 20_200.0,
        "RATE": 20_000,
        "READY_WITHIN_S": 30.0,
        "TAKEN_WITHIN_S": 20.0,
        "TURNS": 3,
        "TURN_S": 6.0,
    },
    "bench.journal": {"MOST_ERASES": 0.02, "MOST_PROGRAMS": 1.0},
    "bench.paced_flashing": {"TARGET": 3.0, "TURNS": 3},
    "bench.protocols": {
        "COUNTED_S": 20.0,
        "CROWD": (50, 7),
        "HEAD_BYTES": 24,
        "MOST_BLOCKED": 0.5,
        "MOST_EXTRA": 1.1,
        "MOST_PLANNED": 0.1,
        "MOST_TIMEOUTS": 1.5,
        "RATE": 2.0,
        "SEEDS": 10,
        "TIMEOUT_MS": 500,
        "TURNS_WITHIN_S": 15.0,
    },
    "bench.publish": {"TARGET": 2.0},
    "bench.replay": {"BOARD_TURNS": 3, "FRAME_BYTES": 14, "ON_BOARD_HEAP": "4m", "PACKET_BYTES": 4, "TURNS": 9},
    "bench.reporting": {"CAMPAIGNS": ("blackout", "fifty-boards")},
    "bench.simulator": {"INPUTS": (b"R", b"T"), "ONCE": 14, "SWARM_TURNS": 2, "TIMERS": 100, "UNTIL_NS": 60_000_000},
    "bench.workbench": {"COMMANDS": 1500},
    "report.formats": {
        "ANOMALY_KEYS": ("kind", "board", "at_s", "detail"),
        "CHANGE_KEYS": ("board", "at_s", "from", "to", "gap_ms", "fault", "heard_ms"),
        "CLOCK_KEYS": ("board", "boot", "began_ms", "bound_ms", "drift_ppm"),
        "COST_KEYS": ("redundancy", "decisions", "bytes_per_decision", "all_bytes_per_decision"),
        "FAULT_KEYS": ("fault", "kind", "lasted_ms", "unavailable_ms", "converged_ms"),
        "KIND_KEYS": ("kind", "sent", "sent_bytes", "heard", "heard_bytes"),
        "OUTAGE_KEYS": (
            *("fault", "kind", "where", "lasted_ms"),
            *("rerouted", "longest_gap_ms", "decision_gap_ms", "answer_gap_ms"),
        ),
    },
}

# Classes that have lost methods. left.py defines those methods.
REMOVED_METHODS = {
    "bench.workbench.Workbench": "bed close_bed firmware_with_nulls make_bed run script_command",
    "bench_lab.BenchLab": "gateway_of",
    "sim.exhaustive.Search": "locals_of next_states wrong",
    "sim.exhaustive_board.Board": "deliver submit time_out",
    "store.RunFolder": "serial_log",
}

SWITCHES = ("Broker", "Cable", "Link", "Power", "Storage")
# Removed parameters that were accepted but never read: function or class -> (name, position).
REMOVED_PARAMETERS = {
    **dict.fromkeys(("drivers.bench_broker.BenchBroker", "drivers.bench_jig.JigStorage"), ("support", 3)),
    **dict.fromkeys(("drivers.bench_link.BenchLink", "drivers.bench_power.BenchPower"), ("support", 5)),
    **{f"drivers.virtual_{name.lower()}.Virtual{name}": ("support", 2) for name in (*SWITCHES, "Conditions")},
    **{f"sim.bed.Sim{name}": ("support", 2) for name in SWITCHES},
    "drivers.bench_jig.JigCable": ("support", 2),
    "sim.conditions.SimConditions": ("support", 2),
    "switches.lab_switches": ("rig", 0),
}

# Renamed parameters: function or class -> {old name: new name}.
RENAMED_PARAMETERS = {
    **dict.fromkeys(("injector.Injector", "session.Session", "silence.Ears", "sim.bed.Switch"), {"bed": "testbed"}),
    **dict.fromkeys(("saved_state.StateClient", "watch.Watch"), {"pace": "clock"}),
    **{f"sim.tasks.Virtual{name}": {"pace": "clock"} for name in ("Condition", "Inbox", "Signal", "Task")},
    "bench.decision.take_turns": {"beds": "testbeds"},
    "healing.heal": {"hand": "opened"},
    "workload.Workload": {"pace": "clock", "clock": "now_ns"},
}

# Classes that had other members and constructor fields: class -> the module in this package that restores them.
RESTORED_CLASSES = {"config.rig.file.Rig": "rig"}
