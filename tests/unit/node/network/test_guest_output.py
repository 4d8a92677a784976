"""What a WebAssembly guest sends out of its project waits for the ownership under which it runs."""

from ipaddress import ip_address
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consensus.state.records.updates import UpdateRecord
from node.network.guest_output import HeldGuestOutput
from orca.errors import NotAvailableError
from orca.model.failover.settings import FailoverSpec
from orca.model.replicas.allocation import DesiredStatus
from orca.model.spec.ingress import IngressSpec
from orca.model.updates.progress import UpdatePhase
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app

OUTSIDE, OWN_SERVICE, OTHER_PROJECT = map(ip_address, ("192.0.2.7", "198.18.0.1", "198.18.0.2"))


class Guest:
    """A replica of `shop/web`, with a relay that confirms the present epoch only."""

    def __init__(self, spec=None):
        spec = spec or app()
        self.world = FailoverWorld.running(spec)
        self.state = self.world.state
        (self.replica,) = self.state.allocations_of("shop/web")
        self.confirmed = []
        self.output = HeldGuestOutput(lambda: self.state, self, self.replica.id, spec)

    def destination(self, _caller, address):
        project = {OWN_SERVICE: "shop", OTHER_PROJECT: "blog"}.get(address)
        return project and (SimpleNamespace(spec=replace(app(), project=project)), None)

    async def confirm_writes(self, hold):
        if hold.epoch != self.state.failover["shop"].epoch:
            raise NotAvailableError("its owner has changed")
        self.confirmed.append(hold.service)

    async def send(self, address=OUTSIDE, port=443, name=""):
        """Return whether the output has waited for a confirmation."""
        self.confirmed.clear()
        await self.output.release(address, port, name)
        return self.confirmed == ["shop/web"]

    def begin_epoch(self):
        group = self.state.failover["shop"]
        self.state.failover["shop"] = replace(group, epoch=group.epoch + 1)

    def stop(self):
        self.state.allocations[self.replica.id] = replace(self.replica, desired=DesiredStatus.STOPPED)

    def update(self, phase, **fields):
        fields |= {"id": "u", "project": "shop", "actor": "ann", "preview": "p", "check": (), "has_data": True}
        self.state.updates["shop"] = UpdateRecord(phase=phase, began_at_ms=0, phase_at_ms=0, downtime_s=1, **fields)


@pytest.mark.parametrize(
    ("address", "port", "waits"),
    [
        (OUTSIDE, 443, True),
        (ip_address("2001:db8::1"), 443, True),
        (OTHER_PROJECT, 80, True),
        (OWN_SERVICE, 80, False),
        (OUTSIDE, 53, False),
    ],
)
async def test_output_waits_if_it_leaves_the_project(address, port, waits):
    assert await Guest().send(address, port) is waits


@pytest.mark.parametrize("failover", [None, FailoverSpec(standbys=0)])
async def test_output_does_not_wait_without_failover(failover):
    guest = Guest(app(failover=failover))
    assert not guest.output.may_wait()
    assert not await guest.send()


async def test_exemption_applies_to_a_replica_that_runs_already():
    guest = Guest()
    guest.world.put(replace(app(), ingress=IngressSpec(unheld_calls=("api.example:443",))))
    guest.state = guest.world.state
    assert not await guest.send(name="api.example")
    assert await guest.send(name="mail.example")


async def test_replica_that_is_being_stopped_sends_until_its_ownership_ends():
    guest = Guest()
    guest.stop()
    assert await guest.send()

    guest.begin_epoch()
    with pytest.raises(OSError, match="owner has changed"):
        await guest.send()


async def test_job_that_keeps_running_goes_on_under_the_new_owner():
    guest = Guest()
    guest.begin_epoch()
    assert await guest.send()


@pytest.mark.parametrize("failover", [FailoverSpec(), FailoverSpec(standbys=0)])
@pytest.mark.parametrize("phase", [UpdatePhase.APPLYING, UpdatePhase.UNDOING])
async def test_nothing_leaves_while_an_update_is_undecided_unless_that_is_allowed(phase, failover):
    guest = Guest(replace(app(failover=failover), ingress=IngressSpec(unheld_calls=("*",))))
    guest.update(phase)
    with pytest.raises(OSError, match="being updated"):
        await guest.send()
    assert not await guest.send(OWN_SERVICE)

    guest.update(phase, allows_outgoing=True)
    assert not await guest.send()
