"""No ticket comes from nowhere, none is lost for good, and a board sells at most one for a request."""

from brownout import Findings, agree, grows


def total(boards, name):
    return sum(board[name] for board in boards.values())


def are_all(boards):
    return all(board["boards"] == len(boards) for board in boards.values())


def always(boards, before):
    for name, board in boards.items():
        assert board["stock"] >= 0, f"{name} has spent tickets that it did not have"
    if are_all(boards):
        assert total(boards, "stock") + total(boards, "sold") <= total(boards, "supplied"), "tickets came from nowhere"


def eventually(boards):
    if are_all(boards):
        assert total(boards, "under_way") == 0, "a gift is still under way"
        assert total(boards, "stock") + total(boards, "sold") == total(boards, "supplied"), "tickets are lost"


def check(run):
    findings = Findings("tickets")
    if not run.of("tickets_sold"):
        return findings.not_tested("nothing was sold")
    findings.add(grows(run, "tickets_sold", "serial"))
    findings.add(agree(run, "tickets_sold", by="teller serial", on="client request"))
    findings.add(agree(run, "tickets_sold", by="teller client request", on="serial"))
    return findings.check("no sale was forgotten or made twice")
