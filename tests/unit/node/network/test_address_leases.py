"""An address stays with its service until every node has confirmed that it no longer sends there."""

import errno
from ipaddress import IPv4Network

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from consensus.state.records.nodes import NodeRecord
from node.network import address_keeper
from node.network.address_keeper import FILE_NAME, RELEASE_INTERVAL_S, AddressKeeper
from node.network.address_leases import CROWDED_LEASES, AddressLeases, bridge_pools, owner_of
from node.network.replica_addresses import is_reusable
from node.runtime.network_attachment_types import Attachment
from orca.errors import RuntimeFailedError
from orca.model.spec.job_derivation import SCHEDULED, job_of
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World

SUBNET = "10.48.1.0/24"
POOLS = bridge_pools(IPv4Network(SUBNET))


@given(st.lists(st.tuples(st.sampled_from("abc"), st.booleans()), max_size=40))
def test_address_never_changes_owner_and_is_never_used_twice_at_once(steps):
    leases, owners, running = AddressLeases(), {}, {}
    pool = [f"10.48.1.{number}" for number in range(2, 9)]
    for number, (owner, starts) in enumerate(steps):
        if not starts:
            running = {one: address for one, address in running.items() if owners[address] != owner}
        elif address := leases.acquire(owner, f"r{number}", [pool], running, existing=running):
            assert address not in running.values()
            assert owners.setdefault(address, owner) == owner
            running[f"r{number}"] = address


def test_redeploys_alternate_between_two_addresses_above_those_that_docker_chooses():
    leases = AddressLeases()
    used = {leases.acquire("web.1", f"r{one}", POOLS, (), existing={f"r{one - 1}"}) for one in range(500)}
    assert len(used) == 2
    assert used <= set(POOLS[0])


def test_network_holds_253_containers():
    leases = AddressLeases()
    used = {leases.acquire(f"web.{one}", f"r{one}", POOLS, ()) for one in range(254)}
    assert used == {None, *(f"10.48.1.{number}" for number in range(2, 255))}


def test_address_that_docker_chose_stays_reserved_when_its_container_moves_to_a_leased_one():
    leases = AddressLeases()
    assert leases.record("db.1", "r1", "10.48.1.2", ())
    assert leases.acquire("db.1", "r1", POOLS, ()) != "10.48.1.2"
    assert not leases.record("cache.1", "r2", "10.48.1.2", ())


def test_replicas_have_owners_of_their_own_and_the_runs_of_a_job_share_one():
    world, spec = World(), make_spec(replicas=2)
    world.put(spec, *(job_of(make_spec(), f"web-run-{number}", {SCHEDULED: "web"}) for number in range(3)))
    world.settle()
    owners = [owner_of(world.state, one) for one in world.state.allocations]
    assert (len(owners), len(set(owners))) == (5, 3)


class Node:
    """A keeper whose peers in `silent` do not confirm anything."""

    def __init__(self, directory):
        self.world, self.directory, self.silent = World(), directory, []
        self.world.put(make_spec("db"), make_spec("web"))
        self.world.settle()
        self.world.state.nodes["n-a"] = NodeRecord(id="n-a", name="a", admitted_at_ms=0, subnets=("10.48.0.0/20",))
        self.db, self.web = (self.world.copies(f"default/{name}")[0].id for name in ("db", "web"))
        self.restart()

    def restart(self):
        async def confirm():
            return self.silent

        self.keeper = AddressKeeper("n-a", self.directory, lambda: self.world.state, confirm)

    async def lease(self, allocation):
        return await self.keeper.lease(allocation, SUBNET, (), ())

    def fill(self, count):
        for number in range(count):
            assert self.keeper.leases.acquire(f"gone.{number}", f"gone-{number}", POOLS, ())


async def test_leases_outlive_the_daemon(tmp_path):
    node = Node(tmp_path)
    address = await node.lease(node.db)
    node.restart()
    assert await node.keeper.adopt(node.web, ["172.18.0.2", address]) == address
    assert await node.keeper.adopt(node.db, ["172.18.0.2", address]) == ""


@pytest.mark.parametrize(
    "content", [b"", b"{", b"[]", b"\xff\xfe", b'{"leases": {"x": {"owner": "a", "holders": []}}}']
)
async def test_unreadable_leases_are_rebuilt_with_the_same_addresses(tmp_path, content):
    node = Node(tmp_path)
    address = await node.lease(node.db)
    (tmp_path / FILE_NAME).write_bytes(content)
    node.restart()
    assert await node.lease(node.db) == address


async def test_full_network_reuses_an_address_only_once_every_node_has_confirmed(tmp_path):
    node = Node(tmp_path)
    kept = await node.lease(node.db)
    node.fill(252)
    node.silent = ["n3"]
    with pytest.raises(RuntimeFailedError, match="n3 may still send"):
        await node.lease(node.web)
    node.silent = []
    assert await node.lease(node.web) != kept


@pytest.mark.parametrize(
    ("count", "silent", "left"), [(CROWDED_LEASES, [], CROWDED_LEASES), (200, ["n3"], 200), (200, [], 0)]
)
async def test_crowded_network_is_cleared_in_time(tmp_path, autojump_clock, count, silent, left):
    node = Node(tmp_path)
    node.fill(count)
    node.silent = silent
    with trio.move_on_after(2.5 * RELEASE_INTERVAL_S):
        await node.keeper.run()
    assert len(node.keeper.leases.leases) == left


def test_lease_that_is_renewed_during_the_confirmation_is_kept():
    leases = AddressLeases()
    addresses = [leases.acquire(f"web.{one}", f"r{one}", POOLS, ()) for one in range(150)]
    releasable = leases.releasable(())
    leases.acquire("web.0", "again", POOLS, ())
    leases.release(releasable)
    assert list(leases.leases) == addresses[:1]


async def test_full_disk_starts_only_the_services_whose_address_is_stored(tmp_path, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    node = Node(tmp_path)
    address = await node.lease(node.db)
    monkeypatch.setattr(address_keeper, "write_durably", fail)
    for _ in range(2):
        with pytest.raises(RuntimeFailedError, match="No space left"):
            await node.lease(node.web)
    assert await node.lease(node.db) == address


def test_only_a_static_address_of_the_preferred_pool_is_safe_from_other_containers():
    def reusable(addresses, *, is_static=True):
        attachments = (Attachment(bridge="br-1", address=one, namespace="", is_static=is_static) for one in addresses)
        return {is_reusable(["10.48.0.0/20"], one) for one in attachments}

    preferred, dynamic = bridge_pools(IPv4Network("10.48.3.0/24"))
    assert reusable(preferred) == {False}
    assert reusable(preferred, is_static=False) == reusable(dynamic) == reusable(["172.18.0.200"]) == {True}
