"""How tests are shared out among workers: by file, with the longest first so that the workers finish together.

The same durations tell whether CI keeps to its budget.
"""

import functools
import json

from tests.support.paths import ROOT

SHARED_CLUSTERS = ("tests/system/discovery/", "tests/system/network/")
"""Directories whose files use one cluster, and so go to one worker."""
DURATIONS = ROOT / "tests" / "durations.json"
"""The seconds of each slow file, by the length of the run. `python -m tests --save-durations` writes it.

`rest_of_ci` has the seconds of a run with `--ci` that its slow files do not explain: the static checks, collecting the
tests, the fast files, and a worker that ends before the others.
"""
SLOW_S = 10
CI_BUDGET_S = 25 * 60
CI_SETUP_S = 100
"""An allowance for what `.ci/run` does before the tests: two installations and the demo."""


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
    durations[length] = _slow_files(durations[length] | measured)
    _write(durations)


def save_ci_durations(results, run_s, tiers):
    """Replace CI's durations with the `results` of a whole run, so that a file that has left CI no longer counts.

    A file that failed keeps its earlier duration, because it may have skipped steps or waited for a timeout.
    """
    durations = json.loads(DURATIONS.read_text())
    measured = {result.unit: result.seconds for result in results}
    durations["rest_of_ci"] = round(run_s - elapsed_s(_slow_files(measured), tiers))

    failed = [result.unit for result in results if not result.has_passed]
    earlier = {unit: seconds for unit, seconds in durations["medium"].items() if unit in failed}
    durations["medium"] = _slow_files(measured | earlier)
    _write(durations)


def elapsed_s(seconds_by_file, tiers):
    """Return how long the files take if the `tiers` run one after the other, each with its workers."""
    total_s = 0
    for tier in tiers:
        directories = tuple(tier.paths.split())
        seconds = [file_s for unit, file_s in seconds_by_file.items() if unit.startswith(directories)]
        total_s += max(sum(seconds) / tier.workers, max(seconds, default=0))  # one worker runs a whole file
    return total_s


def expected_ci_s(tiers):
    """Return how long `.ci/run` takes on a prepared machine, by the saved durations."""
    durations = recorded_durations()
    return CI_SETUP_S + durations["rest_of_ci"] + elapsed_s(durations["medium"], tiers)


def _slow_files(seconds_by_file):
    slow = {unit: round(seconds) for unit, seconds in seconds_by_file.items() if seconds >= SLOW_S}
    return {unit: slow[unit] for unit in sorted(slow) if (ROOT / unit).exists()}


def _write(durations):
    DURATIONS.write_text(json.dumps(durations, indent=2) + "\n")
    recorded_durations.cache_clear()
