"""Measures the time from the first boot to the last change of an opinion. The check `digests` judges the outcome."""

from brownout import Findings


def check(run):
    findings = Findings("voter")
    times_ns = [run.times.happened_ns(event) for event in run.of("voter_opinion")]
    consensus_s = (max(times_ns) - min(times_ns)) / 1e9
    findings.measure("consensus", consensus_s, unit="s")
    return findings.check(f"opinions changed {len(times_ns) - len(run.boards)} times in {consensus_s:.1f} s")
