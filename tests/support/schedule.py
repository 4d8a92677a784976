"""How tests are shared out among workers: by file, with the longest first so that the workers finish together."""

import functools
import json

from tests.support.paths import ROOT

SHARED_CLUSTERS = ("tests/system/discovery/", "tests/system/network/")
"""Directories whose files use one cluster, and so go to one worker."""
DURATIONS = ROOT / "tests" / "durations.json"
"""The seconds of each slow file, by the length of the run. `python -m tests --save-durations` writes it."""
SLOW_S = 10


def work_unit(nodeid):
    """Return the file or directory whose tests run in order on one worker."""
    return next((one for one in SHARED_CLUSTERS if nodeid.startswith(one)), nodeid.partition("::")[0])


@functools.cache
def recorded_durations():
    return json.loads(DURATIONS.read_text())


def rank(nodeid, length):
    """Return the key by which a run of `length` sorts its tests. A file without a duration is taken to be fast."""
    durations = recorded_durations()
    unit = work_unit(nodeid)
    seconds = durations["medium"].get(unit, 0)
    if length != "medium":
        seconds = durations["long"].get(unit, seconds)
    return -seconds


def save_durations(length, measured):
    """Replace the durations of the files in `measured`, keep the others, and forget the fast and the deleted ones."""
    durations = json.loads(DURATIONS.read_text())
    merged = durations.get(length, {}) | measured
    slow = {unit: round(seconds) for unit, seconds in merged.items() if seconds >= SLOW_S and (ROOT / unit).exists()}
    durations[length] = dict(sorted(slow.items()))
    DURATIONS.write_text(json.dumps(durations, indent=2) + "\n")
