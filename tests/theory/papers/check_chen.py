from brownout import Findings

HEARTBEATS = 95


def check(run):
    findings = Findings("chen")
    mistakes = [event for event in run.of("chen_mistake") if event.fields["number"] <= HEARTBEATS]
    watched_s = HEARTBEATS * run.option("chen", "period_ms") / 1000 * (len(run.boards) - 1)
    findings.measure("between_mistakes", watched_s / len(mistakes), unit="s", better="higher")
    return findings.check(f"{len(mistakes)} mistakes")
