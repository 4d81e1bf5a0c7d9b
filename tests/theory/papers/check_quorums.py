from brownout import Findings


def check(run):
    findings, results = Findings("quorums"), run.of("quorums_result")
    fresh_count = sum(event.fields["is_fresh"] for event in results)
    findings.measure("fresh", fresh_count / len(results), unit="share", better="higher")
    findings.measure("stale", 1 - fresh_count / len(results), unit="share")
    return findings.check(f"{fresh_count} of {len(results)} reads were fresh")
