"""How tests are shared out among workers: by file, with the longest first so that the workers finish together."""

SHARED_CLUSTERS = ("tests/system/discovery/", "tests/system/network/")
"""Directories whose files use one cluster, and so go to one worker."""
LONGEST_FIRST = (
    "tests/system/test_upgrade.py",
    "tests/system/network/",
    "tests/system/test_guestbook.py",
    "tests/system/test_databases.py",
    "tests/system/test_singletons.py",
    "tests/system/test_volume_faults.py",
    "tests/system/discovery/",
    "tests/system/test_failover.py",
    "tests/system/test_systemd.py",
    "tests/system/test_tunnels.py",
    "tests/system/test_compose_adoption.py",
)
"""Taken from the list of slowest files that a run prints. The order of all other files does not matter."""


def work_unit(nodeid):
    """Return the file or directory whose tests run in order on one worker."""
    return next((one for one in SHARED_CLUSTERS if nodeid.startswith(one)), nodeid.partition("::")[0])


def rank(nodeid):
    unit = work_unit(nodeid)
    return LONGEST_FIRST.index(unit) if unit in LONGEST_FIRST else len(LONGEST_FIRST)
