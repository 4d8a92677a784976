"""Follow the events of all nodes."""

from types import SimpleNamespace

from trio.testing import wait_all_tasks_blocked

from node.api.query_param_types import EventsQuery
from node.monitoring.event_queries import BUFFER, EventQueries


async def test_reader_that_has_fallen_behind_can_hang_up():
    async def long_page(**_filters):
        return SimpleNamespace(events=range(2 * BUFFER))

    queries = EventQueries(
        local=SimpleNamespace(events=long_page),
        peers=SimpleNamespace(can_forward=lambda _caller: False),
        reader=SimpleNamespace(observation=lambda: SimpleNamespace(observer="n-a")),
    )
    async with queries.follow_all(SimpleNamespace(projects=()), EventsQuery()) as feed:
        await wait_all_tasks_blocked()
        assert feed.statistics().tasks_waiting_send == 1
    assert feed.statistics().open_receive_channels == 0
