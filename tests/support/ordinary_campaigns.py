"""Campaigns as a user might write them: any allowed combination of protocols with its defaults, and any kinds of fault.

They stay within what the protocols' pages promise to survive. So at most a minority loses its journals or turns
malicious, and boards that mine are not cut off for as long as their confirmations take.
"""

from __future__ import annotations

from random import Random

from brownout.config.faults.kinds import BYZANTINE_KINDS, JOURNAL_LOSS_KINDS, KINDS
from brownout.contracts import Support
from sim_runner import SIM_RIG

SITE_KINDS = ("broker", "bridge", "uplink")
SIM_KINDS = [kind for kind in KINDS if SIM_RIG.support[kind] is not Support.ABSENT]
RISKY_KINDS = (*JOURNAL_LOSS_KINDS, "worn", "sag")  # after these a journal may be gone
# 52, 165: membership alone, and no fault. 131: clients fill the sessions of one protocol after they began with another.
HARD_SEEDS = (52, 131, 165)
STORES = ("gossip", "mirror", "sampling", "commit", "work", "byzantine")


def draw_protocols(random: Random) -> list[str]:
    if random.random() < 0.06:  # alone, so that boards may turn malicious
        return ["adversary", "byzantine"]
    membership = random.choice(([], ["membership"], ["membership"], ["membership"], ["lifeguard"]))
    log = random.choice(([], [], ["vote"], ["vote"], ["stake"]))
    log += [name for name in ("recovery", "breaker", "hand_over") if log and random.random() < 0.25]
    stores = random.sample(STORES, random.choice((0, 1, 1, 1, 2) if log or membership else (1, 1, 2)))
    return membership + ["adversary"] * ("byzantine" in stores) + log + stores


def generate_campaign_text(seed: int) -> str:
    random = Random(f"ordinary {seed}")
    protocols = draw_protocols(random)
    voter_count = random.choice((4, 4, 5) if "byzantine" in protocols else (3, 3, 4, 5, 5))
    names = [f"b{number}" for number in range(1, voter_count + random.choice((0, 0, 0, 1, 2)) + 1)]
    duration_s = random.choice((4, 6, 9))
    # In some, the faults and the times between them outlast the limits of the checks.
    extras = Random(f"ordinary extras {seed}")
    stretch = 5 if extras.random() < 0.3 and "work" not in protocols and seed not in HARD_SEEDS else 1
    duration_s *= stretch
    text = f'[campaign]\nname = "ordinary"\nduration_s = {duration_s}\nprotocols = {protocols}\n'
    text += f"voters = {voter_count}\nlearners = {len(names) - voter_count}\n"
    text += f"[workload]\noperations_per_s = {random.choice((5, 5, 10, 20)) / min(stretch, 2)}\n"
    text += f"odd = {random.choice((0, 0, 0.1))}\n"
    if "commit" in protocols and {"vote", "stake"} & set(protocols) and random.random() < 0.5:
        text += "[protocol.commit]\nnon_blocking = 1\n"
    if random.random() < 0.1:
        text += "[timing]\nrandom_order = 1\n"
    has_sites = random.random() < 0.1
    if has_sites:
        text += (
            f"[sites]\nboards = {{ north = {names[:2]}, south = {names[2:]} }}\nsecond = {random.sample(names, 2)}\n"
        )
    kinds = [kind for kind in SIM_KINDS if _is_possible(kind, protocols, has_sites)]
    kinds += 3 * [kind for kind in kinds if kind in BYZANTINE_KINDS]
    weak_board = random.choice(names[:voter_count])
    for _ in range(random.choice((0, 1, 1, 2, 2, 3))):
        kind, at_s = random.choice(kinds), round(random.uniform(0.3, duration_s - 2.5), 2)
        for_s = min(random.choice((0.5, 1.0, 2.0, 5.0)) * stretch, round(duration_s - at_s - 0.3, 2))
        text += f'[[fault]]\nkind = "{kind}"\nat_s = {at_s}\n'
        text += f"for_s = {min(for_s, 2.0) if 'work' in protocols else for_s}\n" if KINDS[kind].has_duration else ""
        text += _draw_parameters(random, kind, names, weak_board, protocols)
    if seed not in HARD_SEEDS and not has_sites:
        text += _draw_lasting_trouble(extras, weak_board, duration_s, protocols)
    return text


def _draw_lasting_trouble(random: Random, weak_board: str, duration_s: int, protocols: list[str]) -> str:
    """Sometimes a lossy network, and sometimes a board that goes for good."""
    text = ""
    if random.random() < 0.12 and "work" not in protocols:
        text += f'[[fault]]\nkind = "{random.choice(("cut", "isolate"))}"\nselect = ["{weak_board}"]\n'
        text += f"at_s = {round(random.uniform(0.3, duration_s - 2.5), 2)}\nfor_good = true\n"
    if random.random() < 0.12:
        text += f"[network]\nloss_percent = {random.choice((0.5, 2, 5))}\ndelay_ms = {random.choice((0, 3, 10))}\n"
    return text


def _is_possible(kind: str, protocols: list[str], has_sites: bool) -> bool:
    if kind in SITE_KINDS:
        return has_sites
    if kind in BYZANTINE_KINDS:  # the other protocols trust every board
        return "byzantine" in protocols and not set(protocols) - {"adversary", "byzantine"}
    return kind != "restore" or "recovery" in protocols


def _draw_parameters(random: Random, kind: str, names: list[str], weak_board: str, protocols: list[str]) -> str:
    # A skew stops its boards' timers. Miners that are apart for seconds rightly make different blocks final.
    longest_step_ms = 500 if "work" in protocols else 5000
    one, other = random.sample(names, 2)
    values: dict[str, object] = {
        parameter.name: random.choice(list(parameter.random_values))
        for parameter in KINDS[kind].parameters
        if parameter.random_values
    }
    if kind in RISKY_KINDS or kind in BYZANTINE_KINDS:
        values["select"] = [weak_board]
    elif KINDS[kind].default_selector == "one":
        values["select"] = random.choice(("one", "one", "minority", "random:2"))
    if kind in ("cut", "cycle") and "hand_over" in protocols and random.random() < 0.5:
        values["first"] = "hand over"
    values |= {
        "split": {"shape": random.choice(("halves", "majority-minority", "bridge", "star", "chain"))},
        "one_way": {"from": [one], "to": [other]},
        **{name: {"from": [one]} for name in ("drop", "hold", "duplicate")},
        **{name: {"ms": random.choice((100, 500, longest_step_ms))} for name in ("skew", "jump")},
        "drift": {"ppm": random.choice((-150_000, 120_000, 300_000))},
        "broker": {"site": "north"},
        "uplink": {"site": "north", "select": [names[0]]},
        "bridge": {"between": ["north", "south"]},
    }.get(kind, {})
    return "".join(f"{name} = {value!r}\n" for name, value in values.items())
