"""What `orca switchover` says when a database's election has another outcome than the user asked for."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from orca.cli.data.failover import _switch_database
from orca.errors import NotAvailableError
from orca.model.postgres import PostgresView, SwitchoverReply, SwitchoverRequest


def database(primary, epoch):
    view = PostgresView(primary=primary, epoch=epoch, members=(), accepts_writes=True, can_fail_over=True)
    return SimpleNamespace(id="shop/db", postgres=view)


@pytest.mark.parametrize(
    ("elected", "reason"), [("n-a", "a standby did not report in time"), ("n-c", "another member is the primary")]
)
async def test_error_tells_a_switchover_that_was_called_off_from_one_to_another_member(elected, reason):
    client = AsyncMock()
    client.switch_over.return_value = SwitchoverReply(node="n-b", node_name="b", is_forced=False)
    client.service.return_value = SimpleNamespace(service=database(elected, 2))

    with pytest.raises(NotAvailableError, match=f"shop/db did not switch over to b: {reason}"):
        await _switch_database(None, client, database("n-a", 1), SwitchoverRequest(to="b"), 60)
