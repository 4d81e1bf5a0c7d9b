"""Lists the names of the preview that were renamed within their module or class. Data only.

old=new                  a function, class or constant
Class.old=new            a method or attribute; the class goes by its current name
name(old=new,old=new)    parameters; the function, class or method goes by its current name
"""

# Current module -> its renames.
RENAMED = {
    "checkers": "check_run=check_run_folder checks_of=select_checks judge=check_history overall=overall_verdict",
    "checkers.analysis": "coverage=compute_coverage summarise=compute_metrics",
    "checkers.analysis.anomalies": "APPLIED=APPLIED_KINDS Anomaly.document=to_json CLOCK=RUNAWAY_CLOCK"
    " DIGEST=DIVERGENT_DIGEST DONE=STATUS_OK DRIFT_PPM=MAX_DRIFT_PPM"
    " FLAGGED=BREAKER_ANOMALIES HEARD_VOTES=RELAYED_VOTE_KINDS"
    " MOST=MAX_LISTED_ANOMALIES OPEN=BREAKER_OPEN OWN_VOTES=VOTE_KEY_FIELDS"
    " RANGE=OUT_OF_RANGE SLACK_NS=CLOCK_SLACK_NS VOTES=CONTRADICTING_VOTES"
    " anomalies=find_anomalies anomaly_figures=anomaly_metrics",
    "checkers.analysis.causality": "cause_key(names=board_names) cause_of=cause_key name_of=event_key",
    "checkers.analysis.clocks": "ASKED=REQUEST_TIMES_SQL BOUNDS=BOUNDS_SQL COUNT_NS=NS_PER_MS DRIFT_PPM=MAX_DRIFT_PPM"
    " Rows=BoundRows SHORTEST_MS=NARROW_WINDOW_MS TIMED=TIMED_VIEW_SQL Window=ClockWindow"
    " estimate=estimate_clocks estimate_clocks(tables=connection) summary=summarise_clocks",
    "checkers.analysis.compare": "compare=compare_runs compare_runs(by=group_by)",
    "checkers.analysis.confidence": "Difference=MedianDifference EXACT_UP_TO=MAX_EXACT_WORK_BYTES"
    " Interval=MedianInterval MedianDifference(exact=is_exact)"
    " MedianDifference.exact=is_exact MedianInterval.document=to_json"
    " brief=round_significant difference=compare_medians",
    "checkers.analysis.distribution": "distribution=summarise_distribution",
    "checkers.analysis.failover": "FailOver(planned=is_planned) FailOver.planned=is_planned"
    " POWER_KINDS=FAILOVER_KINDS failover_figures=failover_metrics"
    " failovers=measure_failovers longest_gap_ms(answers=answers_ns)",
    "checkers.analysis.latency": "Decision=DecisionTiming DecisionTiming(all_ms=all_voters_ms,own_ms=proposer_ms)"
    " DecisionTiming.all_ms=all_voters_ms DecisionTiming.own_ms=proposer_ms"
    " operation_latencies=operation_latencies_ms"
    " voters=voter_names",
    "checkers.analysis.recovery": "FaultRecovery.document=to_json Recovery=FaultRecovery",
    "checkers.analysis.reroutes": "CAUSED_WITHIN_NS=MAX_CAUSE_DELAY_NS KINDS=REROUTE_FAULT_KINDS"
    " Reroute.document=to_json reroute_figures=reroute_metrics reroutes=find_reroutes",
    "checkers.analysis.run": "JOURNAL_KINDS=JOURNAL_FAULT_KINDS height_told=implied_next_height",
    "checkers.analysis.run_database": "DIGESTS=DIGESTS_SQL ITEMS=ITEM_WRITES_SQL JOINED=OPERATIONS_SQL"
    " LIGHT=LOADED_KINDS"
    " MEMBERS=MEMBERS_SQL MEMORY=MEMORY_LIMIT Record=RunDatabase"
    " RunDatabase.count=event_count RunDatabase.rows=fetch_rows"
    " RunDatabase.tables=connection VOTES=VOTES_SQL",
    "checkers.analysis.run_metrics": "analyse_run(record=database) compute_samples_and_analysis(record=database)"
    " measure=analyse_run measured=compute_samples_and_analysis metric_samples(record=database)"
    " samples=metric_samples",
    "checkers.analysis.tables": "METRICS_SUMMED=SUMMED_METRICS connect=open_tables"
    " events_by_board=count_events_by_board",
    "checkers.analysis.traffic": "Content=MessageSummary Contents=TappedMessageIndex HEAD=HEADER_FIELD_COUNT"
    " Heard=ReceivedMessageCounts ITEMS_AT=UPDATES_FIELD_INDEX"
    " LOG=LOG_MESSAGE_KINDS MOST_BYTES=MAX_RECORDING_BYTES"
    " MessageSummary(items=update_count,size=size_bytes)"
    " MessageSummary.items=update_count MessageSummary.size=size_bytes PIECES=CHUNKS_SQL"
    " Pieces=RecordingChunks"
    " ReceivedMessageCounts(copies=update_copy_count,messages=counts_by_kind,sizes=bytes_by_kind)"
    " ReceivedMessageCounts.copies=update_copy_count"
    " ReceivedMessageCounts.messages=counts_by_kind"
    " ReceivedMessageCounts.sizes=bytes_by_kind"
    " TappedMessageIndex.find_summary(last=last_ids) TappedMessageIndex.of=find_summary"
    " UNREADABLE=UNREADABLE_KIND look_at=summarise_message"
    " measure_traffic(record=database) traffic=measure_traffic",
    "checkers.durability": "FRESH_NS=EVENT_DELIVERY_NS",
    "checkers.evidence": "EVIDENCE_AT_MOST=MAX_EVIDENCE_ENTRIES",
    "checkers.gossip_store": "Item=GossipItem final_items=reconstruct_store items_after=replay_updates_after_digest"
    " items_at=store_at_digest replay_updates_after_digest(held=initial_store)"
    " same_at_the_end=have_same_final_digest updates=iter_board_updates",
    "checkers.liveness": "BY_ONE_BOARD=SINGLE_BOARD_OPERATIONS",
    "checkers.membership": "SLACK_NS=PROBE_SLACK_NS bound_ns=detection_bound_ns two_laps_ns=max_probe_interval_ns",
    "checkers.promises": "ASKED_ONCE_NS=MAX_SINGLE_ATTEMPT_NS OFF_KINDS=CLEAN_POWER_OFF_KINDS"
    " ReportedDurableState(stamp_by=stamp_event) ReportedDurableState.stamp_by=stamp_event"
    " Told=ReportedDurableState",
    "checkers.recovery": "NAMED_AT_MOST=MAX_LISTED_OPERATIONS VOTES=VOTE_KINDS has_standing=has_voting_right"
    " lost_above=writes_lost_from_height",
    "checkers.register": "calls=register_calls_by_key",
    "checkers.sites": "DEFAULT_WITHIN_S=DEFAULT_REROUTE_TIMEOUT_S MESSAGE_KINDS=WITHHOLDING_KINDS"
    " SETTLED_NS=SETTLE_TIME_NS",
    "checkers.telemetry": "LESSER=NON_SAFETY_MARKER OPERATIONS_AT_LEAST=DEFAULT_MIN_OPERATIONS",
    "checkers.voting": "PROVEN_DARK=PROVEN_OFF_KINDS VOTES=VOTE_KINDS",
    "cli": "Commands=LazyCommandGroup Ended=CommandAbortedError",
    "cli.benchmarks": "PARTS=BENCHMARKS WIDE=FILE_OUTPUT_WIDTH",
    "cli.benchmarks.checking": "CLIENTS=CLIENT_COUNT KEYS=KEY_COUNT LEAST_PER_S=MIN_OPERATIONS_PER_S"
    " LONGEST=MAX_OPERATION_DURATION OPERATIONS=OPERATION_COUNT ROUNDS=ROUND_COUNT"
    " UNANSWERED=UNANSWERED_FRACTION"
    " generate_history(clients=client_count,keys=key_count,operations=operation_count)"
    " history=generate_history measure(bench=workbench)",
    "cli.benchmarks.clocks": "AROUND_BOOT_NS=BOOT_MARGIN_NS BOOTS=BOOT_STARTS_QUERY"
    " BoardClockReading(counted_ms=board_time_ms) BoardClockReading.counted_ms=board_time_ms"
    " DELAYED=DELAYED_CAMPAIGN Judged=OffsetComparison LEAST_INSIDE=MIN_INSIDE_PERCENT"
    " Look=BoardClockReading OffsetComparison.inside=is_inside_bound"
    " compare_readings_with_estimates(looks=readings) judge=compare_readings_with_estimates"
    " measure(bench=workbench) run_with_clock_readings(out=runs_folder)"
    " watched=run_with_clock_readings",
    "cli.benchmarks.command_client": "ANSWER_WITHIN_S=ANSWER_TIMEOUT_S CONNECT_WITHIN_S=CONNECT_TIMEOUT_S"
    " CommandClient(bed=topic_prefix,client=client_id) CommandClient.ask=time_command",
    "cli.benchmarks.decision": "ACCOUNTS=ACCOUNT_COUNT COUNT=SAMPLE_COUNT Command=ClientCommand KEYS=KEY_COUNT"
    " VALUE=VALUE_FORMAT VOTERS=VOTER_COUNT WARM_UP=WARM_UP_COUNT"
    " get_vote_testbed(bench=workbench) measure(bench=workbench)"
    " put_command_factory(voters=voter_count) put_to_proposer=put_command_factory"
    " take_turns=time_interleaved_commands"
    " time_interleaved_commands(commands=command_factories,count=sample_count,warm_up=warm_up_count)"
    " time_interleaved_commands(within_s=time_limit_s)"
    " transfer_command_factory(boards=board_count) transfers=transfer_command_factory",
    "cli.benchmarks.flashing": "AGAIN_TARGET=REFLASH_TARGET_RATIO BOARDS=BOARD_COUNT TARGET=FIRST_FLASH_TARGET_RATIO"
    " TURNS=ROUND_COUNT configuration=board_config measure(bench=workbench)",
    "cli.benchmarks.fleet": "BOARDS=BOARD_COUNT BOUNDS_MS=BUCKET_BOUNDS_MS LATE_FIELDS=LATENESS_BUCKET_FIELDS"
    " MOST_LATE_MS=MAX_LATENESS_MS REPORTS_WITHIN_S=REPORT_TIMEOUT_S measure(bench=workbench)",
    "cli.benchmarks.gateway": "BITS_A_BYTE=BITS_PER_BYTE COMMAND=POWER_COMMAND COUNT=COMMAND_COUNT CUTS=CUT_COUNT"
    " PACED_LIKE=PACING_MODEL measure(bench=workbench)",
    "cli.benchmarks.heap": "REPORT_WITHIN_S=REPORT_TIMEOUT_S measure(bench=workbench)",
    "cli.benchmarks.ingest": "BOARDS=BOARD_COUNT PIECE=RECEIVE_BYTES WINDOW=MAX_IN_FLIGHT",
    "cli.benchmarks.journal": "measure(bench=workbench)",
    "cli.benchmarks.measurements": "Figure=Measurement Measurement.document=to_json Measurement.reached=meets_target"
    " Sample=SampleSummary SampleSummary.of=from_values document=measurements_to_json"
    " measurements_to_json(figures=measurements) print_table(figures=measurements)"
    " ratio_measurement(ours=measured,theirs=baseline) side_by_side=ratio_measurement",
    "cli.benchmarks.reporting": "EVENTS_WANTED=EVENT_COUNT MEASURED=TIMING_SCRIPT MOST_MIB=MAX_MEMORY_MIB"
    " MOST_S=MAX_REPORT_S WITHIN_S=TIMEOUT_S measure(bench=workbench)"
    " told_again=write_repeated_run write_repeated_run(events=min_events)",
    "cli.benchmarks.simulator": "SEEDS=SEED_COUNT TURNS=ROUND_COUNT measure(bench=workbench)",
    "cli.benchmarks.workbench": "HEAP=HEAP_SIZE VOTERS=VOTER_COUNT Workbench.lab=start_lab known=drop_none_values"
    " machine=describe_machine process_tree_cpu_s(root=root_pid)"
    " tree_cpu_s=process_tree_cpu_s",
    "cli.check": "COLOURS=VERDICT_COLOURS MOST_KEYS=MAX_KEYS_SHOWN",
    "cli.common": "Command=CommandFunction",
    "cli.exhaustive": "ENDS=END_REASONS INTERRUPTED=EXIT_INTERRUPTED print_search_result(found=result)"
    " show_searched=print_search_result",
    "cli.explore": "INTERRUPTED=EXIT_INTERRUPTED exploration_to_json(found=result) parse_seeds=parse_seed_range"
    " print_exploration_result(found=result) replay_command=format_replay_command"
    " show_found=print_exploration_result to_document=exploration_to_json",
    "cli.export": "MODULES=EXPORTER_MODULES",
    "cli.live": "RUNS=RUNS_FOLDER live_page=serve_live_page serve_live_page(wanted=enabled)",
    "cli.printing": "format_shell_command(words=args)",
    "cli.pytest_plugin": "MOST_EVIDENCE=MAX_EVIDENCE_LINES RUNS=RUN_RESULTS_KEY",
    "cli.replay": "parse_moment=parse_campaign_time place=position_to_json position_to_json(follower=stepper)"
    " print_position(follower=stepper) show_difference=print_difference show_place=print_position"
    " show_state=print_board_state",
    "cli.replay_prompt": "ReplayPrompt.follower=stepper",
    "cli.run": "REPORTS=REPORT_FORMATS"
    " live_option=plain_option_with_aliases page_option=live_page_option port_option=live_port_option",
    "cli.shrink": "DEFAULT_LIMIT=DEFAULT_TIME_LIMIT",
    "cli.terminal": "outlived=survive_terminal_close",
    "compat.left": "FaultLife.boot_evidence=wait_for_boot_evidence FaultLife.note=record_stage"
    " FaultLife.off=power_off FaultLife.on=power_on RecordedSimBed.flight=recording_writer"
    " SimBed.broker_of_site_answers=wait_for_site_broker SimBed.crosses=probe_bridge"
    " SimBed.hand_over=request_hand_over SimBed.monitor_traffic(hear=on_message)"
    " SimBed.overhear=monitor_traffic SimBed.port_gone=wait_for_port_loss"
    " SimBed.probe_bridge(within_s=timeout_s) SimBed.set_behaviour(split=victims)"
    " SimBed.silent=wait_for_silence SimBed.states=create_state_client SimBed.turn=set_behaviour"
    " SimBed.upgrade=prepare_upgrade SimBed.uplink_answers=is_uplink_answering"
    " SimBed.wait_for_port_loss(within_s=timeout_s) SimBed.wait_for_silence(within_s=timeout_s)"
    " SimBed.wait_for_site_broker(within_s=timeout_s) SimBed.watch=cluster_state SimBed.weather=noise",
    "config.campaign.file": "ChecksSpec=CheckLimits LONGEST_S=MAX_DURATION_S MOST_VOTERS=MAX_VOTERS",
    "config.campaign.planner": "FaultPlanner(access_points=access_point_by_board,aside=set_aside_reasons)"
    " FaultPlanner.beyond=voters_beyond_byzantine_tolerance"
    " FaultPlanner.check_operations=validate_operation_boards FaultPlanner.draft=plan_fault"
    " FaultPlanner.draw=generate_nemesis_faults FaultPlanner.malicious=malicious_voters"
    " FaultPlanner.names=board_names FaultPlanner.serial=serial_boards"
    " LEAST_DRIFT_MS=MIN_DRIFT_MS Planner=FaultPlanner check_support=require_fault_support"
    " load_own=load_custom_code",
    "config.campaign.toml_format": "campaign_text=format_campaign",
    "config.campaign.workload": "WorkloadPlan.read=from_json",
    "config.faults.kinds": "AT_SITE=SITE_SELECTOR_PREFIX"
    " FaultKind(for_s=default_duration_s,lasts=has_duration,select=default_selector)"
    " FaultKind.for_s=default_duration_s FaultKind.lasts=has_duration"
    " FaultKind.select=default_selector MALICE=BYZANTINE_KINDS MOMENTS=TRIGGERS"
    " Parameter=FaultParameter ROT_MOMENTS=BITROT_BOARD_STATES SELECTORS=SELECTOR_HELP"
    " WEAR_WAYS=WEAR_MODES",
    "config.faults.partitions": "Cut=LinkCut Names=BoardNames REST=ALL_OTHERS between=cuts_between_groups"
    " bridge=bridge_cuts bridge_cuts(others=non_voters) halves=split_into_halves"
    " isolate=isolation_cuts links_involving_boards(everybody=all_boards)"
    " majority_minority=split_majority_minority one_way=one_way_cuts ring=ring_cuts"
    " split_majority_minority(others=non_voters) touching=links_involving_boards",
    "config.faults.planned": "PlannedFault.to_document=to_json link_rules(names=all_boards)",
    "config.rig.boards": "COMPUTER=COMPUTER_MODEL CONSOLE=COMPUTER_CONSOLE_PATH GONE_AFTER_S=DEAD_PEER_TIMEOUT_S"
    " MOST_BOARDS=MAX_BOARDS Model=BoardModel RFC2217=RFC2217_PREFIX load_model=load_board_model"
    " model_name=read_model_name read_computers=read_computer_gateways",
    "config.rig.file": "choose_boards(campaign=campaign_name,learners=learner_count,serial_only=serial_only_count,"
    "voters=voter_count)",
    "config.rig.ledger": "Budget=WearBudget FlashWear=FlashWearCounter FlashWearCounter.by_board=erases_by_board"
    " FlashWearCounter.take=on_events Ledger=WearLedger TAKE_BACK=SET_ASIDE_BOARD_ADVICE"
    " WearBudget(most=limit,what=description,window=window_name) WearBudget.most=limit"
    " WearBudget.time_until_available_s(coming=planned_offsets_s,past=past_times_s)"
    " WearBudget.wait_s=time_until_available_s WearBudget.what=description"
    " WearBudget.window=window_name WearLedger.aside=set_aside_reasons"
    " WearLedger.count_erases=record_erases WearLedger.record_erases(erases=erases_by_board)"
    " WearLedger.refuse_cuts=require_cut_budget WearLedger.refuse_erases=require_erase_budget"
    " WearLedger.require_cut_budget(coming=planned_cuts,who=requester)"
    " WearLedger.require_erase_budget(coming=planned_erases,endurance=rated_erases,who=requester)"
    " WearLedger.set_aside=set_board_aside WearLedger.set_board_aside(why=reason)"
    " WearLedger.spend_cuts=record_power_cuts WearLedger.take_back=return_to_service"
    " power_budgets=power_cycle_budgets set_aside=read_set_aside_boards",
    "config.rig.lock": "DEFAULT_S=DEFAULT_LOCK_DURATION_S Lock=BenchLock"
    " acquire_lock(for_s=duration_s,process=for_process) describe=describe_lock"
    " held=hold_bench_lock holder=current_lock release=release_lock take=acquire_lock",
    "config.rig.outlets": "options_of=driver_option_names proves=describe_readback_guarantee",
    "config.rig.sites": "LONGEST_MS=MAX_LATENCY_MS Sites.among=restrict_to_boards Sites.at=boards_at_site"
    " Sites.between_ms=path_latency_ms Sites.from_document=from_json Sites.home=home_site"
    " Sites.map_boards(left=transform) Sites.neighbour=nearest_other_site Sites.path=broker_path"
    " Sites.routes=route_names Sites.to_document=to_json Sites.with_boards=map_boards"
    " check_boards=validate_site_boards routes_of=routes_config",
    "consistency.linearizability.formats": "RecordedEvent.found=mismatch_value",
    "consistency.linearizability.histories": "Judgement=LinearizabilityResult"
    " LinearizabilityResult(findings=key_results,operations=operation_count,took_s=elapsed_s)"
    " LinearizabilityResult.counter_example=format_counter_example"
    " LinearizabilityResult.failed=failed_keys"
    " LinearizabilityResult.findings=key_results"
    " LinearizabilityResult.given_up=undecided_keys"
    " LinearizabilityResult.operations=operation_count"
    " LinearizabilityResult.steps=step_count"
    " LinearizabilityResult.took_s=elapsed_s VERDICTS=VERDICT_BY_ANSWER"
    " document=result_to_json judge=check_file"
    " judge_file=check_with_guessed_model result_to_json(judgement=result)",
    "consistency.linearizability.keys": "Answer=SearchAnswer DEFAULT_STEPS=DEFAULT_STEP_BUDGET"
    " FIRST_SLICE=FIRST_TURN_STEPS Finding=KeyResult"
    " KeyResult(minimal=is_minimal,steps=step_count) KeyResult.minimal=is_minimal"
    " KeyResult.steps=step_count SHRINK_STEPS=MAX_SHRINK_STEPS Search=KeySearch"
    " check_key(steps=step_budget) check_keys(keys=calls_by_key,steps=step_budget)"
    " prune=drop_irrelevant_calls shrink=shrink_counter_example"
    " shrink_counter_example(steps=step_budget)",
    "consistency.linearizability.models": "ANY=ANY_VALUE Call(name=source) Call.name=source Model=SequentialModel"
    " REFUSED=ILLEGAL"
    " SequentialModel(looks=read_actions,made=written_value,observed=observed_values,parts=observes_substrings)"
    " SequentialModel(replaces=overwrite_actions)"
    " SequentialModel.looks=read_actions SequentialModel.made=written_value"
    " SequentialModel.observed=observed_values"
    " SequentialModel.parts=observes_substrings"
    " SequentialModel.replaces=overwrite_actions Step=StepFunction",
    "consistency.linearizability.recorded": "EXTENSIONS=FORMAT_BY_EXTENSION Event=RecordedEvent"
    " FormatError=HistoryFormatError READERS=PARSERS_BY_FORMAT"
    " Recorded=CallSource RecordedEvent(found=mismatch_value)"
    " TYPES=EVENT_TYPES read=read_calls read_calls(form=file_format)",
    "consistency.linearizability.search": "KeySearch.furthest=furthest_end KeySearch.go_on=resume"
    " KeySearch.resume(steps=max_steps) KeySearch.steps=step_count"
    " search_history(limit=max_steps)",
    "drivers.command": "Command=CommandDriver STATES=STATE_BY_OUTPUT",
    "drivers.labgrid": "PROGRAM=POWER_SCRIPT",
    "drivers.shelly": "Shelly.first=is_generation_1",
    "drivers.tasmota": "Tasmota.mqtt=uses_mqtt",
    "errors": "ANSWERS=ADVICE_BY_ERRNO ELSEWHERE=WRITABLE_FOLDER_ADVICE"
    " HealError(again=retry_command,left=failures,sentence=message) ROOM=FREE_SPACE_ADVICE Result=ResultT"
    " describe_disk_error(place=fallback_path) each=run_all_collecting_errors"
    " join_with_cleanup_error(left=cleanup_error) place_for=require_writable_file"
    " refusal=describe_disk_error",
    "execution.load.slots": "ClientSlot(gossip=is_gossip,requests=request_count,seen=last_values)"
    " ClientSlot.gossip=is_gossip ClientSlot.requests=request_count ClientSlot.seen=last_values"
    " Slot=ClientSlot",
    "execution.load.requests": "FINAL_PAUSE_S=FINAL_READ_RETRY_S FINAL_READ_S=FINAL_READ_TIMEOUT_S"
    " Pending=PendingOperation"
    " PendingOperation(done=on_done,sent=send_count) PendingOperation.done=on_done"
    " PendingOperation.sent=send_count REFUSALS=REJECTION_STATUSES"
    " TRY_S=ATTEMPT_TIMEOUT_S",
    "execution.clients": "Workload(bed=topic_prefix,numbers=names_by_number,try_s=attempt_timeout_s)"
    " Workload.bed=topic_prefix Workload.final_reads=run_final_reads"
    " Workload.run_final_reads(within_s=timeout_s)",
    "execution.cluster_state": "ClusterState.ahead_ms=sample_clock_offset ClusterState.boot=last_boot_event"
    " ClusterState.boots=boot_numbers ClusterState.degraded=degraded_reason"
    " ClusterState.sample_clock_offset(within_s=timeout_s) ClusterState.take=on_events"
    " ClusterState.wait=wait_until ClusterState.wait_for_equal_digests(within_s=timeout_s)"
    " ClusterState.wait_for_moment=wait_for_trigger"
    " ClusterState.wait_for_one_digest=wait_for_equal_digests"
    " ClusterState.wait_for_trigger(moment=trigger,within_s=timeout_s)"
    " ClusterState.wait_until(within_s=timeout_s) MOMENTS=TRIGGERS Watch=ClusterState",
    "execution.faults.brokers": "BROKER_WITHIN_S=BROKER_TIMEOUT_S JOINED_WITHIN_S=RECONNECT_TIMEOUT_S"
    " MOST_MS=MAX_BRIDGE_LATENCY_MS PROBE_WITHIN_S=PROBE_TIMEOUT_S run=run_broker_fault"
    " run_broker_fault(life=active)",
    "execution.faults.flash_clock_heap": "HEADER_BYTES=BLOCK_HEADER_BYTES MAGIC=JOURNAL_BLOCK_MAGIC"
    " RECORD_BYTES=FRAME_HEADER_BYTES"
    " choose_bit_flips(bits=bit_count,draw=seed) rotten=choose_bit_flips"
    " run=run_flash_clock_or_heap_fault"
    " run_flash_clock_or_heap_fault(life=active)",
    "execution.faults.injector": "FaultInjector.abandon=abort FaultInjector.holds=power_holds"
    " FaultInjector.note=record_stage FaultInjector.switching=lock_switches"
    " Injector=FaultInjector",
    "execution.faults.links": "LOOK_S=POLL_INTERVAL_S cuts_everything=blocks_all_messages"
    " link_proven=is_link_fault_proven link_rules_applied(life=active) run=run_link_fault"
    " run_link_fault(life=active) standing=link_rules_applied",
    "execution.faults.holds": "Holds.held=held_boards",
    "execution.faults.radio": "BACK_WITHIN_S=RECONNECT_TIMEOUT_S BrokerListener.hear=on_message"
    " BrokerListener.heard_since=boards_active_since"
    " BrokerListener.silent_s=silence_duration_s BrokerListener.wait_for=wait_for_traffic"
    " BrokerListener.wait_for_traffic(within_s=timeout_s) Ears=BrokerListener"
    " HEARD_WITHIN_S=TRAFFIC_TIMEOUT_S LOOK_S=POLL_INTERVAL_S PROOF_WITHIN_S=PROOF_TIMEOUT_S"
    " SILENT_S=MIN_SILENCE_S run=run_radio_fault run_radio_fault(life=active)",
    "execution.recording.contents": "Contents=MessageStore HEADER=HEADER_FIELD_COUNT Hearing=MessageResolver"
    " Message=TappedMessage MessageResolver(contents=message_store)"
    " MessageResolver.of=resolve_payloads MessageStore.by_crc=find_by_crc"
    " MessageStore.find_by_sequence_delta(heard=last_received,on=sequence_delta)"
    " MessageStore.following=find_by_sequence_delta Missing=MissingMessageError"
    " TappedMessage(life=boot_messages,place=tap_index)"
    " TappedMessage.life=boot_messages TappedMessage.place=tap_index"
    " numbered=read_boot_and_sequence",
    "execution.recording.firmware": "STARTED=FIRMWARE_VARIABLE in_place=is_imported installed=is_using_installed"
    " is_recorded=has_recorded_firmware run_with=run_with_firmware",
    "execution.recording.recording": "BoardRecord(document=config) BoardRecord.document=config"
    " BootRecord(hole=gap_offset,stored=stored_state) BootRecord.hole=gap_offset"
    " BootRecord.inputs=input_count BootRecord.stored=stored_state"
    " FLIGHT=FLIGHT_EVENT Recording(source=source_hash) Recording.source=source_hash"
    " genesis=genesis_journal genesis_journal(document=config)"
    " packing_width(document=config) read=read_recording width_in=packing_width",
    "execution.recording.stream": "Entry=StreamEntry INPUTS=INPUT_KINDS Stored=StoredState"
    " StoredState(recent=recent_values) StoredState.recent=recent_values"
    " StreamEntry(end=end_offset,on=sequence_delta) StreamEntry.end=end_offset"
    " StreamEntry.on=sequence_delta parse=parse_steps parse_stored=parse_stored_state",
    "execution.recording.tap": "BOARDS=BOARDS_FILE EPOCH=ZIP_EPOCH FOLDER=FLIGHT_FOLDER FlightRecord=RecordingWriter"
    " Record=TapRecord RecordingWriter.add_board(document=config)"
    " RecordingWriter.board=add_board RecordingWriter.message=record_message"
    " RecordingWriter.piece=record_chunk RecordingWriter.record_chunk(at=offset)"
    " TAP=TAP_FILE piece_of=unpack_chunk read_boards=read_board_configs",
    "execution.saved_state": "ASK_AGAIN_S=RESEND_INTERVAL_S CLIENT=HOST_CLIENT_ID MOST_PAGES=MAX_PAGES"
    " Restoration=RestoreResult SavedState.check=checksum SavedState.content=decoded_content"
    " SavedState.options=recovery_options StateClient(bed=topic_prefix)"
    " StateClient.decides=probe_quorum StateClient.give=send_state"
    " StateClient.probe_quorum(name=board,within_s=timeout_s)"
    " StateClient.send_state(name=board,within_s=timeout_s)",
    "execution.session": "AFTERWARDS_S=POST_HEAL_LOAD_S COLLECT_WITHIN_S=COLLECT_TIMEOUT_S"
    " LOOK_S=POLL_INTERVAL_S Record=RunRecorder Session=RunSession cluster_of=cluster_id_for_seed",
    "execution.base_session": "SessionTestbed(watch=cluster_state) SessionTestbed.watch=cluster_state",
    "hardware.flashing.board_image": "FEWEST_BLOCKS=MIN_BLOCKS journal_image=build_journal_image"
    " littlefs_image=build_littlefs_image read_image=read_littlefs_image",
    "hardware.flashing.build": "ENTRY=ENTRY_FILES FLAGS=COMPILER_FLAGS"
    " WORKERS=COMPILE_WORKER_COUNT build=build_firmware"
    " build_firmware(own=custom_protocols,whole=unstripped)",
    "hardware.flashing.chip_image": "Done=WrittenImages FAMILY=ESP32_IMAGE_OFFSETS PICO=RP2_CHIPS"
    " WITHIN_S=MAX_SILENCE_S WrittenImages.digest=image_digest"
    " WrittenImages.forget=remove_entry WrittenImages.has=has_image"
    " WrittenImages.keep=record_image"
    " write_images(done=written)",
    "hardware.flashing.console": "LEAVE=EXIT_KEY QUIET_S=SILENCE_TIMEOUT_S execute=execute_program"
    " interact=run_console",
    "hardware.flashing.flash": "SETTLE_S=BOOT_SETTLE_S Session=FlashSession WORKERS=MAX_PARALLEL_BOARDS"
    " flash=flash_boards raise_failures=raise_if_flash_failed",
    "hardware.flashing.flash_program": "LOOK=LIST_FILES_CODE SERVE=COMMAND_LOOP_CODE WRITE=WRITE_FILES_CODE",
    "hardware.flashing.next_release": "CHANGES=SOURCE_REPLACEMENTS MORE_FIELDS=EXTRA_FIELDS NEWS=NEW_MESSAGE_KIND"
    " as_next=convert_to_next_format make=write_next_release",
    "hardware.flashing.prompt": "ANSWER_WITHIN_S=ANSWER_TIMEOUT_S BANNER_WITHIN_S=BANNER_TIMEOUT_S"
    " BoardPrompt.expect_character(mark=expected) BoardPrompt.read_mark=expect_character"
    " BoardPrompt.run=start_program BoardPrompt.run_at_once=interrupt_and_start_program"
    " END=CTRL_D OPEN_WITHIN_S=OPEN_TIMEOUT_S PROMPT_WITHIN_S=PROMPT_TIMEOUT_S"
    " STARTS=MAX_START_ATTEMPTS START_WITHIN_S=START_TIMEOUT_S"
    " WRITE_WITHIN_S=WRITE_TIMEOUT_S",
    "hardware.flashing.session": "FlashSession.run=flash_board",
    "hardware.flashing.short_names": "Edit=SourceEdit Module=ModuleNames"
    " ModuleNames(bases=base_modules,fixed=fixed_names,globals=private_globals,names=bare_names)"
    " ModuleNames(private=private_members) ModuleNames.bases=base_modules"
    " ModuleNames.fixed=fixed_names ModuleNames.globals=private_globals"
    " ModuleNames.names=bare_names ModuleNames.private=private_members"
    " shorten_names(entry=entry_sources) shortened=shorten_names",
    "hardware.flashing.strip_schema": "CORE=CORE_FOLDER FIELD=FIELD_NAME SCHEMA=SCHEMA_PATH fold=inline_constants"
    " inline_constants(numbers=constants,own=bare_names) slim=strip_row_names"
    " slimmed=strip_schemas"
    " strip_row_names(left_out=unloaded_kinds,named=runtime_fields)"
    " strip_schemas(entry=entry_sources)",
    "hardware.flashing.syntax": "parse=parse_module",
    "hardware.flashing.uf2": "FAMILIES=FAMILY_IDS INFO=INFO_FILE check=validate_uf2 copy=copy_to_drive"
    " copy_to_drive(gone_within_s=restart_timeout_s) drives=find_uf2_drives to_uf2=encode_uf2"
    " validate_uf2(name=file_name)",
    "hardware.gateway.certificates": "access_list=format_access_list format_access_list(bed=topic_prefix)"
    " make_authority=ensure_authority_certificate"
    " make_passwords=add_missing_passwords make_server=ensure_server_certificate"
    " private=write_private_file",
    "hardware.gateway.computers": "ADVICE=INSTALL_ADVICE AGAIN_S=RETRY_INTERVAL_S ComputerBoards.set_up=set_up_boards"
    " ComputerBoards.why_missing=explain_missing_ports Computers=ComputerBoards"
    " JIG=JIG_COMMANDS NAME=SERVICE_NAME OLDEST_MICROPYTHON=MIN_MICROPYTHON_VERSION"
    " REFUSES_S=REFUSED_LOGIN_TIMEOUT_S micropython_of=find_remote_micropython"
    " setup_computer(tools=tools_folder) wait_for_computer(within_s=timeout_s)",
    "hardware.gateway.connection": "Away=GatewayUnreachableError BACKSTOP_S=HOST_TIMEOUT_MARGIN_S"
    " CommandStream.complaint=read_stderr ENDED_BY_TIMEOUT=TIMEOUT_EXIT_CODES"
    " GRACE_S=KILL_GRACE_S LOOK_AT=CONNECTION_ADVICE MOST_SESSIONS=MAX_SESSIONS"
    " NO_ROOM_PAUSE_S=SESSION_RETRY_S SshGateway.stream=open_stream"
    " Stream=CommandStream lasting=interactive_shell_line"
    " quoted=shell_line_with_timeout",
    "hardware.gateway.leases": "GatewayLeases.apply_change(how=change,things=targets)"
    " GatewayLeases.clear=clear_changes"
    " GatewayLeases.clear_changes(things=targets,unless=still_needed)"
    " GatewayLeases.counts=read_counters GatewayLeases.read_counters(things=targets)"
    " GatewayLeases.set=apply_change LeaseTarget(what=target) LeaseTarget.what=target"
    " Leased=LeaseTarget NOT_STANDING=LEASE_ENDED_EXIT_CODE TIMEOUT_S=LEASE_TOOL_TIMEOUT_S",
    "hardware.gateway.renewals": "AGAIN_S=RETRY_INTERVAL_S ENDS_WITHIN_S=CLOSE_TIMEOUT_S"
    " IN_ONE_LEASE=RENEWALS_PER_LEASE LeaseRenewer.failed=failure_reason"
    " Renewal=LeaseRenewal Renewals=LeaseRenewer",
    "hardware.gateway.serial_tunnel": "FIRST_WITHIN_S=PORT_TIMEOUT_S HEAD=FRAME_HEADER"
    " MOST_WAITING=MAX_BUFFERED_BYTES PIECE=CHUNK_BYTES"
    " SerialTunnel(patience_s=unreachable_timeout_s) SerialTunnel.plug=set_plugged"
    " SerialTunnel.wait_for=wait_for_ports",
    "hardware.gateway.service": "ADVICE=SYSTEMD_ADVICE OLDEST_PYTHON=MIN_PYTHON_VERSION"
    " STARTS_WITHIN_S=START_TIMEOUT_S Service=SystemdService"
    " SystemdService(variables=environment) SystemdService.text=unit_text"
    " SystemdService.variables=environment python_of=find_python"
    " quote_unit_word(command=in_command) unit_folder=find_unit_folder"
    " word=quote_unit_word",
    "hardware.gateway.setup": "NO_SPACE=NO_SPACE_MESSAGE ON_GATEWAY=ON_GATEWAY_FOLDER PIECE=CHUNK_CHARACTERS"
    " PROGRAMS=REQUIRED_PROGRAMS control_command=control_command_path"
    " lacks_netem=missing_netem_warning lay_down=install_files lease_tool=lease_tool_path"
    " serial_agent=serial_agent_path",
    "hardware.transport.bridge": "ACCEPT_WITHIN_S=ACCEPT_TIMEOUT_S"
    " BoardBridge(bed=topic_prefix,stands_in=is_fallback,voter=is_voter)"
    " BoardBridge.bed=topic_prefix BoardBridge.dropped=dropped_count"
    " BoardBridge.relay_up=relay_to_broker BoardBridge.relayed_down=relayed_down_count"
    " BoardBridge.relayed_up=relayed_up_count BoardBridge.stands_in=is_fallback",
    "hardware.transport.broker_keys": "BrokerCredentials.context=ssl_context BrokerKey=BrokerCredentials"
    " add=register_credentials find=find_credentials"
    " register_credentials(key=credentials)",
    "hardware.transport.cable": "Cable(log=log_path) Cable.counts=traffic_counts Cable.damaged=damaged_frame_count"
    " Cable.dropped=dropped_frame_count Cable.expect=open_when_present"
    " Cable.look=poll_port Cable.losses=port_loss_count Cable.send=send_frame"
    " IDLE_S=IDLE_FLUSH_S SILENT_S=SILENCE_TIMEOUT_S",
    "hardware.transport.cables": "CALL_WITHIN_S=CALL_TIMEOUT_S LOOK_EVERY_S=POLL_INTERVAL_S"
    " OPEN_WITHIN_S=OPEN_TIMEOUT_S Result=CallResult SerialHub.counts=traffic_counts"
    " SerialHub.reclaim=reclaim_port SerialHub.release=release_port"
    " SerialHub.wait_for_port_state(within_s=timeout_s)"
    " SerialHub.wait_for_silence(for_s=silence_s,within_s=timeout_s)"
    " SerialHub.wait_open=wait_for_port_state SerialHub.wait_silent=wait_for_silence",
    "hardware.transport.host_lag": "BOUND_S=MAX_LAG_S HostLag=HostLagMonitor HostLagMonitor.arrived=on_probe_returned"
    " HostLagMonitor.found=lag_summary HostLagMonitor.lost=discard_probes"
    " HostLagMonitor.probe=send_probe Late=LagInterval"
    " MOST_UNDER_WAY=MAX_PROBES_IN_FLIGHT PERIOD_S=PROBE_INTERVAL_S",
    "hardware.transport.mqtt": "Connect=Connector Connection=BrokerConnection Handler=MessageHandler"
    " ManyConnections=MultiBrokerConnection MqttConnection.ready=is_ready"
    " MqttConnection.wait_ready=wait_until_ready"
    " MqttConnection.wait_until_ready(within_s=timeout_s)"
    " MultiBrokerConnection.ready=is_ready OPEN_WITHIN_S=OPEN_TIMEOUT_S"
    " broker_connector(within_s=timeout_s) by_broker=broker_connector"
    " by_brokers=multi_broker_connector connect_to_brokers(within_s=timeout_s)"
    " connected=connect_to_brokers multi_broker_connector(within_s=timeout_s)",
    "hardware.transport.telemetry": "Callback=EventCallback MAX_MALFORMED=MAX_STORED_MALFORMED"
    " MOST_KEPT=MAX_EVENTS_IN_MEMORY Telemetry(bed=topic_prefix)"
    " Telemetry.acknowledged=acknowledged_position Telemetry.bed=topic_prefix"
    " Telemetry.connected=is_connected Telemetry.mark=current_position"
    " Telemetry.wait_for=wait_for_event",
    "history.events": "BootArrivals(beyond=out_of_order,contiguous=serial_contiguous_through,last=last_by_channel)"
    " BootArrivals(left_by_mqtt=sent_by_mqtt,lost=overwritten_spans,upto=contiguous_through)"
    " BootArrivals.beyond=out_of_order BootArrivals.contiguous=serial_contiguous_through"
    " BootArrivals.follow=record_serial_frame BootArrivals.has=has_arrived"
    " BootArrivals.has_arrived(number=sequence) BootArrivals.last=last_by_channel"
    " BootArrivals.left_by_mqtt=sent_by_mqtt BootArrivals.lost=overwritten_spans"
    " BootArrivals.missing=lost_spans BootArrivals.note=record_arrival"
    " BootArrivals.record_arrival(number=sequence)"
    " BootArrivals.record_serial_frame(previous=previous_sequence)"
    " BootArrivals.upto=contiguous_through BootRecord=BootArrivals"
    " EventArrivalTracker.acknowledged=serial_acknowledgement EventArrivalTracker.add=add_events"
    " EventArrivalTracker.add_events(decoded=decoded_events,previous=previous_sequence)"
    " EventArrivalTracker.boots=ordered_boots EventArrivalTracker.gaps=find_gaps"
    " EventArrivalTracker.in_order=sort_events EventRecord=EventArrivalTracker",
    "history.folder": "RunFolder.write_document=write_json SAME_COUNT=BOOT_SERIES_GAP"
    " connect_events=create_events_view convert_events=convert_events_to_parquet load=load_history"
    " order_events=sort_events read_document=read_json_object",
    "history.writer": "MOST_AT_ONCE=MAX_EVENTS_PER_WRITE MOST_WAITING=MAX_PENDING_EVENTS PAUSE_S=BATCH_INTERVAL_S"
    " as_lines=encode_event_lines",
    "labs.backup": "Backup.newest=newest_board_and_state FORMAT=FORMAT_VERSION MANIFEST=MANIFEST_FILE"
    " SEAL=CHECKSUM_KEY create_backup(facts=metadata) make=create_backup read=read_backup"
    " write=write_backup",
    "labs.bench": "BENT_BY_TC=TC_FAULT_KINDS ISOLATE=ISOLATION_METHODS",
    "labs.bench.access_points": "ALL=WILDCARD AccessPointControl.forget=forget_rules"
    " AccessPointControl.takes=can_apply AccessPoints=AccessPointControl",
    "labs.bench.budgets": "CUTS_ONCE=SINGLE_CUT_KINDS count_flash=record_flash_erases endurance=lifetime_erase_limit"
    " lifetime_erase_limit(model=model_name) refuse_cuts=require_cut_budget"
    " refuse_flash=require_erase_budget",
    "labs.bench.jig": "Jig(home=board_gateways,own=computer_templates) JigCable(by_hand=emulated_cables)"
    " JigStorage(powered=filter_powered_boards,wiped=on_wiped)",
    "labs.bench.lab": "BenchLab.board_files=extra_board_files BenchLab.bridge=mark_serial_only"
    " BenchLab.document=description BenchLab.enumerated=is_enumerated"
    " BenchLab.gateways_of=gateways_for_board BenchLab.missing_ports=wait_for_ports"
    " BenchLab.switches=open_switches Gateways=GatewayGroup",
    "labs.bench.links": "BenchLink(holders=lease_holders,ways=mechanisms) BenchLink.renewal_failed=renewal_failure"
    " Holder=LeaseHolder Isolation=NftablesIsolation LinkMechanism.forget=forget_rules"
    " LinkMechanism.takes=can_apply NftablesIsolation(home=board_gateways)"
    " NftablesIsolation.forget=forget_rules NftablesIsolation.takes=can_apply RULESET=NFT_RULESET"
    " TABLE=NFT_TABLE_SETUP Way=LinkMechanism nft_add_command(name=set_name)"
    " nft_remove_command(name=set_name) nft_renew_command(name=set_name,packets=packet_counts)"
    " read_elements=parse_nft_elements remove_elements=nft_remove_command"
    " renew_elements=nft_renew_command set_elements=nft_add_command",
    "labs.bench.links_service": "ARCHIVE=ARCHIVE_FILE ENTRY=ENTRY_SCRIPT FOUNDED=FIXED_ZIP_DATE NAME=SERVICE_NAME"
    " PACKAGE=PACKAGE_FOLDER PARTS=PROXY_MODULES archive=build_proxy_archive"
    " files=proxy_files folder_of=proxy_folder proxy_files(secrets=secrets_folder)"
    " proxy_settings(bed=topic_prefix) service=proxy_service settings=proxy_settings"
    " setup_links=install_link_proxy",
    "labs.bench.power": "BenchPower(enumerated=is_enumerated) BenchPower.cut_ns=switched_at_ns"
    " BenchPower.starts=power_on_counts BenchPower.switch_only=switch_without_waiting"
    " Feed=PowerFeed GOES_SILENT_WITHIN_S=COMPUTER_LOSS_TIMEOUT_S"
    " LEAVES_WITHIN_S=PORT_LOSS_TIMEOUT_S LOOK_S=POLL_INTERVAL_S Switch=PowerSwitch",
    "labs.bench.qualify": "BROWN_OUT=BROWN_OUT_PATTERN Finding=OutletFinding LOAD_S=LOAD_TEST_S"
    " LOOK_S=POLL_INTERVAL_S RESTS_S=PAUSE_BETWEEN_BOARDS_S SETTLES_WITHIN_S=SETTLE_TIMEOUT_S"
    " SILENT_WITHIN_S=COMPUTER_LOSS_TIMEOUT_S TAIL_BYTES=CONSOLE_TAIL_BYTES"
    " qualify=qualify_outlets"
    " qualify_outlets(computers=computer_boot_timeouts_s,enumerated=is_enumerated)"
    " refuse_unproven=require_proven_outlets result_path=qualification_path"
    " run_hub_load_test(computers=computer_boot_timeouts_s,enumerated=is_enumerated,port=port_for_board)"
    " under_load=run_hub_load_test unproven=unproven_outlets write_result=write_qualification",
    "labs.bench.traffic_shaping": "ALL=WILDCARD Shaper=TrafficShaper TrafficShaper(home=gateway_names)"
    " TrafficShaper.forget=forget_rules TrafficShaper.takes=can_apply"
    " WORDS=ACTION_ARGUMENTS",
    "labs.cluster_file": "FILE=FILE_NAME Incarnation.settings=board_settings forget=remove_incarnation"
    " read=read_incarnation write=write_incarnation",
    "labs.desk.discover": "BY_ID=BY_ID_FOLDER Found=DiscoveredBoard PI_MAKERS=PI_MAC_PREFIXES"
    " discover=discover_boards discover_boards(known=known_addresses)"
    " format_board_tables(found=boards) model_of=guess_model_from_port_name"
    " parse_pi_addresses(neighbours=neighbour_table) pi_addresses=parse_pi_addresses"
    " tables=format_board_tables",
    "labs.doctor": "ANSWER_WITHIN_S=ANSWER_TIMEOUT_S broker=check_broker_installed"
    " broker_answers=check_broker_reachable check_netem(name=gateway_name) compiler=check_compiler"
    " computer=check_computer gateway=check_gateway lab=check_lab micropython=check_micropython"
    " netem=check_netem port_at_gateway=check_port_at_gateway qualified=check_qualification"
    " serial_port=check_serial_port sshd=check_sshd",
    "labs.healing": "AGAIN_S=RETRY_INTERVAL_S WITHIN_S=RETRY_TIMEOUT_S",
    "labs.kinds": "open_testbed(weather=noise)",
    "labs.open_rig": "BoardEndpoints(serial=serial_port) BoardEndpoints.serial=serial_port BoardPlace=BoardEndpoints"
    " MOST_VOTERS=MAX_VOTERS OpenRig.attach=attach_lab"
    " OpenRig.build_flash_targets(configuration=config_for_board,own=custom_protocols)"
    " OpenRig.configuration=board_config OpenRig.flash_targets=flash_targets_outside_run"
    " OpenRig.flash_targets_outside_run(also=extra_protocols) OpenRig.heals=heal_command"
    " OpenRig.places=endpoints OpenRig.settle=wait_for_powered_ports"
    " OpenRig.targets=build_flash_targets OpenRig.write=write_flash_targets"
    " OpenRig.write_flash_targets(how=options) apply_link_fault(hand=open_rig) bend=apply_link_fault"
    " by_hand=board_roles_outside_run heal_rig(opened=open_rig,within_s=timeout_s)",
    "labs.restore": "ADMITTED_WITHIN_S=ADMISSION_TIMEOUT_S ANSWERS_WITHIN_S=ANSWER_TIMEOUT_S"
    " BOOTS_WITHIN_S=BOOT_TIMEOUT_S DECIDES_WITHIN_S=DECISION_TIMEOUT_S"
    " DESCRIBES_WITHIN_S=DESCRIBE_TIMEOUT_S GIVEN_WITHIN_S=TRANSFER_TIMEOUT_S"
    " OPENS_WITHIN_S=PORT_OPEN_TIMEOUT_S OTHER_CLUSTER=OTHER_CLUSTER_HINT Report=RestoreReport"
    " RunningRig.firmware_of=query_firmware_hashes kept_rig=load_persistent_rig"
    " nothing_later=require_no_later_state"
    " require_no_later_state(height=backup_height,later=current_heights) restore_all=restore_cluster"
    " restore_boards(chosen=chosen_boards,scratch=scratch_directory,source=source_board)"
    " restore_cluster(scratch=scratch_directory,source=source_board) restore_some=restore_boards"
    " save=save_backup save_backup(chosen=chosen_boards,scratch=scratch_directory)",
    "labs.simulated.board": "SimBoard(about=firmware_info,document=config,parts=factories) SimBoard.exit=exit_reason"
    " SimBoard.life=generation SimBoard.power_off_after_effects(effects=effect_count)"
    " SimBoard.power_off_within=power_off_after_effects SimBoard.press=set_memory_pressure"
    " SimBoard.requests_left=allocations_left SimBoard.requests_refused=failed_allocations"
    " SimBoard.set_memory_pressure(after=allowed_allocations) SimBoard.starts=power_on_count"
    " SimBoard.upgrade=imitate_next_release World=BoardWorld",
    "labs.simulated.conditions": "MOST_REQUESTS=MAX_ALLOCATIONS",
    "labs.simulated.engine": "Engine=SimEngine SimEngine.at=call_at SimEngine.calls=executed_call_count"
    " SimEngine.idle=is_idle SimEngine.run=run_until",
    "labs.simulated.flash": "BLOCKS=DEFAULT_BLOCK_COUNT PowerLost=PowerLostError SimFlash.armed=is_cut_armed"
    " SimFlash.cut=arm_power_cut SimFlash.erases=erase_count"
    " SimFlash.fail_operations(sectors=blocks,way=failure_mode) SimFlash.flip=flip_bit"
    " SimFlash.operations=operation_count SimFlash.programs=program_count"
    " SimFlash.refuse=fail_operations SimFlash.refused=failed_operation_count"
    " SimFlash.sectors=failing_blocks SimFlash.way=failure_mode SimFlash.worn=worn_blocks",
    "labs.simulated.network": "Hop=NetworkHop MOST_HELD=MAX_HELD_MESSAGES Network=SimNetwork"
    " NetworkNoise.calm=is_disabled ONE=SINGLE_BROKER"
    " Packet(holders=holding_rules,seen=seen_rules) Packet.holders=holding_rules"
    " Packet.seen=seen_rules Parcel=Packet SimNetwork(weather=noise)"
    " SimNetwork.answers=is_broker_answering SimNetwork.apply=apply_link_rules"
    " SimNetwork.bridge=bridge_between SimNetwork.bridge_between(between=site_pair)"
    " SimNetwork.clear=clear_link_rules SimNetwork.counts=link_counts"
    " SimNetwork.cut=cut_bridge SimNetwork.cut_bridge(between=site_pair)"
    " SimNetwork.join=restore_bridge SimNetwork.kill=kill_broker SimNetwork.lost=lost_count"
    " SimNetwork.on_broker=on_broker_change SimNetwork.parted=cut_uplinks"
    " SimNetwork.restore_bridge(between=site_pair) SimNetwork.sent=sent_count"
    " SimNetwork.stall=stall_broker SimNetwork.stalled=is_any_broker_stalled"
    " SimNetwork.start=start_broker SimNetwork.struck=affected_messages"
    " SimNetwork.up=is_any_broker_up SimNetwork.weather=noise Struck=AffectedMessage"
    " Weather=NetworkNoise",
    "labs.simulated.runs": "MemoryRecord=InMemoryRunRecorder",
    "labs.simulated.tasks": "Deadlock=DeadlockError VirtualClock.failed=on_task_failed VirtualClock.hub=hub_greenlet"
    " VirtualClock.park=park_task",
    "labs.simulated.testbed": "MOST_EFFECTS=MAX_EFFECTS_BEFORE_CUT SILENCE_LOOK_S=SILENCE_POLL_S"
    " SimBroker=SimBrokerSwitch SimBrokerSwitch(switch=context)"
    " SimBrokerSwitch.cut=cut_bridge SimBrokerSwitch.join=restore_bridge"
    " SimBrokerSwitch.part=cut_uplinks SimBrokerSwitch.rejoin=restore_uplinks"
    " SimCable=SimCableSwitch SimCableSwitch(switch=context) SimLink=SimLinkSwitch"
    " SimLinkSwitch(switch=context) SimPower=SimPowerSwitch SimPowerSwitch(switch=context)"
    " SimStorage=SimStorageSwitch SimStorageSwitch(switch=context)"
    " SimSwitchContext.wait=wait_for_switching Switch=SimSwitchContext",
    "labs.simulated.transcript": "BoardTranscript(document=config) BoardTranscript.given=record_call"
    " BoardTranscript.note=append_item BoardTranscript.parts=recording_factories"
    " BoardTranscript.record_call(payload=build_payload) Parts=BoardFactories"
    " RECEIVED_HEAD=RECEIVE_HEADER_BYTES RecordedFlash.flip=flip_bit"
    " Recorder=TranscriptRecorder Transcript=BoardTranscript"
    " TranscriptRecorder.create_recording_factories(document=config)"
    " TranscriptRecorder.parts=create_recording_factories asked=encode_flash_request"
    " messages_of=received_messages output_hash=hash_node_output",
    "labs.simulated.uplink": "LAST_RETRY_MS=MAX_RETRY_MS MOST_UNACKNOWLEDGED=MAX_UNACKNOWLEDGED"
    " SimUplink(home=home_site) SimUplink.boot=reset_at_boot"
    " SimUplink.heard=on_message_received SimUplink.lose_power=on_power_lost"
    " SimUplink.on_publish_acknowledged(life=generation,packet=packet_id)"
    " SimUplink.published=on_publish_acknowledged Uplink=SimUplink",
    "labs.simulated.world": "SimConnection=SimClientConnection"
    " SimWorld(bed=topic_prefix,parts=factories,weather=noise) SimWorld.bed=topic_prefix"
    " SimWorld.command=send_client_request SimWorld.connect=connect_client"
    " SimWorld.control=send_control_message SimWorld.disconnect=disconnect_client"
    " SimWorld.ears=send_listeners SimWorld.on_power=power_change_listener"
    " SimWorld.part=cut_uplinks SimWorld.rejoin=restore_uplinks"
    " SimWorld.reset_connections=apply_connection_resets firmware_hash=combined_firmware_hash"
    " firmware_hashes=firmware_file_hashes",
    "labs.testbed": "CABLE_WITHIN_S=PORT_TIMEOUT_S POWER_LOOK_S=POWER_POLL_INTERVAL_S Testbed.began_ns=started_ns"
    " Testbed.broker_of_site_answers=wait_for_site_broker Testbed.command=send_command"
    " Testbed.configuration_of=prepare_board_config Testbed.crosses=probe_bridge"
    " Testbed.flashed=flashed_hashes Testbed.flight=recording_writer"
    " Testbed.hand_over=request_hand_over Testbed.heals=heal_command Testbed.loaded=loaded_protocols"
    " Testbed.monitor_traffic(hear=on_message) Testbed.overhear=monitor_traffic"
    " Testbed.own=custom_protocols Testbed.port_gone=wait_for_port_loss"
    " Testbed.probe_bridge(within_s=timeout_s) Testbed.send_command(fields=build_fields)"
    " Testbed.set_behaviour(split=victims) Testbed.silent=wait_for_silence"
    " Testbed.states=create_state_client Testbed.turn=set_behaviour Testbed.upgrade=prepare_upgrade"
    " Testbed.uplink_answers=is_uplink_answering Testbed.wait_for_port_loss(within_s=timeout_s)"
    " Testbed.wait_for_silence(within_s=timeout_s) Testbed.wait_for_site_broker(within_s=timeout_s)"
    " Testbed.watch=cluster_state without_password=redact_passwords",
    "labs.virtual.lab": "BenchOptions.words=to_argv COMMAND=LAB_COMMAND END_WITHIN_S=STOP_TIMEOUT_S"
    " GATEWAYS=GATEWAY_NAMES LabOptions.words=to_argv START_WITHIN_S=START_TIMEOUT_S"
    " Say=LineCallback VirtualLab(owner=owner_fd) VirtualLab.document=description"
    " VirtualLab.routes=broker_addresses_for_board VirtualLab.sites=site_broker_addresses"
    " distribute_boards_over_gateways(count=gateway_count) down=stop_persistent_lab"
    " spread=distribute_boards_over_gateways start_persistent_lab(say=on_progress)"
    " status=lab_status up=start_persistent_lab",
    "labs.virtual.switches": "LabControl=LabControlClient LabControlClient.ask=request"
    " LabControlClient.ask_by_board=request_per_board LabControlClient.request(words=args)"
    " LabControlClient.request_per_board(words=args) MOST_BITS=MAX_BITS_PER_COMMAND"
    " TIMEOUT_S=COMMAND_TIMEOUT_S VirtualBroker=VirtualBrokerSwitch"
    " VirtualBrokerSwitch.cut=cut_bridge VirtualBrokerSwitch.join=restore_bridge"
    " VirtualBrokerSwitch.part=cut_uplinks VirtualBrokerSwitch.rejoin=restore_uplinks"
    " VirtualCable=VirtualCableSwitch VirtualConditions.looks=sample_clocks"
    " VirtualLink=VirtualLinkSwitch VirtualPower=VirtualPowerSwitch"
    " VirtualStorage=VirtualStorageSwitch lab_gateway_spec(document=description)"
    " lab_switches=open_lab_switches open_lab_switches(document=description)",
    "on_gateway.board_agent": "BOOT=BOOT_SCRIPT Board=BoardAgent BoardAgent.cause=reset_cause"
    " BoardAgent.console=console_master BoardAgent.end=kill_interpreter"
    " BoardAgent.forward=send_to_interpreter BoardAgent.from_board=relay_from_board"
    " BoardAgent.from_host=relay_from_host BoardAgent.hide_port=unpublish_port"
    " BoardAgent.look=supervise_interpreter BoardAgent.looks=deadlock_check_times_s"
    " BoardAgent.obey=handle_firmware_requests BoardAgent.on=is_powered"
    " BoardAgent.pipe=request_pipe BoardAgent.port_end=port_slave BoardAgent.ready=is_ready"
    " BoardAgent.said=partial_request BoardAgent.show_port=publish_port"
    " BoardAgent.start=start_interpreter BoardAgent.to_board=bytes_to_board"
    " BoardAgent.to_host=bytes_to_host BoardAgent.until_next_look=seconds_until_supervision"
    " LOOKS_AFTER_S=DEADLOCK_CHECK_DELAYS_S MOST_TO_BOARD=MAX_BYTES_TO_BOARD"
    " MOST_TO_HOST=MAX_BYTES_TO_HOST PIECE=CHUNK_BYTES RESTART_S=MIN_RESTART_INTERVAL_S"
    " enable_only_ctrl_c(file=descriptor) is_process_deadlocked(process=pid)"
    " locked_up=is_process_deadlocked only_interrupts=enable_only_ctrl_c"
    " replace_link=replace_symlink terminal=open_raw_pty write_some=write_without_blocking"
    " write_without_blocking(file=descriptor,waiting=pending)",
    "on_gateway.control": "NAME=PROGRAM_NAME STARTED_BY=START_COMMANDS ask=send_command",
    "on_gateway.lease": "AGAIN_S=UNDO_RETRY_S AccessPoint.apply(how=setting) AccessPoint.ask=query_hostapd"
    " AccessPoint.enabled=is_enabled AccessPoint.look=active_status"
    " AccessPoint.query_hostapd(words=args) AccessPoint.send_hostapd_command(words=args)"
    " AccessPoint.set=apply AccessPoint.tell=send_hostapd_command Air=AccessPoint"
    " DEVICE=DEVICE_PATTERN Failed=LeaseError LEAST_BURST=MIN_BURST_BYTES"
    " LONGEST_LEASE_S=MAX_LEASE_S Lease.end=undo_and_release Lease.file=descriptor"
    " Lease.thing=target Lease.until_s=deadline_s Lease.what=target_name Line=WiredDevice"
    " NOT_STANDING=EXIT_NOT_ACTIVE NO_NETEM=NO_NETEM_MESSAGES QUEUE=MAX_QUEUE_LATENCY"
    " STATION=MAC_PATTERN TRIES=MAX_UNDO_ATTEMPTS WHAT=TARGET_PATTERN"
    " WiredDevice.apply(how=setting) WiredDevice.look=active_status WiredDevice.set=apply"
    " apply_with_lease(how=setting,what=target_name) call=run_tool call_for_each_target(do=action)"
    " clear=clear_lease clear_lease(what=target_name) each=call_for_each_target"
    " ending=lease_file_suffix folder=lease_folder guard=start_lease_guard"
    " leases=leased_target_names netem=probe_netem number=parse_number"
    " parse_number(least=minimum,most=maximum,word=text) parse_target(what=target_name)"
    " put=apply_with_lease renew=renew_lease renew_lease(what=target_name) run_tool(words=argv)"
    " second=fork_peer_guard start_lease_guard(what=target_name) sweep=undo_overdue_changes"
    " thing=parse_target undo_on_expiry(what=target_name) watch=undo_on_expiry",
    "on_gateway.links.proxy": "Held=HeldMessage HeldMessage(holders=holding_rules,seen=seen_rules)"
    " HeldMessage.holders=holding_rules HeldMessage.seen=seen_rules"
    " LinkProxy(bed=topic_prefix) LinkProxy.bed=topic_prefix"
    " LinkProxy.connected=connection_states LinkProxy.forget=remove_session"
    " LinkProxy.hold=hold_message"
    " LinkProxy.hold_message(holders=holding_rules,seen=seen_rules)"
    " LinkProxy.opened=add_session LinkProxy.pair=pair_for_topic"
    " LinkProxy.pair_for_topic(down=is_downlink) LinkProxy.part=cut_from_site"
    " LinkProxy.rejoin=reconnect_to_site LinkProxy.whole=can_reach_site Proxy=LinkProxy",
    "on_gateway.links.rules": "ActiveRule.looks_inside=inspects_payload KIND_AT=KIND_INDEX"
    " MessageVerdict(holders=holding_rules) MessageVerdict.holders=holding_rules"
    " NEEDS_AMOUNT=ACTIONS_WITH_AMOUNT PairState=RulePairState REST=WILDCARD Row=MessageRow"
    " RuleBook.concerns=covers_pair RuleBook.count_connection=count_affected_connection"
    " RuleBook.directions=boards_affected_by RuleBook.evaluate_message(seen=seen_rules)"
    " RuleBook.ids=rule_ids RuleBook.judge=evaluate_message"
    " RuleBook.judges=has_message_rules RuleBook.parse=parse_rules"
    " RuleBook.parse_rules(documents=rules_json)"
    " RulePairState(candidates=candidate_count,matched=matched_count,passed=passed_count)"
    " RulePairState.candidates=candidate_count RulePairState.matched=matched_count"
    " RulePairState.passed=passed_count Verdict=MessageVerdict"
    " ends_connections=are_all_resets expand=expand_to_pairs parse_rule(document=rule_json)"
    " read_header=read_kind_and_height touched_boards=affected_boards",
    "on_gateway.links.server": "ANSWER_WITHIN_S=REQUEST_TIMEOUT_S ControlServer(links=controller)"
    " LEASE_S=DEFAULT_LEASE_S LONGEST_LEASE_S=MAX_LEASE_S"
    " LinkController.expired=expired_count LinkController.run=run_command"
    " LinkController.run_command(words=argv) Links=LinkController Server=ControlServer"
    " rows=message_rows_by_kind say_ready=notify_systemd_ready",
    "on_gateway.links.session": "HIGH_WATER=HIGH_WATER_BYTES MAX_HELD=MAX_HELD_MESSAGES Message=RelayedMessage"
    " RelaySession.carry_out=apply_verdict RelaySession.closed=is_closed"
    " RelaySession.deliver=deliver_message RelaySession.deliver_late=deliver_held_message"
    " RelaySession.established=is_established"
    " RelaySession.evaluate_publish(down=is_downlink) RelaySession.judge=evaluate_publish"
    " RelaySession.other=opposite_side"
    " RelaySession.release_delayed=release_delayed_messages"
    " RelaySession.side_connected=on_side_connected RelayedMessage(down=is_downlink)"
    " RelayedMessage.down=is_downlink Session=RelaySession SessionSide(down=is_downlink)"
    " SessionSide.down=is_downlink SessionSide.end=close_gracefully Side=SessionSide"
    " at_qos_0=packet_at_qos_0",
    "on_gateway.mqtt_packets": "GOODBYE=DISCONNECT_PACKET MAX_PACKET=MAX_PACKET_BYTES PING=PING_PACKET"
    " Publish=PublishHeader PublishHeader(payload_at=payload_offset)"
    " PublishHeader.payload_at=payload_offset acknowledge=build_acknowledgement"
    " connect=build_connect packet_end=packet_bounds parse_publish(body=body_offset)"
    " publish=build_publish subscribe=build_subscribe",
    "on_gateway.serial_agent": "AGAIN_S=RECONNECT_INTERVAL_S AGREED_WITHIN_S=NEGOTIATION_TIMEOUT_S"
    " CONNECT_S=CONNECT_TIMEOUT_S Carrier=PortMultiplexer Door=ResetListener"
    " GatewayPort.file=descriptor GatewayPort.has_gone=has_disappeared"
    " GatewayPort.look=poll GatewayPort.lose=close GatewayPort.waiting=pending_bytes"
    " HEAD=FRAME_HEADER KNOCK_S=REQUEST_TIMEOUT_S LOOK_EVERY_S=POLL_INTERVAL_S"
    " MOST_WAITING=MAX_PENDING_BYTES NETWORK=RFC2217_PREFIX"
    " NetworkPort.agreed=is_negotiated NetworkPort.answer=answer_telnet_option"
    " NetworkPort.answered=sent_options NetworkPort.clear=reset_telnet_state"
    " NetworkPort.command=partial_command NetworkPort.escaped=is_escaped"
    " NetworkPort.file=descriptor NetworkPort.has_gone=has_disappeared"
    " NetworkPort.look=poll NetworkPort.lose=close NetworkPort.next_s=deadline_s"
    " NetworkPort.queue_port_setting(what=setting) NetworkPort.say=send_telnet_option"
    " NetworkPort.set=queue_port_setting NetworkPort.take=strip_telnet_commands"
    " NetworkPort.told=has_reported_open NetworkPort.waiting=pending_bytes"
    " PIECE=CHUNK_BYTES Port=GatewayPort PortMultiplexer.doors=reset_listeners"
    " PortMultiplexer.handle_frame(number=port_number) PortMultiplexer.hear=read_frames"
    " PortMultiplexer.incoming=incoming_bytes PortMultiplexer.look=poll_ports"
    " PortMultiplexer.obey=handle_frame PortMultiplexer.over=has_ended"
    " PortMultiplexer.say=send_frame PortMultiplexer.send_frame(number=port_number)"
    " RESET_S=RESET_PULSE_S ResetListener.look=ensure_listening"
    " ResetListener.open=serve_request a_port=create_port alone=handle_request_directly"
    " ask=send_port_request door_of=reset_socket_address drain_port(for_s=duration_s)"
    " handle_request_directly(word=request) hear_out=drain_port not_open=not_open_message"
    " pull=reset_board send_port_request(word=request)",
    "output.export.bundle": "README=README_TEMPLATE export(out=output_path,run=run_folder)",
    "output.export.csv": "export(out=output_path,run=run_folder)",
    "output.export.jepsen_edn": "export(out=output_path,run=run_folder)",
    "output.export.jsonl": "export(out=output_path,run=run_folder)",
    "output.export.operations": "Event=JepsenEvent FUNCTIONS=JEPSEN_FUNCTIONS register_events=history_to_jepsen_events",
    "output.export.parquet": "export(out=output_path,run=run_folder)",
    "output.export.perfetto": "LEFT_OUT=OMITTED_KINDS export(out=output_path,run=run_folder)",
    "output.export.shiviz": "KINDS=EVENT_KINDS PARSER=PARSER_EXPRESSION Step=ShivizStep"
    " assign_vector_clocks(hosts=steps_per_host) clocked=assign_vector_clocks"
    " export(out=output_path,run=run_folder) steps=steps_by_host",
    "output.export.table": "write=write_event_table"
    " write_event_table(options=copy_options,out=output_path,run=run_folder)",
    "output.live": "require=require_live_extra",
    "output.live.app": "HEARTBEAT_S=HEARTBEAT_INTERVAL_S HERE=LIVE_FOLDER Handler=RequestHandler"
    " HostCheck=HostCheckMiddleware MOST_BODY=MAX_BODY_BYTES MOST_CLIENTS=MAX_VIEWERS Pages=WebApp"
    " REPORT=REPORT_FOLDER REPORT_POLICY=REPORT_SECURITY_POLICY"
    " WebApp(library=registry,single=single_run) WebApp.app=build_asgi_app WebApp.clients=viewers"
    " WebApp.close=notify_closing WebApp.closing=closing_event WebApp.comparison=serve_comparison"
    " WebApp.events=serve_event_stream WebApp.library=registry WebApp.looked_at=snapshot_sent"
    " WebApp.metrics=serve_metrics WebApp.report=serve_report WebApp.run=serve_run_page"
    " WebApp.runs=serve_run_list WebApp.serve_run_list(_request=request)"
    " WebApp.single=is_single_run WebApp.switch=handle_control_request"
    " WebApp.switches=serve_control_page",
    "history.in_progress": "JsonLinesTail.lines=read_new_lines JsonLinesTail.opened=is_open"
    " JsonLinesTail.torn=corrupt_line_count",
    "output.live.control": "Control=RigControl LINKS=LINK_ACTIONS POWER=POWER_ACTIONS RigControl.ask=handle_action"
    " RigControl.handle_action(what=category)",
    "output.live.follow": "Document=WatchedJsonFile Follower=RunFollower LOOK_S=POLL_INTERVAL_S"
    " QUIET_BEFORE_CLOCK_NS=MAX_LINE_DELAY_NS"
    " RunFollower.call_with_state(look=reader) RunFollower.ended=has_ended"
    " RunFollower.join=subscribe RunFollower.leave=unsubscribe"
    " RunFollower.looked_at=has_subscribers RunFollower.picture=state"
    " RunFollower.see=call_with_state RunFollower.step=poll RunFollower.subscribe(client=viewer)"
    " RunFollower.unsubscribe(client=viewer) Tail=JsonLinesTail"
    " WatchedJsonFile.changed=read_if_changed encode=encode_server_sent_event"
    " encode_server_sent_event(document=payload) is_process=is_process_alive"
    " is_process_alive(number=pid) runs_now=is_run_in_progress",
    "output.live.guard": "SCHEME=BEARER_PREFIX is_local_host(header=host_header) is_own_host=is_local_host"
    " refusal=control_request_rejection write_down=write_private_url_file"
    " write_private_url_file(name=file_name)",
    "output.live.metrics": "RUN=RUN_LABELS Runs=RunMetricsCollector STAGES=FAULT_STAGES STATES=BOARD_STATES"
    " exposition=render_metrics",
    "output.live.run_registry": "LOOK_S=SCAN_INTERVAL_S Library=RunRegistry MOST_ENDED=MAX_ENDED_FOLLOWERS"
    " MOST_RUNS=MAX_RUNS_PER_PAGE RunRegistry(base=runs_folder,only=only_pid)"
    " RunRegistry.base=runs_folder RunRegistry.followed=followers"
    " RunRegistry.follower=get_follower RunRegistry.live=newest_follower"
    " RunRegistry.look=scan_for_runs RunRegistry.only=only_pid RunRegistry.table=run_rows",
    "output.live.serve": "Beside=LiveServerProcess CHILD_STARTS_WITHIN_S=CHILD_START_TIMEOUT_S"
    " FIRST_LOOK_S=FIRST_VIEWER_TIMEOUT_S LAST_WORD_S=FINAL_READ_TIMEOUT_S"
    " LiveServer(pages=web_app) LiveServer.pages=web_app"
    " LiveServerProcess(base=runs_folder,bind=bind_address) LiveServerProcess.base=runs_folder"
    " LiveServerProcess.bind=bind_address NICER=NICE_INCREMENT PORT=DEFAULT_PORT"
    " Server=LiveServer address=server_url listen=open_listening_socket"
    " open_listening_socket(bind=bind_address) serve=serve_runs_folder"
    " serve_runs_folder(base=runs_folder,say=print_line,terminal=is_terminal)",
    "output.live.state": "EVERYTHING_ELSE=WILDCARD_ENDPOINT IN_FORCE=ACTIVE_STAGES"
    " LiveState.advance=advance_time_to LiveState.changes=pop_changes"
    " LiveState.curves=time_series LiveState.different=distinct_digest_count"
    " LiveState.event=on_event LiveState.fault=on_fault LiveState.gap=on_gap"
    " LiveState.lines=log_lines LiveState.manifest=on_manifest LiveState.newest=newest_event"
    " LiveState.on_manifest(document=manifest) LiveState.on_plan(document=plan)"
    " LiveState.on_verdict(document=verdict) LiveState.operation=on_operation"
    " LiveState.plan=on_plan LiveState.state=set_run_state LiveState.told=log_line_count"
    " LiveState.verdict=on_verdict MOST_LINES=MAX_LOG_LINES"
    " POWER_GONE_AT_ONCE=IMMEDIATE_POWER_LOSS_KINDS Picture=LiveState TOLD=LOGGED_EVENTS"
    " UNTOLD=UNLOGGED_FIELDS",
    "output.live.terminal": "COLOURS=VERDICT_COLOURS HEIGHTS=MAX_VOTE_ROWS LINES=MAX_LOG_LINES"
    " LOOK_S=REFRESH_INTERVAL_S MOST_BOARDS=MAX_BOARDS STAGES=STAGE_COLOURS"
    " WIDE=MIN_WIDE_TERMINAL_COLUMNS render=render_dashboard"
    " render_dashboard(picture=live_state) watch=watch_run",
    "output.live.time_series": "Curves=TimeSeries Histogram=LatencyHistogram MOST_SECONDS=MAX_RETAINED_SECONDS"
    " MOST_VALUES=MAX_VALUES_PER_SECOND OPEN_SECONDS=RAW_VALUE_RETENTION_S"
    " TimeSeries.advance=advance_to TimeSeries.changes=pop_changes"
    " TimeSeries.count=count_decision TimeSeries.differ=record_digest_count"
    " TimeSeries.last=last_second TimeSeries.record_digest_count(digests=digest_count)"
    " TimeSeries.record_latency(name=series_name) TimeSeries.take=record_latency",
    "output.live.viewer_queue": "Client=ViewerQueue MOST_WAITING=MAX_QUEUED_MESSAGES ViewerQueue(most=max_messages)"
    " ViewerQueue.lagged=has_lagged ViewerQueue.next=wait_for_messages"
    " ViewerQueue.offer=enqueue ViewerQueue.wait_for_messages(within_s=timeout_s)"
    " ViewerQueue.wake=wake_waiter",
    "output.live.votes": "Ballot=VoteTable Decision=DecisionUpdate"
    " DecisionUpdate(first=is_first,took_ms=latency_ms)"
    " DecisionUpdate.first=is_first"
    " DecisionUpdate.took_ms=latency_ms KEPT=MAX_STORED_DECISIONS MOST_ROWS=MAX_ROWS"
    " NOTHING=NIL_LABEL Subject=VoteSubject VoteTable(names=board_names)"
    " VoteTable.counts=has_consecutive_subjects VoteTable.decides=has_decisions"
    " VoteTable.document=to_json VoteTable.name=format_subject VoteTable.of=subject_fields"
    " VoteTable.on_event(teller=reporter) VoteTable.take=on_event VoteTracker.ballots=tables"
    " VoteTracker.document=to_json VoteTracker.names=board_names"
    " VoteTracker.on_event(teller=reporter) VoteTracker.on_plan(document=plan)"
    " VoteTracker.plan=on_plan VoteTracker.reached=height_events VoteTracker.take=on_event"
    " Votes=VoteTracker",
    "output.replay.engine": "ABOUT=BLANK_ABOUT BoardReplay(contents=message_store)"
    " BoardReplay.abandon_boot(why=reason) BoardReplay.advance=replay_next_step"
    " BoardReplay.contents=message_store BoardReplay.entries=last_step_entries"
    " BoardReplay.events=last_step_events BoardReplay.give_up=abandon_boot"
    " BoardReplay.made=events_by_boot BoardReplay.result=current_result"
    " BoardReplay.sent=sent_messages BootResult=BootReplayResult Difference=ReplayDifference"
    " KEPT=UNREPLAYED_EVENTS LOCAL=SHELL_EVENT_FIELDS MESSAGES=MESSAGE_ENTRY_KINDS"
    " MOST_DIFFERENT_KEYS=MAX_LISTED_KEYS Replay=RunReplay"
    " RunReplay.abandon_blocked_boots(waiting=blocked_boards)"
    " RunReplay.follow=advance_until_blocked RunReplay.skip=abandon_blocked_boots"
    " SILENT_MS=MAX_SILENT_BOOT_MS frozen=copy_containers ignore=ignore_message"
    " state_of=node_state stored_crc=journal_crc target_name=state_target_name",
    "output.replay.explain": "BITS=INTEGER_BITS Explainer=BitFlipSearch LONGEST_S=SEARCH_TIMEOUT_S Leaf=LeafValue"
    " MOST_TARGETS=MAX_TARGETS explain=explain_first_difference",
    "output.replay.stepper": "Follower=ReplayStepper ReplayStepper(name=board_name) ReplayStepper.back=step_back"
    " ReplayStepper.debug=debug_step ReplayStepper.forward=step_forward"
    " ReplayStepper.go_to=go_to_step ReplayStepper.names=expression_namespace"
    " ReplayStepper.state=board_state ReplayStepper.until=go_to_time"
    " ReplayStepper.until_change=run_until_change ReplayStepper.value=evaluate_expression"
    " WORDS=EXPRESSION_BUILTINS changed=should_break compiled=compile_break_expression"
    " should_break(before=previous_value)",
    "output.replay.verdict": "document=replay_summary violated=violated_checks",
    "output.report.comparison": "LONGEST_NAME=MAX_NAME_LENGTH PITCH=ROW_HEIGHT SIDES=GROUP_SIDES"
    " drawings=metric_charts metric_charts(document=comparison) metric_figure=metric_chart"
    " summarize_comparison(document=comparison) summary=summarize_comparison"
    " write_comparison(document=comparison)",
    "output.report.curves": "DELAYS=VOTE_DELAY_NAMES FIRST_CURVES=PREFERRED_OPERATIONS LARGEST_KINDS=MAX_MESSAGE_KINDS"
    " PLACES=CURVE_STYLES cdf_chart(marks=expected_ms)"
    " delay_samples=message_delay_samples"
    " detection_figure=failure_detection_chart"
    " failure_detection_chart(first_ms=first_suspicion_ms)"
    " legend=legend_entries rounds_figure=gossip_rounds_chart shares_figure=cdf_chart"
    " traffic_figure=traffic_chart",
    "output.report.diagram": "EVENTS=EVENTS_QUERY GROUPS=EVENT_GROUPS MOST_EVENTS=MAX_EVENTS"
    " ROUTINE=HIGH_VOLUME_GROUPS TEXT_CHARACTERS=MAX_TEXT_LENGTH"
    " build_diagram_data(most=max_events,record=database) document=build_diagram_data"
    " pack_for_embedding(document=diagram_data) packed=pack_for_embedding",
    "output.report.formats": "render=render_report render_report(form=format_name,run=run_folder)",
    "output.report.page": "EVIDENCE_ROWS=MAX_EVIDENCE_ROWS HASH_CHARACTERS=HASH_PREFIX_LENGTH"
    " HEIGHTS=NEXT_HEIGHTS_QUERY ORDER=VERDICT_ORDER"
    " VOTES=VOTE_COUNTS_QUERY WORDS=VERDICT_SENTENCES board_rows(record=database)"
    " boards=board_rows brief=format_value_briefly checks=check_table_rows"
    " counters=board_counter_rows describe_verdict(expects=expected_failures) facts=run_metadata"
    " gateway=gateway_command_summary"
    " latencies=latency_rows operations=operation_outcome_rows spreads=gossip_spread_rows"
    " summary=describe_verdict",
    "output.report.svg": "AxisScale(end=end_px,logarithmic=is_logarithmic,start=start_px) AxisScale.end=end_px"
    " AxisScale.logarithmic=is_logarithmic AxisScale.start=start_px GUTTER=LEFT_GUTTER"
    " RIGHT=RIGHT_MARGIN Scale=AxisScale WIDTH=CHART_WIDTH box=rectangle dots=dot_row"
    " figure=chart nice_step=nice_tick_step nice_tick_step(at_most=max_ticks,span=value_span)"
    " number=format_tick ticks_path=vertical_marks",
    "output.report.timelines": "COLUMNS=VOTE_COLUMNS_QUERY MOST_FAULTS=MAX_FAULT_ROWS VOTES_SHARE=VOTE_BAND_FRACTION"
    " board_lanes_chart(record=database) fault_lives=fault_rows"
    " fault_shades=draw_fault_shading faults_figure=faults_chart"
    " lanes_figure=board_lanes_chart operations_figure=operations_chart"
    " reported_vote_names(record=database) shade_of=fault_css_class"
    " vote_css_class(place=index,votes=vote_names) vote_style=vote_css_class"
    " votes_named=reported_vote_names",
    "runner": "heal=heal_killed_runs judge=check_and_write_report",
    "search.calibrate": "CONVERGENCE=CONVERGENCE_SAMPLE_NAME Calibrated=CalibrationResult"
    " Comparison=DistributionComparison FACTORS=STEP_FACTORS LEAST_SAMPLES=MIN_SAMPLES"
    " MOST_TRIES=MAX_SIMULATIONS PERCENTS=PERCENTILES SHORTEST_TOLD_MS=LOG_FLOOR_MS"
    " Samples=DurationSamples SimDelays.applied=apply_to_spec"
    " SimDelays.as_latency=with_distribution SimDelays.hop_ms=mean_hop_ms SimDelays.of=from_spec"
    " SimDelays.times=scaled_by Times=SimDelays kolmogorov_smirnov=kolmogorov_smirnov_distance"
    " kolmogorov_smirnov_distance(one=sample,other=other_sample) read_run=read_reference_run"
    " rig_text=calibrated_rig_text samples=duration_samples",
    "util.ddmin": "Part=Element minimal_failing_subset(parts=elements) minimise=minimal_failing_subset",
    "search.exhaustive.board": "Board=ModelBoard CLUSTER=CLUSTER_ID"
    " InputOutcome(effects=effect_count,wrong=violation) InputOutcome.effects=effect_count"
    " InputOutcome.wrong=violation JOURNAL_BLOCKS=JOURNAL_BLOCK_COUNT"
    " ModelBoard.decided_log(core=state_number) ModelBoard.log=decided_log"
    " ModelBoard.restart=restart_outcome ModelBoard.restart_outcome(core=state_number)"
    " ModelBoard.runs=run_count ModelBoard.start=initial_state Outcome=InputOutcome"
    " Stored=JournalSnapshot TIMINGS=ASYNCHRONOUS_TIMINGS",
    "search.exhaustive.messages": "Command=PutCommand Message=ModelMessage MessageTable.all=by_number"
    " MessageTable.number_of=intern_encoded Messages=MessageTable"
    " ModelMessage.place=vote_slot PrevoteEvent.forgets=violates_lock"
    " Prevoted=PrevoteEvent SearchScope.clients=client_commands VOTES=VOTE_KINDS"
    " commands_of=commands_in_value name_of=format_value_id",
    "search.exhaustive.search": "Broken=PropertyViolation ExhaustiveResult.completed=completed_depth"
    " MOST_STATES=MAX_STATES Scope=SearchScope Search=StateSpaceSearch"
    " Searched=ExhaustiveResult StateSpaceSearch.levels=state_counts_by_level"
    " StateSpaceSearch.parents=visits StateSpaceSearch.path=describe_path"
    " StateSpaceSearch.transitions=transition_count search=search_exhaustively"
    " search_exhaustively(most_states=max_states)",
    "shrinking.explicit": "FailedRun(document=plan_json,violated=violated_checks,weather=noise)"
    " FailedRun.document=plan_json FailedRun.violated=violated_checks FailedRun.weather=noise"
    " LONGEST_NAME=MAX_NAME_LENGTH MOST_CLIENTS=MAX_CLIENTS Recorded=FailedRun"
    " WINDOW_S=MESSAGE_WINDOW_S explicit=make_explicit_campaign"
    " make_explicit_campaign(afterwards=include_after_heal,apart=spread_clients,the_plan=run_plan)"
    " message_faults=noise_to_faults noise_to_faults(began_ns=started_ns,struck=affected_messages)"
    " read_run=read_failed_run",
    "search.explore": "ExplorationResult.add=add_seed_result ExplorationResult.add_seed_result(tried=result)"
    " Found=ExplorationResult LOOK_S=POLL_S Order=SwarmJob"
    " SeedResult.violates=is_violation SwarmJob(until=deadline_s) SwarmJob.until=deadline_s"
    " TASK_SEEDS=SEEDS_PER_TASK Tried=SeedResult"
    " explore=explore_seeds explore_seeds(dask=dask_address) planned=plan_seed",
    "search.workers": "DaskWorkers(order=job) InProcessWorker(order=job)"
    " ProcessPoolWorkers(count=process_count,order=job)",
    "search.pytest_export": "COPYING=COPY_SOURCES_CODE DEFAULT_LIMIT_S=DEFAULT_TIME_LIMIT_S OWN=SOURCES_TEMPLATE"
    " TEMPLATE=TEST_FILE_TEMPLATE",
    "search.reductions": "LEAST_DURATION_S=MIN_DURATION_S LEAST_VOTERS=MIN_VOTERS earlier=shift_events_earlier"
    " simpler=simpler_faults unhurried=stretch_campaign until=truncate_campaign"
    " without=remove_board",
    "search.regression": "seeds_of=regression_seeds",
    "search.failure_oracle": "FailureOracle(need=required_failures,tries=simulation_count,until=deadline_s)"
    " FailureOracle.ask_more=increase_required_failures FailureOracle.count=count_failures"
    " FailureOracle.count_failures(stop=stop_early) FailureOracle.need=required_failures"
    " FailureOracle.over=is_out_of_time FailureOracle.tries=simulation_count"
    " FailureOracle.until=deadline_s FailureOracle.violates=still_violates"
    " rig_for_attempt(number=attempt_index)",
    "search.shrink": "AS_RECORDED=EXPLICIT_VARIANTS ENOUGH=REQUIRED_FAILURE_RATE"
    " NEAREST_CHECKS=ROOT_CAUSE_CHECKS Oracle=FailureOracle SEEDS=SEED_COUNT"
    " Shrinker=CampaignShrinker"
    " Shrunk=ShrinkResult"
    " shrink=shrink_run size=campaign_size violated=violated_checks",
    "search.swarm": "CONVERGE_WITHIN_S=CONVERGE_TIMEOUT_S CORE_MARGIN_S=MINORITY_OUTAGE_MARGIN_S"
    " CORE_SHARE=MINORITY_OUTAGE_PROBABILITY Drawn=SwarmRun FACTORS=TIMING_FACTORS"
    " FOR_MALICE=BYZANTINE_SELECTORS LEAST_VOTERS=MIN_VOTERS LEAST_WITH_MALICE=MIN_BYZANTINE_VOTERS"
    " MOST_LEARNERS=MAX_LEARNERS PROGRESS_WITHIN_S=PROGRESS_TIMEOUT_S"
    " REROUTE_WITHIN_S=REROUTE_TIMEOUT_S SwarmRun(weather=noise) SwarmRun.weather=noise"
    " TIMINGS_TOGETHER=TIMING_GROUPS draw=draw_swarm_run",
    "checkers.of_protocols.check_breaker": "FIRST_EVENTS=BOOT_EVENT_COUNT LASTING=LATCHING_CAUSES"
    " REPORTED_WITHIN_NS=MAX_REPORT_DELAY_NS SEPARATING=SEPARATING_FAULT_KINDS",
    "checkers.of_protocols.check_byzantine": "EVIDENCE_AT_MOST=MAX_EVIDENCE Place=StatementKey turned=malicious_boards",
    "checkers.of_protocols.check_byzantine_answers": "NAMES=OPERATION_NAMES"
    " check_answers(honest=honest_boards,lives=applied_commands)"
    " judge=check_answers",
    "checkers.of_protocols.check_commit": "Account=AccountHistory"
    " ClientTransfer(asked=client_operation,names=transaction_ids,parts=account_changes)"
    " ClientTransfer.asked=client_operation ClientTransfer.names=transaction_ids"
    " ClientTransfer.parts=account_changes ClientTransfer.sure=is_committed"
    " Name=TransactionId Request=RequestId Transaction=TransactionEvents"
    " Transfer=ClientTransfer initial_of=initial_balance",
    "checkers.of_protocols.check_hand_over": "TOLD_WITHIN_NS=MAX_REPORT_DELAY_NS",
    "checkers.of_protocols.check_mirror": "FRESH_NS=MIN_PROPAGATION_NS OWN=ROW_TYPE_BY_EVENT"
    " RecordedUpdates(dropped=removal_events,elsewhere=mirrored_dots,own=origin_events,told=by_request)"
    " RecordedUpdates.dropped=removal_events"
    " RecordedUpdates.elsewhere=mirrored_dots RecordedUpdates.own=origin_events"
    " RecordedUpdates.told=by_request Updates=RecordedUpdates"
    " WRITES=WRITE_OPERATIONS",
    "checkers.of_protocols.check_sampling": "ASKING=REQUEST_OPERATIONS hypergeometric_tail(holders=holder_count)"
    " options=sampling_options tail=hypergeometric_tail",
    "checkers.of_protocols.check_stake": "Accounts=StakeSnapshot StakeSnapshot(coming=next_stakes)"
    " StakeSnapshot.coming=next_stakes StakeSnapshot.epoch=epoch_start_height"
    " StakeSnapshot.total=total_supply TURNS=MAX_TURN_DEVIATION",
    "checkers.of_protocols.check_work": "BoardChain(deepest=max_reorganisation_depth,final=final_blocks,"
    "given_up=abandoned)"
    " BoardChain.deepest=max_reorganisation_depth BoardChain.final=final_blocks"
    " BoardChain.given_up=abandoned Chain=BoardChain FRESH_NS=MIN_PROPAGATION_NS"
    " ONE=HASH_RANGE confirmations=required_confirmations work_of=block_work",
    "protocols.operations": "Draw=ValueGenerator OperationContext(keys=key_count,seen=last_seen)"
    " OperationContext.keys=key_count OperationContext.seen=last_seen"
    " Turn=OperationContext UNASKED=LOCAL_READ_OPERATIONS all_keys=numbered_keys"
    " amount=random_amount colour=random_colour element=random_element"
    " last_seen_value(turn=context) numbered=random_key"
    " numbered_keys(count=key_count) random_amount(turn=context)"
    " random_colour(turn=context) random_element(turn=context)"
    " random_key(turn=context) random_stake(turn=context)"
    " random_transfer(turn=context) random_voter(turn=context) seen=last_seen_value"
    " stake=random_stake transfer=random_transfer unique=unique_value"
    " unique_value(turn=context) voter=random_voter",
    "protocols.registry": "DEFAULT=DEFAULT_PROTOCOLS Protocol=ProtocolInfo Row=SchemaRow"
    " add=register_custom_protocol client_operations(names=protocols)"
    " configuration=protocol_config_entries default_mix(names=protocols)"
    " keys_of=signing_keys_entry line_of=error_location"
    " mixable_operations(names=protocols) operations_of=protocol_operations"
    " pairwise_keys=derive_pairwise_keys"
    " planned_final_reads(keys=key_count,names=protocols)"
    " register_custom_protocol(beside=sibling_files) run_source=execute_source",
    "protocols.skeleton": "FILES=TEMPLATE_FILES LONGEST=MAX_NAME_LENGTH TEST=TEST_TEMPLATE"
    " new_protocol=create_starter_protocol",
    "protocols.votes": "HEIGHT=HEIGHT_SUBJECT MOST_VOTES=MAX_VOTE_NAMES NAME=NAME_PATTERN Rows=VoteRows"
    " SHAPES=COLUMN_PATTERNS Step=VoteStep TELLER=REPORTER"
    " VoteStep.event_subject(teller=reporter) VoteStep.head=name_prefix"
    " VoteStep.name_in=event_step_name VoteStep.part=name_suffix_field"
    " VoteStep.subject_in=event_subject VoteStep.value_in=event_value"
    " check=validate_row_references in_order=ordered_vote_names"
    " in_queries=step_sql_expressions ordered_vote_names(seen=seen_names)"
    " read=parse_vote_rows validate_row_references(place=location)",
    "util.resources": "firmware_package=firmware_package_directory models_directory=board_models_directory"
    " shipped=toml_names_in",
    "util.toml_reader": "LARGEST_DOCUMENT_BYTES=MAX_DOCUMENT_BYTES LARGEST_SEED=MAX_SEED Table=TomlTable"
    " TomlTable(place=key_path) TomlTable.boolean=get_boolean TomlTable.choice=get_choice"
    " TomlTable.error=make_error TomlTable.get_integer(what=description)"
    " TomlTable.get_number(what=description) TomlTable.get_text(most=max_length)"
    " TomlTable.get_text_list(what=description) TomlTable.groups=get_board_groups"
    " TomlTable.integer=get_integer TomlTable.interval=get_interval TomlTable.key=qualified_key"
    " TomlTable.make_error(what=problem) TomlTable.named_tables=get_named_tables"
    " TomlTable.number=get_number TomlTable.only=reject_unknown_keys TomlTable.place=key_path"
    " TomlTable.seconds=get_seconds TomlTable.table=get_table TomlTable.tables=get_table_array"
    " TomlTable.text=get_text TomlTable.texts=get_text_list TomlTable.word=get_identifier"
    " nearest=spelling_hint parse_document=parse_toml read_document=read_toml shown=short_repr",
}
