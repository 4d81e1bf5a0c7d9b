"""All chances and weights of the quick loop, in one table. They were tuned on the bugs of `brownout benchmark search`.

A single number is a probability. A tuple lists values of which a rollout draws one, so a value that stands there
twice is twice as likely. Rates count per timeout of the protocol.
"""

# fmt: off
# Where a rollout begins.
FRESH_CLUSTER            = 0.25  # otherwise at a rare moment of an earlier rollout
ROLLOUTS_PER_MOMENT      = 3     # to reach a moment for the first time takes a replay, so several begin there
LONGEST_TIMEOUT_WEIGHT   = 4     # the longest wait usually matters most; the others have a weight of 1
TIMEOUT_COST_EXPONENT    = 0.5   # but its rollouts also take longest
TIMEOUTS_FROM_FRESH      = (2, 4, 8)  # the length of the attack
TIMEOUTS_FROM_MOMENT     = (0, 0, 1, 2, 4)
ENDING_TIMEOUTS          = 0.5   # what an ending adds to that, for the rates of effects

# What happens at a rare moment.
RESTART_AT_MOMENT        = 0.1   # at least; more where it loses something that few restarts have lost
DRAIN_BEFORE_RESTART     = 0.5   # the others first act on what the board has told them
STRIKE_AT_MOMENT         = 0.65
WHOLE_PAST_AT_MOMENT     = 0.3   # the board gets all old messages again

# Cues: the sorts of effect, and the rare steps, at which a rollout strikes.
EFFECT_IS_CUE            = 0.35
STRIKE_AT_MOST           = 0.9   # at a cue, however rare it is
EFFECT_ZEALS             = (0.2, 0.5, 1, 2)
RARE_STEP_ZEALS          = (0, 0.02, 0.06)
CUE_DELAYS               = (0, 0, 0, 1, 2, 4, 8)  # a strike comes so many messages after its cue
GRACE_TIMEOUTS           = (0, 0.3, 1)  # after a strike, common cues are passed over for so long

# Moves that come by themselves.
LINK_CHANGE_RATES        = (0.05, 0.15, 0.4)
REQUEST_RATES            = (0.3, 1, 1, 3, 6)
ECHO_RATES               = (0, 0, 0.5, 2)
MOVE_AT_FOCUS            = 0.4   # at the board that was last struck
LAG_TIMEOUTS             = (0, 0, 0, 0.1, 0.3)  # messages arrive in batches, so far apart

# What a strike consists of.
RESTARTS_IN_STRIKE       = (0, 0, 0.1, 0.4)
RESTARTS_AFTER_DAMAGE    = (0, 0.1, 0.4, 0.8)  # instead, once a restart has been seen to lose something
LINK_CHANGE_IN_STRIKE    = 0.75
ONE_WAY_LINKS            = 0.2   # of the link changes
HEARS_ONE_WAY            = 0.5   # for each other board, then
REQUESTS_IN_STRIKE       = (0, 0, 0, 1, 2, 4)
REQUEST_ELSEWHERE        = 0.3
ECHOES_IN_STRIKE         = (0, 0.3, 0.8)
DOUBLES_IN_STRIKE        = 0.2

# Requests.
FEW_KEY_COUNTS           = (1, 1, 2)  # a rollout uses so many keys, or all
OPERATION_WEIGHTS        = (0.25, 1, 1, 4)  # factors for the campaign's mix
LAST_REQUEST_AGAIN       = 0.15
OLD_REQUEST_AGAIN        = 0.1

