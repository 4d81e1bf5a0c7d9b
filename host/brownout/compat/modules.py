"""Maps the modules of earlier releases to the current ones. Paths are relative to `brownout`. Data only.

Rows form chains: a module that moves again needs one more row, and older rows that lead to it stay as they are.
"""

from __future__ import annotations


def expand_rows(rows: dict[str, str]) -> dict[str, str]:
    """Turns {place: "old.path other.path=name"} into {"old.path": "place.path", "other.path": "place.name"}."""
    entries = ((place, *entry.partition("=")) for place, text in rows.items() for entry in text.split())
    return {old: f"{place}.{new or old.rpartition('.')[2]}".lstrip(".") for place, old, _, new in entries}


# Former package -> current package. A row also covers each module of the package that has no row in MODULES.
PACKAGES = expand_rows(
    {
        "": "course=execution former=compat lab=labs search.power_cuts search.steps=shrinking",
        "checkers": "analysis",
        "cli": "bench=benchmarks benchmarks",
        "config": "campaign faults rig",
        "consistency": "linearizability transactions workloads",
        "execution": "recording",
        "hardware": "flashing gateway wire=transport",
        "history": "consoles",
        "labs": "outage sim=simulated",
        "output": "export live replay report",
        "protocols": "subjects.protocols.portability subjects.protocols.skeleton",
        "subjects": "programs protocols shipped=bundled",
        "subjects.own_firmware": "checkers.outage=checks labs.outage=lab search.sags subjects.projects",
    }
)

