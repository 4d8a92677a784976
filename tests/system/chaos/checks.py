"""The properties that hold at all times, whatever the faults."""

import collections
import contextlib
import math
import os
import re
import time
from pathlib import Path

from tests.support.hosts.registry import PGDATA
from tests.system.chaos.workload import ALL_DATABASES, PRESS, REPLICATED, protocols_of, role_of

RESUMES_S = 45
"""With two healthy hosts, writes must resume in this time."""
SLOW_RESUMES_S = 60
"""The same beside a slow host, which takes longer to prove."""
UNRESPONSIVE_S = 30
"""How long a node may call a service healthy that its own host cannot reach. Detecting a failure takes time."""


class Responses:
    """A response comes from the service that was named, with a release that was deployed and its original data."""

    def __init__(self, workload, history):
        self.count = 0
        self._workload = workload
        self._history = history
        self._files = {}

    def judge(self, outcome):
        if outcome.error:
            return
        self.count += 1
        role, asked = role_of(outcome.name), f"{outcome.name} over {outcome.via} from {outcome.host}"
        if outcome.service != outcome.name:
            self._history.violate(f"wrong service: {outcome.service} responded to a request for {asked}")
        elif outcome.release not in self._workload.services[role].declared:
            self._history.violate(f"wrong revision: {asked} runs {outcome.release}, which was never deployed")
        elif self._files.setdefault(role, outcome.files) != outcome.files:
            self._history.violate(f"lost data: {asked} acknowledged a write on a newly initialized volume")


class Rows:
    """A database has every row that it acknowledged, unless a command announced the loss, and none of another's."""

    def __init__(self, history):
        self.acknowledged = {role: [] for role in ALL_DATABASES}
        self._history = history
        self._announced = {role: [] for role in ALL_DATABASES}

    def judge(self, outcome):
        if outcome.row:
            self.acknowledged[role_of(outcome.name)].append(outcome)

    def announce_loss(self, role, since, until):
        """Excuse the rows that may have been written in this period."""
        self._announced[role].append((since, until))
        self._history.note(f"{role} may lose rows from {self._history.offset(since)} to {self._history.offset(until)}")

    def check(self, role, read_rows):
        expected = [
            one
            for one in list(self.acknowledged[role])
            if not any(since <= one.ended_at and one.sent_at <= until for since, until in self._announced[role])
        ]
        stored = set(read_rows())
        if foreign := sorted(row for row in stored if role_of(row.partition(":")[0]) != role):
            self._history.violate(f"wrong service: {role} has {len(foreign)} rows of another database: {foreign[:5]}")
        if lost := [one for one in expected if one.row not in stored]:
            period = " to ".join(self._history.offset(one.ended_at) for one in (lost[0], lost[-1]))
            self._history.violate(f"lost data: {role} lacks {len(lost)} of {len(expected)} rows, written {period}")


class JobRuns:
    """A one-shot that has completed never runs again."""

    def __init__(self, history):
        self.hosts = {}
        self._history = history

    def judge(self, outcome):
        if first := self.hosts.get(outcome.name):
            self._history.violate(f"repeated job: {outcome.name} ran on {first}, and again on {outcome.host}")
        self.hosts[outcome.name] = outcome.host


class Moves:
    """A project changes its owner at most once for each fault, or for each command that asks for it."""

    def __init__(self, history):
        self._history = history
        self.last_at = -math.inf
        self._seen = set()
        self._sources = []
        self._causes = 0

    def begin_episode(self, causes):
        self._sources = []
        self._causes = causes

    def observe(self, views):
        """Take the projects that a node reports. Each has its last change of owner."""
        for view in views:
            takeover = view.get("takeover")
            if view["project"] != PRESS or not takeover or takeover["at_ms"] in self._seen:
                continue
            self.last_at = time.monotonic()
            self._seen.add(takeover["at_ms"])
            self._sources.append(takeover["source"])
            if len(self._sources) > self._causes:
                self._history.violate(f"needless move: {PRESS} has left {self._sources} for {self._causes} causes")


def check_one_server_per_volume(tag, history):
    """Count Postgres servers in the process table, which needs no working engine and covers all hosts at once."""
    containers = collections.defaultdict(set)
    for pid in filter(str.isdigit, os.listdir("/proc")):  # noqa: PTH208 - names are cheaper than paths
        with contextlib.suppress(OSError):
            command = Path("/proc", pid, "cmdline").read_bytes().decode(errors="replace")
            if found := re.match(rf"\S*postgres\0.*chaos\.volume={tag}/(\w+)", command):
                # A replicated database has a volume on each host, and each host has its own file system.
                disk = Path(f"/proc/{pid}/root{PGDATA}").stat().st_dev if found[1] == REPLICATED else 0
                containers[found[1], disk].add(Path("/proc", pid, "ns/pid").readlink())
    for (role, _), servers in containers.items():
        if len(servers) > 1:
            history.violate(f"two servers: {len(servers)} containers run Postgres on the volume of {role}")


def is_healthy(view):
    """Return whether `orca ls` shows this service as healthy."""
    is_flagged = view["is_stopped"] or view.get("blocked") or view.get("degraded")
    is_flagged = is_flagged or (view.get("postgres") or {}).get("problem")
    return not is_flagged and view["rollout"]["state"] == "completed" and view["ready"] >= view["replicas"]


class Health:
    """A service that a node calls healthy responds to that node's host, and no name stays on a standby."""

    def __init__(self, history):
        self._history = history
        self._healthy_since = {}
        self._working_since = {}
        self._failing = {}

    def judge(self, outcome):
        key = (outcome.host, outcome.name, outcome.via)
        # Postgres responds, even if its disk is too full to write.
        if outcome.error and "No space left" not in outcome.error:
            self._failing.setdefault(key, []).append(outcome)
        else:
            self._failing.pop(key, None)

    def observe(self, host, views):
        """Take the services that `host` reports. Pass none while its own faults may keep it from reaching any."""
        now, before = time.time(), self._healthy_since.get(host, {})
        self._healthy_since[host] = {one["name"]: before.get(one["name"], now) for one in views if is_healthy(one)}
        self._working_since[host] = min(now, self._working_since.get(host, now)) if views else math.inf
        failures = self._failing.get((host, REPLICATED, "sql"), ())
        times = [
            one.sent_at for one in failures if "read-only" in one.error and one.sent_at > self._working_since[host]
        ]
        if times and times[-1] - times[0] > UNRESPONSIVE_S:
            self._history.violate(f"read-only: {host} has reached a standby since {self._history.offset(times[0])}")
        for name, since in self._healthy_since[host].items():
            for via in protocols_of(role_of(name)):
                failed = [one for one in self._failing.get((host, name, via), ()) if one.sent_at > since]
                if len(failed) > 2 and failed[-1].sent_at - failed[0].sent_at > UNRESPONSIVE_S:
                    self._history.violate(
                        f"not healthy: {host} calls {name} healthy, but all {len(failed)} requests over {via} since "
                        f"{self._history.offset(failed[0].sent_at)} failed: {failed[-1].error}"
                    )
