from collections import Counter

from brownout import Findings


def check(run):
    findings = Findings("herman")
    tokens = Counter(event.fields["round"] for event in run.of("herman_token"))
    findings.measure("rounds", min(number for number, count in tokens.items() if count == 1))
    return findings.check("one token is left")