# Former module -> current module.
MODULES = expand_rows(
    {
        "": "campaign=runner disk=errors each=errors run=runner subjects.interface=subject_table",
        "checkers": "checkers.items=gossip_store checkers.offered=library checkers.own=custom checkers.said=vote_index"
        " checkers.lab_failure=second_opinion checkers.under_load=second_opinion",
        "checkers.analysis": "analysis.convergence=gossip_spread analysis.course=run_index"
        " analysis.first_broken=first_violation analysis.in_time=interval_index"
        " analysis.intervals=confidence analysis.lives=boots analysis.measures=run_metrics"
        " analysis.moments=timebase analysis.outside=uptime analysis.record=run_database"
        " checkers.run checkers.analysis.connectivity=timeline",
        "checkers.of_protocols": "subjects.protocols.check_breaker subjects.protocols.check_breaker_answers"
        " subjects.protocols.check_breaker_errors subjects.protocols.check_byzantine"
        " subjects.protocols.check_byzantine_answers subjects.protocols.check_byzantine_steps"
        " subjects.protocols.check_commit subjects.protocols.check_hand_over"
        " subjects.protocols.check_mirror subjects.protocols.check_mirror_answers"
        " subjects.protocols.check_sampling subjects.protocols.check_stake"
        " subjects.protocols.check_work",
        "checkers.outage": "checkers.analysis.answers checkers.analysis.expectations checkers.analysis.uptime"
        " checkers.analysis.work_timeline",
        "cli": "cli.curve=explore cli.replay_shown=replay_output pytest_plugin",
        "cli.benchmarks": "bench.board_costs=chip bench.checkout=simulator bench.event_load=ingest"
        " bench.figures=measurements bench.growth=checking bench.load_costs=chip"
        " bench.paced_flashing=gateway bench.programs=simulator bench.protocols=decision"
        " bench.publish=decision bench.replay=reporting benchmarks.board_costs=chip"
        " benchmarks.checkout=simulator benchmarks.event_load=ingest benchmarks.figures=measurements"
        " benchmarks.growth=checking benchmarks.load_costs=chip benchmarks.paced_flashing=gateway"
        " benchmarks.programs=simulator benchmarks.protocols=decision benchmarks.publish=decision"
        " benchmarks.replay=reporting",
        "compat": "former.places=modules",
        "config.campaign": "campaign.text=toml_format campaign_file=file campaign_text=toml_format faults=planner",
        "config.faults": "fault_kinds=kinds faults.by_switch=kinds partitions subjects.own_firmware.faults=kinds",
        "config.rig": "bench_lock=lock ledger outlets rig=file rig.signs=health_checks rig_boards=boards sites",
        "consistency.linearizability": "checkers.counter_examples checkers.edn checkers.formats checkers.histories"
        " checkers.linearizability=keys checkers.models checkers.needs=pruning"
        " checkers.recorded checkers.search linearizability.needs=pruning",
        "consistency.transactions": "transactions.circles=cycles transactions.judge=checker"
        " transactions.names=anomalies transactions.of_clients=client_operations"
        " transactions.overwrites=version_order",
        "consistency.workloads": "workloads.one_operation=single_operation",
        "drivers": "drivers.labgrid_power=labgrid",
        "execution": "course.habits=load_pattern course.oddities=edge_cases course.watch=cluster_state run.clients"
        " run.course=session run.habits=load_pattern run.oddities=edge_cases run.saved_state"
        " run.watch=cluster_state saved_state session watch=cluster_state workload=clients",
        "execution.load": "execution.program_clients=wire",
        "execution.faults": "conditions=flash_clock_heap course.faults.life=lifecycle course.faults.standing=monitor"
        " faults.brokers faults.flash_clock_heap faults.injector faults.lasting=monitor"
        " faults.life=lifecycle faults.links faults.radio faults.testbed faults.traps=boards"
        " injector link_faults=links silence=radio site_faults=brokers",
        "execution.recording": "recording.again=rerun_command recording.layout=tap_header replay.contents"
        " replay.firmware replay.recording replay.stream replay.tap",
        "hardware.flashing": "board_console=console board_image board_prompt=prompt chip_image firmware_build=build"
        " firmware_names=short_names firmware_slim=strip_schema firmware_syntax=syntax flash"
        " flash_program flashing.first_image=install_advice flashing.line_tables=build"
        " flashing.ours=ownership flashing.slim=strip_schema flashing.start_only=build"
        " flashing.unused=dead_code flashing.words_in_flash=interned_names next_release uf2",
        "hardware.gateway": "bench_ca=certificates computers gateway=connection gateway.trust=ssh_keys"
        " gateway_leases=leases gateway_setup=setup renewals serial_tunnel service_unit=service",
        "hardware.transport": "benchmarks.paho_connection=mqtt broker_keys history.rows=events host_lag"
        " mqtt_connection=mqtt serial_bridge=bridge serial_cable=cable serial_hub=cables telemetry"
        " wire.stream=buffered_socket",
        "history": "board_events=events event_writer=writer history=types history.collector=gc_tuning"
        " history.parts=integrity history.strays=outliers store=folder",
        "history.consoles": "consoles.reading=parser wire.tracebacks",
        "labs": "attached=restore backup bed=testbed bench_rig=bench doctor hand=open_rig healing"
        " incarnation=cluster_file lab.links_by_hand=open_rig lab.running=restore lab.upgrade=testbed"
        " labs.in_use=lock link_by_hand=open_rig restore rig.bench upgrade=testbed",
        "labs.bench": "bench.access_points bench.broker bench.budgets bench.jig bench.lab bench.links bench.power"
        " bench.qualify bench.refusals=plan_validation bench.shape=traffic_shaping bench_lab=lab budgets"
        " drivers.bench_broker=broker drivers.bench_jig=jig drivers.bench_link=links"
        " drivers.bench_power=power drivers.bench_shape=traffic_shaping drivers.hostapd=access_points"
        " gateway.links_service gateway.owner=owner_script labs.bench.boots=reboot_detection"
        " labs.bench.owner=owner_script labs.bench.refusals=plan_validation"
        " labs.bench.shape=traffic_shaping links_setup=links_service qualify",
        "labs.desk": "bench.carried=port_forwarding bench.desk=ports bench.discover discover lab.desk=lab"
        " labs.desk.carried=port_forwarding",
        "labs.emulated": "sim.chip_board=board sim.chip_flash=image sim.chip_testbed=testbed sim.lockstep",
        "labs.outage": "outage.begin=wizard outage.course=session outage.offers=suggestions outage.patience=injector"
        " outage.seen=observer outage.shows=health",
        "labs.simulated": "labs.simulated.lasting=burst_loss labs.simulated.quick_journal=flash sim.bed=testbed",
        "labs.virtual": "drivers.bench_process=lab drivers.virtual_broker=switches drivers.virtual_cable=switches"
        " drivers.virtual_conditions=switches drivers.virtual_lab=lab drivers.virtual_link=switches"
        " drivers.virtual_power=switches drivers.virtual_storage=switches lab.virtual=lab"
        " lab.virtual_bench=lab lab.virtual_switches=switches labctl=switches switches",
        "on_gateway": "mqtt_packets",
        "on_gateway.links": "link_rule=rule link_rules=rules",
        "output.live": "live.clients=viewer_queue live.curves=time_series live.keys=run_registry"
        " live.library=run_registry live.picture=state",
        "output.replay": "replay.follow=stepper",
        "output.report": "report.figures=timelines report.last_words=excerpts report.moments=time_format"
        " report.proofs=proof_text report.story=narrative",
        "power_cuts": "search.power_cuts.cells=flash_states search.power_cuts.hand=user_input"
        " search.power_cuts.life=boot search.power_cuts.memory=expected_values"
        " search.power_cuts.uncut=baseline",
        "power_cuts.pico": "power_cuts.baseline power_cuts.boot power_cuts.cuts power_cuts.program power_cuts.trials"
        " power_cuts.user_input",
        "protocols": "subjects.protocols.declarations subjects.protocols.digest_reports subjects.protocols.imports"
        " subjects.protocols.operations subjects.protocols.own_modules subjects.protocols.registry"
        " subjects.protocols.votes",
        "protocols.programs": "subjects.programs.bodies subjects.programs.command subjects.programs.exit_reason"
        " subjects.programs.journal_store subjects.programs.lines subjects.programs.maelstrom"
        " subjects.programs.processes subjects.programs.protocol",
        "search": "export.test=pytest_export search.authored=custom_protocols search.patterns=fault_patterns"
        " search.rarities=rare_conditions search.smaller=reductions sim.calibrate sim.ddmin sim.explicit"
        " sim.explore sim.regression sim.shrink sim.smaller=reductions sim.swarm",
        "search.exhaustive": "search.exhaustive.depth=search search.exhaustive.frozen=freezing"
        " search.exhaustive.losses=steps search.exhaustive.ticks=steps"
        " search.exhaustive.words=messages search.exhaustive_board=board"
        " search.exhaustive_frozen=freezing search.exhaustive_losses=steps"
        " search.exhaustive_promises=promises search.exhaustive_replica=board"
        " search.exhaustive_symmetry=steps search.exhaustive_ticks=steps"
        " search.exhaustive_words=messages sim.exhaustive=search sim.exhaustive_board=board"
        " sim.exhaustive_words=messages",
        "search.reproduce": "search.steps.for_rig=by_steps",
        "shrinking": "search.breaks search.explicit",
        "subjects.own_firmware": "output.live.firmware=live_status output.report.excerpts output.report.outage=report"
        " power_cuts.in_campaign=power_cut_search",
        "subjects.own_firmware.lab": "subjects.own_firmware.lab.ordered_injector=outage_script",
        "subjects.own_firmware.sags": "search.sags.course=sag_run",
        "subjects.programs": "programs.begin=scaffold programs.children=processes programs.last_words=exit_reason"
        " programs.storing=journal_store search.sweep.code_files checkers.side_channels"
        " labs.virtual.lines=lines_testbed labs.virtual.maelstrom=maelstrom_testbed labs.virtual.process"
        " labs.virtual.programs=testbed labs.virtual.real_time",
        "subjects.protocols": "ballots=votes checkers.breaker=check_breaker"
        " checkers.breaker_answers=check_breaker_answers checkers.byzantine=check_byzantine"
        " checkers.byzantine_answers=check_byzantine_answers checkers.commit=check_commit"
        " checkers.hand_over=check_hand_over checkers.mirror=check_mirror"
        " checkers.sampling=check_sampling checkers.stake=check_stake checkers.work=check_work"
        " operations protocols=registry skeleton",
        "util": "cached=disk_cache cli.visible=terminal_escape clock document=toml_reader pace=clock"
        " search.ddmin"
        " replacing=atomic_write resources texts=text_decoding visible=terminal_escape write_toml=toml_writer",
    }
)
