"""The switchover of a replicated database. `test_switch_project.py` has the choice of a project's owner."""

from types import SimpleNamespace

import pytest

from node.app_data.failover.switchover import Switchovers
from orca.errors import ConflictError, InvalidRequestError
from orca.model.access.roles_and_ca_states import Author
from orca.model.postgres import SwitchoverRequest
from simulations.postgres.host import SERVICE
from tests.support.postgres_site import Site


async def switch(site, **fields):
    async def commit(command):
        assert not site.commit(command)

    def stamp(by, _request_id):
        return {"request_id": site.fresh(), "at_ms": site.wall(), "actor": by.actor}

    proposer = SimpleNamespace(state=site.state, commit=commit, stamp=stamp)
    switchovers = Switchovers(proposer, site.observed, situation=None)
    return await switchovers.switch_database(SERVICE, SwitchoverRequest(**fields), Author(actor="ann"))


@pytest.mark.parametrize("accept_loss", [False, True])
async def test_serving_primary_hands_over_to_the_named_standby_without_loss(accept_loss):
    site = Site(3)
    standby = site.standbys[1]
    reply = await switch(site, to=standby, accept_loss=accept_loss)
    assert (reply.node, reply.is_forced) == (standby, False)
    assert site.accepts_writes()
    assert site.group.primary == standby


async def test_switchover_to_the_primary_changes_nothing():
    site = Site(3)
    before = site.group
    assert (await switch(site, to=before.primary)).node == before.primary
    assert site.group == before


async def test_node_without_a_standby_is_rejected():
    site = Site(3, standbys=1)
    (spare,) = site.hosts.keys() - site.group.members.keys()
    with pytest.raises(ConflictError):
        await switch(site, to=spare)


async def test_loss_is_not_accepted_while_a_standby_can_take_over_by_itself():
    site = Site(3)
    site.power_off(site.group.primary)
    site.observed.drop_node(site.group.primary)
    with pytest.raises(ConflictError, match="failing over by itself"):
        await switch(site, to=site.standbys[0], accept_loss=True)


async def test_forced_switchover_needs_the_name_of_a_node_with_a_copy():
    site = Site(5)
    absent, survivor = site.standbys
    site.power_off(site.group.primary, absent)
    site.wait(30)
    with pytest.raises(ConflictError):
        await switch(site, to=survivor)
    for wanted in (None, absent):
        with pytest.raises(InvalidRequestError):
            await switch(site, to=wanted, accept_loss=True)

    assert (await switch(site, to=survivor, accept_loss=True)).is_forced
    site.acknowledged = list(site.hosts[survivor].data.wal)  # the accepted loss
    assert site.accepts_writes()
    assert site.group.primary == survivor
