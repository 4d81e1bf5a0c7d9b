"""No board goes back to an older entry, a version has one value, and every board gets each acknowledged change."""

from brownout import Findings, agree, grows


def check(run):
    findings = Findings("roster")
    done = {(item.client, item.request) for item in run.acknowledged(["roster_set", "roster_remove"])}
    if not done:
        return findings.not_tested("nothing was changed")
    findings.add(grows(run, "roster_kept", "version", by="key"))
    findings.add(agree(run, "roster_kept", by="key version writer", on="value"))
    wrote = [event for event in run.of("roster_wrote") if (event.fields["client"], event.fields["request"]) in done]
    for board in run.live_boards():
        kept = [event.fields for event in run.last_boot(board).events if event.kind == "roster_kept"]
        versions = {fields["key"]: fields["version"] for fields in kept}
        for event in wrote:
            key, version = event.fields["key"], event.fields["version"]
            if versions.get(key, 0) < version:
                findings.wrong(f"{board} lacks version {version} of {key}", event, kind="lost", board=board)
                break
    return findings.check(f"{len(done)} changes reached every board")
