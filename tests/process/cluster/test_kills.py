"""Nodes are killed at any moment while clients write and read; nothing acknowledged is lost.

`ORCA_KILL_S` says for how long, half of it with three nodes and half with five: 15 s by default, 600 in the nightly
run. `ORCA_KILL_SEED` repeats the choices (not the moments: these are real processes).
"""

import os
import random
import threading
import time

import pytest

from tests.process.cluster.clients import Clients
from tests.support.local_cluster import SETTLE_S, Cluster, Peer, allow_more_time, running_cluster
from tests.support.waiting import until

BUDGET_S = float(os.environ.get("ORCA_KILL_S", "15"))
SEED = int(os.environ.get("ORCA_KILL_SEED", str(time.time_ns() % 1_000_000)))
REPLACE_AFTER_S = 20
_never = threading.Event()


class Harm:
    """Kills and pauses nodes at random and brings them back; `done` says what it did."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        self._cluster = cluster
        self._rng = random.Random(seed)
        self._back_at: dict[str, float] = {}
        self.done = {"one killed": 0, "two killed": 0, "all killed": 0, "one paused": 0}

    def go_on_for(self, seconds: float) -> None:
        """So long, and until it has done something every five seconds: chance may spare a small group for a while."""
        end = time.monotonic() + seconds
        while time.monotonic() < end or sum(self.done.values()) < seconds / 5:
            _never.wait(self._rng.uniform(0.3, 2.5))
            allow_more_time()
            self._bring_back(time.monotonic())
            self._harm()
        self._bring_back(float("inf"))

    def _harm(self) -> None:
        kind = self._rng.choices(list(self.done), weights=(60, 12, 4, 24))[0]
        well = [node for node in self._cluster.living if node.name not in self._back_at]
        count = {"two killed": 2, "all killed": len(self._cluster.nodes)}.get(kind, 1)
        down = len(self._cluster.nodes) - len(well)
        if kind != "all killed" and count + down > len(self._cluster.nodes) // 2:
            return  # a group without a quorum has nothing to lose; it is to work most of the time
        for node in self._rng.sample(well, min(count, len(well))):
            if kind == "one paused":
                node.pause()
            else:
                node.kill()
            self._back_at[node.name] = time.monotonic() + self._rng.uniform(0.2, 4)
        self.done[kind] += 1

    def _bring_back(self, now: float) -> None:
        for node in self._cluster.nodes:
            if self._back_at.get(node.name, float("inf")) <= now or (now == float("inf") and not node.is_living):
                self._back_at.pop(node.name, None)
                bring_back(node)


def bring_back(node: Peer) -> None:
    """Let it run again, whatever was done to it."""
    if node.is_running:
        node.go_on()
    else:
        node.spawn()


@pytest.mark.parametrize("count", [3, 5])
def test_random_kills_lose_no_acknowledged_write_and_stay_linearizable(count: int) -> None:
    with running_cluster(count, config=f"[cluster]\nvoter_replace_after_s = {REPLACE_AFTER_S}\n") as cluster:
        cluster.wait_settled()
        clients, harm = Clients(cluster, SEED), Harm(cluster, SEED)
        clients.start()

        def harm_a_round() -> bool:
            harm.go_on_for(BUDGET_S / 2)
            return clients.acknowledged() > BUDGET_S / 2

        try:
            # One early kill of the quorum can take up all of a short round.
            until(harm_a_round, "enough writes are acknowledged to check", SETTLE_S)
        finally:
            clients.stop()
        assert all(node.is_running for node in cluster.nodes), "a node that was not killed ended by itself"
        for node in cluster.nodes:
            node.wait_up()
        cluster.wait_settled()
        print(f"seed {SEED}, {harm.done}: {clients.check()}", flush=True)  # noqa: T201
