"""The four lengths of a test run. Each test belongs to one, and a run also includes the tests of the shorter ones.

The marker closest to a test decides: its parameter's, then its function's, then its file's. A test without a marker
gets the marker of its directory.
"""

import pytest

SHORT = "short"
MEDIUM = "medium"
LONG = "long"
NIGHTLY = "nightly"
LENGTHS = (SHORT, MEDIUM, LONG, NIGHTLY)
DIRECTORY_DEFAULTS = {"tests/process/": MEDIUM, "tests/system/": LONG}
"""The other directories have unit tests, which are short."""


def length_of(item):
    """Return the shortest run that includes the test."""
    # pytest lists a function's markers before those of its parameters, although the latter are closer to the test.
    parameter_markers = item.callspec.marks if hasattr(item, "callspec") else ()
    for marker in (*parameter_markers, *item.iter_markers()):
        if marker.name in LENGTHS:
            return marker.name

    for directory, length in DIRECTORY_DEFAULTS.items():
        if item.nodeid.startswith(directory):
            return length
    return SHORT


def includes(run_length, test_length):
    """Return whether a run of `run_length` includes the tests of `test_length`."""
    return LENGTHS.index(test_length) <= LENGTHS.index(run_length)


def first_only(values, count=1):
    """Return `values` as parameters, of which only the nightly run has more than the first `count`."""
    parameters = [value if isinstance(value, tuple) else (value,) for value in values]
    return [*values[:count], *(pytest.param(*one, marks=pytest.mark.nightly) for one in parameters[count:])]


def first_short(seeds):
    """Return `seeds` as parameters, of which a short run has only the first two."""
    return [*seeds[:2], *(pytest.param(seed, marks=pytest.mark.medium) for seed in seeds[2:])]
