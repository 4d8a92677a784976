"""The announcer as a part of the project that fails over. It cannot follow a restore."""

import contextlib
import json

from tests.support.apps.announcer.project import RELAYS, Announcer, now
from tests.system.chaos.workload import PRESS

INTERVAL_S = 3
ERRING_SERVICES = {f"{PRESS}/announcer", f"{PRESS}/relay"}
"""Orca rightly calls them degraded: one way is a response with status 500, and the relay often has no replica."""
RELAYED_WAYS = {"relayed-reply", "relayed-call", "relayed-datagram"}


class Announcements:
    """No observer has seen a number that the owner lacks. `wait` calls a function until it returns true.

    The relays run only in every other episode, because an owner confirms by itself only while it has all replicas.
    """

    def __init__(self, cluster, history, wait):
        self._cluster = cluster
        self._history = history
        self._wait = wait
        self._announcer = Announcer(cluster, PRESS, interval_s=INTERVAL_S)
        self._relays = RELAYS
        self._observing = contextlib.ExitStack()

    @property
    def count(self):
        return sum(self._announcer.seen_since(0).values())

    @property
    def replicas(self):
        """The number of replicas that each service should have."""
        return {
            f"{PRESS}/announcer": 1,
            f"{PRESS}/relay": self._relays,
            self._announcer.callers: len(self._cluster.hosts),
        }

    def add_to(self, site):
        """Add the services to the site's Compose file, and begin to observe."""
        compose = self._announcer.compose()
        services = "".join(f"  {name}: {json.dumps(service)}\n" for name, service in compose["services"].items())
        addition = f"networks: {json.dumps(compose['networks'])}\nservices:\n{services}"
        site.host.edit(f"{site.name}/compose.yaml", "services:\n", addition)
        self._observing.enter_context(self._announcer.observer)

    def start(self):
        self._announcer.deploy_callers()

    def stop(self):
        self._observing.close()

    def check(self):
        """Every way must carry numbers again, and none may have announced a write that is lost."""
        began = now()
        silent = []
        unused = set() if self._relays else RELAYED_WAYS

        def is_every_way_heard():
            silent[:] = [way for way in self._announcer.silent_since(began) if way not in unused]
            return not silent

        try:
            self._wait(is_every_way_heard, f"every way out of {PRESS} carries numbers")
        except AssertionError as error:
            error.add_note(f"silent: {silent}")
            raise

        if lost := self._announcer.lost():
            counts = {way: len(numbers) for way, numbers in lost.items()}
            ages_s = [(now() - number) / 1e9 for numbers in lost.values() for number in numbers]
            period = f"{max(ages_s):.1f} to {min(ages_s):.1f} s ago"
            self._history.violate(f"lost data: {PRESS} lacks writes of {period} that it has announced: {counts}")

    def toggle_relays(self):
        self._relays = 0 if self._relays else RELAYS
        self._cluster.orca("scale", f"{PRESS}/relay={self._relays}")
        self._history.note(f"{PRESS} has {self._relays} relays")
