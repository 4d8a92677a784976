"""Follow, resume and page through thousands of real events. `ORCA_MANY_EVENTS` is their number."""

import json
import os
import threading
from collections.abc import Callable, Iterator

import psutil
import pytest

from tests.process.daemon.event_stream import EventStream, following
from tests.support.daemon import Node, running_node
from tests.support.service_files import HELLO_WAT, module
from tests.support.waiting import pause, until

pytestmark = pytest.mark.long
EVENTS = int(os.environ.get("ORCA_MANY_EVENTS", "1500"))
"""More than a page of 1,000, and at most the 10,000 that `orca events` prints."""
REPLICAS = 25
WARM_EVENTS = EVENTS // 5
GROWTH_BYTES_MAX = 16 * 2**20
"""The limit on the node's growth with three readers, one of them stuck: 2 KiB an event in the long run (0.5 seen)."""


@pytest.fixture(scope="module")
def busy_node() -> Iterator[Node]:
    with running_node(needs_docker=False) as node:
        node.file("hello.wat", HELLO_WAT)
        node.cli("deploy", node.file("service.toml", module())).good()
        yield node


def newest(node: Node) -> int:
    return int(node.get("/v1/events?limit=1").json()["last_sequence"])


def make_events(node: Node, up_to: int) -> int:
    """Start and stop replicas until there are `up_to` events. Return the newest sequence number."""
    while newest(node) < up_to:
        assert node.post("/v1/services/default/hello/scale", {"replicas": REPLICAS}).status == 200
        node.wait_ready("default/hello", REPLICAS)
        assert node.post("/v1/services/default/hello/scale", {"replicas": 0}).status == 200
        until(lambda: not node.copies("default/hello"), "no replica is left")
    return settled(node)


def settled(node: Node) -> int:
    """Return the newest sequence number once no more events arrive."""

    def look() -> int:
        before = newest(node)
        pause(0.25)
        return before if newest(node) == before else 0

    def has_stopping_replica() -> bool:
        replicas = node.get("/v1/allocations?service=default/hello").json()["allocations"]
        return any(replica["desired"] != "running" and replica["phase"] != "stopped" for replica in replicas)

    # A replaced replica is silent while it drains, and causes its last event seconds later.
    until(lambda: not has_stopping_replica(), "the replaced replicas have stopped")
    return until(look, "no more events come")


class Reading(threading.Thread):
    """Follows the events from the first until `is_last` is true."""

    def __init__(self, node: Node, is_last: Callable[[int], bool]) -> None:
        super().__init__()
        self.sequences: list[int] = []
        self._is_last = is_last
        self._stream = EventStream(node, "after=0")

    def run(self) -> None:
        with self._stream:
            for event in self._stream.events():
                self.sequences.append(event["sequence"])
                if self._is_last(event["sequence"]):
                    return


def test_followers_miss_no_event_and_a_stuck_reader_does_not_grow_the_node(busy_node: Node) -> None:
    node = busy_node
    process = psutil.Process(node.pid)
    last = 0
    reading = Reading(node, lambda sequence: 0 < last <= sequence)
    with following(node, "-n", "1") as follower, EventStream(node, "after=0"):  # the latter is never read
        reading.start()
        follower.wait_for(newest(node))
        make_events(node, WARM_EVENTS)
        warm_bytes = process.memory_info().rss
        make_events(node, EVENTS)
        node.post("/v1/services/default/hello/scale", {"replicas": 1})
        node.wait_ready("default/hello")
        last = settled(node)
        node.post("/v1/services/default/hello/restart")  # wakes a reader that had seen the last one already
        follower.wait_for(last)
        assert follower.interrupt() == 130
    reading.join(30)
    assert not reading.is_alive(), f"the stream is stuck at {reading.sequences[-1:]}"
    assert last >= EVENTS
    assert reading.sequences[:last] == list(range(1, last + 1))
    printed = follower.sequences()
    assert printed == list(range(printed[0], printed[-1] + 1)), "`orca events -f` lost or repeated an event"
    assert printed[0] < WARM_EVENTS
    assert printed[-1] >= last
    assert process.memory_info().rss - warm_bytes < GROWTH_BYTES_MAX


def test_stream_that_broke_is_resumed_without_loss_or_repetition(busy_node: Node) -> None:
    last = make_events(busy_node, EVENTS)
    seen: list[int] = []
    with EventStream(busy_node, "after=0") as stream:
        seen += [one["sequence"] for one in stream.take(lambda one: one["sequence"] == last // 3)]
    with EventStream(busy_node, f"after={seen[-1]}") as stream:
        seen += [one["sequence"] for one in stream.take(lambda one: one["sequence"] == last // 3 * 2)]
    # A browser reconnects to the original URL.
    with EventStream(busy_node, "after=0", {"last-event-id": str(seen[-1])}) as stream:
        seen += [one["sequence"] for one in stream.take(lambda one: one["sequence"] == last)]
    assert seen == list(range(1, last + 1))


def test_event_follower_of_one_service_resumes_at_its_position(busy_node: Node) -> None:
    last = make_events(busy_node, EVENTS)
    with EventStream(busy_node, f"after={last}&service=default/hello") as stream:
        busy_node.post("/v1/services/default/hello/scale", {"replicas": 2})
        taken = stream.take(lambda one: one["kind"] == "rollout.completed")
    assert {one["service"] for one in taken} == {"default/hello"}
    assert all(one["sequence"] > last for one in taken)


def test_cli_shows_the_requested_number_of_events(busy_node: Node) -> None:
    last = make_events(busy_node, EVENTS)
    for limit in (1, 1000, 1001, EVENTS):
        found = busy_node.cli("--json", "events", "-n", str(limit)).good().json()
        assert [one["sequence"] for one in found["events"]] == list(range(last - limit + 1, last + 1))
        assert found["last_sequence"] == last
    of_service = busy_node.cli("--json", "events", "hello", "-n", str(EVENTS * 3 // 4)).good().json()["events"]
    assert len(of_service) == EVENTS * 3 // 4
    assert {one["service"] for one in of_service} == {"default/hello"}
    assert [one["sequence"] for one in of_service] == sorted({one["sequence"] for one in of_service})
    assert len(busy_node.cli("events", "-n", str(EVENTS)).good().out.splitlines()) == EVENTS
    assert busy_node.cli("--json", "events", "-n", "10001").code == 2


def test_every_history_page_is_complete(busy_node: Node) -> None:
    last = make_events(busy_node, EVENTS)
    forward: list[int] = []
    while page := busy_node.get(f"/v1/events?after={forward[-1] if forward else 0}&limit=997").json()["events"]:
        forward += [one["sequence"] for one in page]
    back: list[int] = []
    while page := busy_node.get(f"/v1/events?before={back[0] if back else last + 1}&limit=997").json()["events"]:
        back = [one["sequence"] for one in page] + back
    assert forward == back == list(range(1, last + 1))
    assert busy_node.get("/v1/events?after=999999999999999999999999999").json()["events"] == []
    rejected = busy_node.get("/v1/events?follow=1&before=5")
    assert rejected.status == 400
    assert json.loads(rejected.body)["error"]["code"] == "invalid_request"
