"""The end of a run of replicas.

waits.py         all that it waits for
answer_log.py    what those waits know of the clients' answers
journal_room.py  how much more load the journals take
growth.py        the watch for leaks
"""
