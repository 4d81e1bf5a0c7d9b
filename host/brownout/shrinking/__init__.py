"""Shrinks a simulated failure to the few inputs that cause it, after the idea of DEMi (Scott and others, NSDI 2016).

    recording.py  simulates the run again, and notes what each board received
    link_record.py  measures how far that run's messages were late or lost
    endings.py    makes campaigns of those steps, with what has to follow them
    trials.py     leads simulated boards through a list of steps, and says whether they break the same rule
    shrinker.py   leaves steps out for as long as they do
    watch.py      sees what each step does to its board
    narration.py  tells the steps that are left
    causes.py     does all that for the story of a run; search/reproduce/by_steps.py does it for `shrink --rig`
    explicit.py   turns a run into a campaign that names its faults and requests; breaks.py helps with a resumed one

execution/steps leads the boards, here as on any rig.
"""