# The noise of the links.
SHUFFLED_MESSAGES        = 0.25
HELD_MESSAGES            = 0.3   # what a cut loses arrives when the links change
LOSSES                   = (0, 0, 0, 0.05, 0.25)
ONE_KIND_IS_LOST         = 0.3
LOSS_OF_THAT_KIND        = 0.8
ONE_KIND_IS_DOUBLED      = 0.5
KIND_BY_FREQUENCY        = 0.5   # otherwise each kind is as likely as any other
KIND_SAMPLE              = 0.5   # of the latest messages, then
STALE_ANSWERS            = (0, 0, 0, 0.3)  # an older message of the same kind arrives just before
ECHO_OF_ONE_KIND         = 0.5
ECHO_OF_THE_LATEST       = 0.3
ECHO_LENGTHS             = (1, 4, 16, 48)

# Outages: a split is left alone for seconds, so that boards give up or forget.
OUTAGE                   = 0.02
OUTAGE_PARTS_ALL         = 0.5
OUTAGE_REQUESTS          = (0, 1, 3)  # for each board
OUTAGE_LENGTHS           = (0.2, 1)  # from, to; as shares of the longest

# Relays; see relay.py.
RELAY_STEPS_SHARE        = 0.3   # of all steps, times the share of the requests that boards take on at once
LEAST_RELAY_STEPS_SHARE  = 0.15
RELAY_TURNS              = (8, 16)
TURN_WITHOUT_LAST_BOARD  = 0.6   # the quorum lacks the board that has acted last
LASTING_STEPS_IN_TURN    = (1, 1, 2, 3, 3, 4, 0, 0, 0)  # then it ends; with 0, at the first event
TURN_TIMEOUTS            = 3     # at most
REQUESTS_AFTER_TURN      = (0, 0, 1, 2, 3)  # at the board that has acted last
RESTART_AFTER_TURN       = 0.5
STALE_ANSWERS_IN_RELAY   = (0.3, 0.7)

# Large states; see large.py.
LARGE_STEPS_SHARE        = 0.25  # of all steps, at most
SIEGE                    = 0.25  # of the large rollouts; the others make requests
SIEGE_IS_ONE_WAY         = 0.6
HEAL_BEFORE_RESTART      = 0.5   # after a siege
SIZES_BEYOND_LIMIT       = (1, 1, 2, 5)  # or the limit once more
MANY_KEYS                = 0.75  # otherwise all requests have one key
LONG_VALUES              = 0.3
BURST                    = 0.25  # nothing arrives between the requests
BACKLOG                  = 0.6   # one board is cut off meanwhile
BACKLOG_AT_CUT_BOARD     = 0.3   # that board gets the requests
ONE_BOARD_ASKED          = 0.5
ONE_OPERATION            = 0.5
LARGE_ATTACK_TIMEOUTS    = (0, 1, 2, 4)

# The ending.
TWO_QUORUMS              = 0.2   # serve one after the other; they share one board, the witness
WITNESS_IS_FOCUS         = 0.6
WHOLE_PAST_AT_WITNESS    = 0.7
WITNESS_RESTARTS         = 0.3
RESTARTS_AT_END          = 0.2
RESTARTS_AT_END_DAMAGED  = 0.45  # instead, once a restart has been seen to lose something
BOARD_RESTARTS_AT_END    = 0.6   # for each board, then
BARE_QUORUM              = 0.7   # only a quorum has to work; otherwise all boards
BARE_QUORUM_DAMAGED      = 0.85  # instead, if a board has lost something
QUORUM_FROM_MAJORITY     = 0.3   # it prefers boards that were not cut off,
QUORUM_FROM_LAGGARDS     = 0.5   # boards that are behind,
QUORUM_WITHOUT_FOCUS     = 0.5   # others than the one that was last struck,
QUORUM_WITH_DAMAGED      = 0.7   # and boards that have lost something
EVENTUALLY_IN_QUORUM     = 0.5
READS_IN_QUORUM          = 0.7
READ_OUTSIDE_QUORUM      = 0.5   # for each board there
WHOLE_PAST_AFTER_READ    = 0.4
SILENCE_BEFORE_SERVICE   = 0.7   # a request may repair what the faults have left
ONE_BOARD_MUST_ANSWER    = 0.5   # otherwise any board has to serve
# fmt: on
