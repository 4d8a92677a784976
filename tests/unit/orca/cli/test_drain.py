"""`orca drain` says what a change of primary would lose."""

from types import SimpleNamespace

import msgspec
import pytest

from orca.cli.cluster.placement_commands import _warn_of_unreplicated_data
from orca.errors import NotFoundError
from orca.model.services.views import ServiceView
from tests.unit.orca.cli.test_rolling_reboot import database


class Client:
    async def node_care(self, name):
        if name == "new":
            raise NotFoundError("no such node")
        return SimpleNamespace(node=f"n-{name}")

    async def services(self):
        return SimpleNamespace(services=[msgspec.convert(database("db", "n-a", "slots"), ServiceView)], failover=())


@pytest.mark.parametrize(("node", "expected"), [("a", ["shop/db"]), ("b", []), ("new", [])])
async def test_only_the_drain_of_a_primary_with_unreplicated_data_warns(node, expected):
    warnings = []
    await _warn_of_unreplicated_data(Client(), node, SimpleNamespace(warning=warnings.append))
    assert [warning.partition(":")[0] for warning in warnings] == expected
