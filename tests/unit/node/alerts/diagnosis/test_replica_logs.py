"""The parts of a busy replica's log that a diagnosis reads."""

import contextlib

import pytest
from msgspec.structs import replace

from node.alerts.diagnosis.log_window import SURGE_MS
from node.alerts.diagnosis.replica_logs import Log, best_lines, read_log
from orca.model.monitoring.views import LogRecord
from tests.support.orca.commands.views import allocation_view
from tests.unit.node.alerts.diagnosis.test_change_causes import BUG, IMAGE, SINCE_MS, deployed, incident, web

READY_MS = SINCE_MS - 26_000


class BusyReplica:
    """Logs fifty lines a second. From `failing_ms` on, every tenth is an error."""

    def __init__(self, failing_ms):
        self.records = []
        for at_ms in range(READY_MS, SINCE_MS, 20):
            text = BUG if at_ms >= failing_ms and at_ms % 200 == 0 else "GET /items 200"
            self.records.append(
                LogRecord(service="default/web", allocation="a", slot=0, at_ms=at_ms, stream="stderr", text=text)
            )

    @contextlib.asynccontextmanager
    async def logs(self, _caller, query):
        async def lines():
            wanted = [line for line in self.records if query.since_ms <= line.at_ms <= (query.until_ms or SINCE_MS)]
            for line in wanted[-query.tail :]:
                yield line

        yield lines()


@pytest.mark.parametrize(("first_error_s", "advised"), [(0.2, [("web", 1)]), (1.6, [("web", 1)]), (10, [])])
async def test_rollback_is_advised_if_a_busy_replica_failed_from_its_start(first_error_s, advised):
    seen = deployed(web(), IMAGE, ago_s=46)
    assert seen.view.rollout.ended_at_ms == READY_MS
    replica = replace(allocation_view("web", 0), id="a", is_ready=True, since_ms=READY_MS)
    view = replace(seen.view, allocations=(replica,))
    seen = replace(seen, view=view, since_ms=SINCE_MS, onset_ms=SINCE_MS - SURGE_MS)

    log = Log(problem="")
    await read_log(BusyReplica(READY_MS + 1000 * first_error_s), seen, "a", SINCE_MS, log)
    lines, _ = best_lines(seen, {"a": log.lines})

    _, rollbacks = incident(replace(seen, lines=lines))
    assert rollbacks == advised
