"""Shrinks a simulated failure to the few inputs that cause it, after the idea of DEMi (Scott and others, NSDI 2016).

    recording.py  simulates the run again, and notes what each board received
    link_record.py  measures when and how far each link of that run lost or delayed messages
    absences.py   holds shorter lists of steps to that run's silences and power cuts
    endings.py    makes campaigns of those steps, with what has to follow them
    trials.py     replays a list of steps on simulated boards, and says whether they break the same rule
    shrinker.py   leaves steps out for as long as they do; faulty_links.py heals links for it
    watch.py      sees what each step does to its board; watched_boards.py tells its inputs apart
    narration.py  tells the steps that are left, and what follows them; missed_messages.py adds what did not arrive
    needed_arrivals.py  tries which of the messages that no step names it may leave out
    violation.py  finds the step that broke the rule; input_words.py, stored_words.py and told_steps.py have the words
    hidden_steps.py  picks the inputs that it tells although they change no value
    rounds.py     words heartbeats and the like as one line; abridging.py picks from steps that are too many to tell
    causes.py     does all that for the story of a run; search/shrink/reproduce/by_steps.py does it for `shrink`
    without_steps.py, last_inputs.py  find the needed faults and the last changes, for a story that has no steps
    explicit.py   turns a run into a campaign that names its faults and requests; breaks.py helps with a resumed one

execution/steps replays the steps, here as on any rig.
"""
