"""Status waits for a fresh evaluation of the alerts, but not for long, and polling shares evaluations."""

import trio

from node.alerts.alert_snapshot import POLLING_WAIT_S, WAIT_S, AlertSnapshot
from node.core.tasks.wakeup import Wakeup
from tests.unit.node.alerts.diagnosis.test_root_cause import LOOP, alert


class Cluster:
    def __init__(self, nursery):
        self.alerts, self.delay_s, self.evaluations = (), 0.5, 0
        self.snapshot = AlertSnapshot(self.evaluate, Wakeup())
        nursery.start_soon(self.snapshot.run)

    async def evaluate(self):
        self.evaluations += 1
        await trio.sleep(self.delay_s)
        self.snapshot.update(self.alerts)


async def test_occasional_reader_sees_a_new_alert_and_nothing_runs_in_between(nursery, autojump_clock):
    cluster = Cluster(nursery)
    assert await cluster.snapshot.current() == ()
    cluster.alerts = (alert(LOOP, "web"),)
    await trio.sleep(10)
    assert cluster.evaluations == 1
    assert await cluster.snapshot.current() == cluster.alerts


async def test_hung_node_delays_only_the_first_read(nursery, autojump_clock):
    cluster = Cluster(nursery)
    cluster.delay_s = 5.0
    waits = []
    for _ in range(600):
        began = trio.current_time()
        await cluster.snapshot.current()
        waits.append(trio.current_time() - began)
        await trio.sleep(0.1)
    assert waits[0] == WAIT_S
    assert max(waits[1:]) <= POLLING_WAIT_S + 1e-6
    assert cluster.evaluations <= 5
