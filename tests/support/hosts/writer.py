"""A client that keeps writing rows through the guestbook app and records every acknowledgement."""

import contextlib
import itertools
import os
import threading
import time

from tests.support.hosts.cluster import wait_for

WRITES_PER_S = int(os.environ.get("ORCA_WRITES_PER_S", "2"))
"""Through each ingress host."""
INTERVAL_AFTER_ERROR_S = 0.25


class Writer:
    """Writes to the app at `domain`, whose rows end up in the service `database`, with one thread per ingress host."""

    def __init__(self, cluster, domain, database, hosts, port=80, writes_per_s=WRITES_PER_S):
        self.database = database
        self.acknowledged = []
        self._interval_s = 1 / writes_per_s
        self._cluster, self._domain, self._hosts, self._port = cluster, domain, hosts, port
        self._acknowledged_at = []
        self._wall_times = {}
        self._errors = []
        self._numbers = itertools.count()
        self._last_acknowledged = {host.name: -1 for host in hosts}
        self._stopping = threading.Event()
        self._threads = []

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.stop()

    def start(self):
        self._stopping.clear()
        self._threads = [threading.Thread(target=self._write, args=(host,)) for host in self._hosts]
        for thread in self._threads:
            thread.start()

    def stop(self):
        self._stopping.set()
        for thread in self._threads:
            thread.join()

    def _put(self, host, path):
        return self._cluster.request(host, self._domain, path, "PUT", self._port)

    def _send(self, host, row):
        """Write `row` through `host`. Return the response, and whether it is an acknowledgement."""
        response = self._put(host, f"/guests/{row}")
        return response, response.status == 201

    def _write(self, host):
        while not self._stopping.is_set():
            self._stopping.wait(self._interval_s if self.write_once(host) else INTERVAL_AFTER_ERROR_S)

    def write_once(self, host):
        """Write a new row through `host`, record the outcome, and return whether it was acknowledged."""
        number = next(self._numbers)
        row = f"{host.name}-{number}"
        response, is_acknowledged = self._send(host, row)
        if is_acknowledged:
            self.acknowledged.append(row)
            self._acknowledged_at.append(time.monotonic())
            self._wall_times[row] = time.time()
            self._last_acknowledged[host.name] = max(number, self._last_acknowledged[host.name])
        else:
            self._errors.append(f"{row}: {response.status} {response.text[:200]}")
        return is_acknowledged

    def wait_for_writes(self):
        """Wait until every live ingress host has acknowledged a write that was sent after this call."""
        start = next(self._numbers)
        names = [host.name for host in self._hosts if host.init]
        try:
            wait_for(lambda: min(map(self._last_acknowledged.get, names)) > start, f"{self._domain} accepts writes")
        except AssertionError as error:
            error.add_note("\n".join(self._errors[-6:]))
            raise

    def check(self):
        """Assert that writes succeed and every acknowledged row is stored. Return the database's replica."""
        replica = self._cluster.database(self.database)
        self.wait_for_writes()
        assert_stored(replica, set(self.acknowledged))
        return replica

    def longest_gap_s(self):
        """Return the longest time between two acknowledgements so far."""
        return max(later - earlier for earlier, later in itertools.pairwise(sorted(self._acknowledged_at)))

    def acknowledged_before(self, unix_time):
        return [row for row, at in list(self._wall_times.items()) if at < unix_time]

    def rewind(self, backup_rows):
        """Expect only the rows of a backup and future ones. Call this while the lost database is down."""
        self.acknowledged[:] = backup_rows

    @contextlib.contextmanager
    def without_errors(self):
        """Assert that every write during the block succeeds."""
        self.wait_for_writes()
        start = len(self._errors)
        yield
        self.wait_for_writes()
        errors = self._errors[start:]
        assert not errors, f"{len(errors)} writes failed: {errors[:10]}"


def assert_stored(replica, rows):
    name = replica.container["Config"]["Labels"]["orca.service"]
    assert rows, "no rows were acknowledged"
    lost = sorted(set(rows) - set(replica.sql("SELECT name FROM guests")))
    assert not lost, f"{name} lost {len(lost)} of {len(rows)} acknowledged rows: {lost[:20]}"
    print(f"{name}: all {len(rows)} acknowledged rows are stored")  # noqa: T201 - shown by `pytest -rP`
