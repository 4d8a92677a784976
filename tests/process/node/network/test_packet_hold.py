"""The kernel with Orca's tables, and the gate's release of packets, in namespaces of the test's own."""

import os
import secrets
import shutil
import socket
import subprocess
from contextlib import ExitStack
from ipaddress import IPv4Network, ip_network

import pytest
import trio
from msgspec.structs import replace

from node.core.network.replica_connection import replica_socket
from node.ingress.gate.held_packets import HeldPackets
from node.network import netlink
from node.network.packet_hold.plan import Plan
from node.network.packet_hold.policy import Exemptions, Sender
from node.network.packet_hold.queues import open_queue
from node.network.packet_hold.rules import IPV4, IPV6, Rules
from node.network.packet_hold.tables import BUFFER_BYTES, Table, delete_tables, write_tables
from node.proxy.holding.confirmation_queue import ConfirmationQueue, Confirmers
from node.proxy.transport.epoll_reactor import Reactor
from orca.model.failover.settings import WriteHold
from tests.support.hosts.network import entered

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("nft"), reason="needs root and nftables")

HOLDS = (WriteHold(project="shop", group="g", epoch=1, timeout_s=10),)
NAMES = ("host", "app", "db", "outsider")
V4 = {name: f"198.18.7.{number}" for number, name in enumerate(NAMES, 1)}
V6 = {name: f"fd00:7::{number}" for number, name in enumerate(NAMES, 1)}
QUIET_S = 0.15
"""A packet that is not held arrives before its `send` returns, or a moment later."""
PATIENCE_S = 20
TCP, UDP = socket.SOCK_STREAM, socket.SOCK_DGRAM


def plan_with(sender):
    return Plan(
        bridges=frozenset({"br-shop"}),
        senders={addresses[name]: sender for addresses in (V4, V6) for name in ("app", "db")},
        others=frozenset({V4["outsider"], V6["outsider"]}),
        unknown={"br-shop": HOLDS},
        insiders={"shop": frozenset(addresses[name] for addresses in (V4, V6) for name in ("app", "db"))},
    )


HELD = plan_with(Sender(project="shop", holds=HOLDS))


@pytest.fixture(scope="module")
def namespaces():
    """A host, and three containers on its bridge."""
    prefix = f"orca-hold-{secrets.token_hex(3)}"
    host = f"ip -n {prefix}-host"
    script = [f"ip netns add {prefix}-{name}" for name in NAMES]
    script.append(f"{host} link add br-shop type bridge nf_call_iptables 1 nf_call_ip6tables 1")
    for name in NAMES:
        inner, link = f"ip -n {prefix}-{name}", "br-shop" if name == "host" else "eth0"
        if name != "host":
            script.append(f"{host} link add {name} up master br-shop type veth peer eth0 netns {prefix}-{name}")
        script.append(f"{inner} address add {V4[name]}/24 dev {link}")
        script.append(f"{inner} address add {V6[name]}/64 dev {link} nodad")
        script.append(f"{inner} link set {link} up")
    try:
        subprocess.run(["sh", "-ec", "\n".join(script)], check=True)
        yield {name: f"/run/netns/{prefix}-{name}" for name in NAMES}
    finally:
        for name in NAMES:
            subprocess.run(["ip", "netns", "delete", f"{prefix}-{name}"], check=False)


class Host:
    """Has the tables and a gate, whose confirmations the test decides."""

    def __init__(self, namespaces, stack, nursery):
        self.namespaces = namespaces
        self.stack = stack
        self.asked = []
        with entered(namespaces["host"]):
            self.owner = netlink.open_netfilter(BUFFER_BYTES)
            self.number, self.queue = open_queue()
        stack.callback(self.clean_up)
        self.write(HELD)

        reactor = Reactor(lambda: pytest.fail("a callback has raised"))
        stack.callback(reactor.close)
        nursery.start_soon(reactor.run)
        confirmers = Confirmers(lambda _: False, lambda _, on_outcome: self.asked.append(on_outcome), None)
        standby = ConfirmationQueue(HOLDS[0], confirmers, reactor, nursery)
        self.gate = HeldPackets(self.queue, self.number, [standby], reactor)

    def write(self, plan):
        tables = {}
        for ip in (IPV4, IPV6):
            for name, queues in (("hold", {HOLDS: self.number}), ("stop", None)):
                rules = Rules(ip, "orca0", IPv4Network("198.19.0.0/16"), queues)
                tables[Table(ip.family, name, queues is not None)] = rules.chains(plan)
        write_tables(self.owner, tables)

    def clean_up(self):
        self.owner.close()
        self.queue.close()
        with entered(self.namespaces["host"]), netlink.open_netfilter() as remover:
            delete_tables(remover, [Table(ip.family, "stop", False) for ip in (IPV4, IPV6)])

    def socket(self, name, kind, addresses=V4, port=0):
        with entered(self.namespaces[name]):
            created = trio.socket.socket(socket.AF_INET if addresses is V4 else socket.AF_INET6, kind)
        self.stack.enter_context(created)
        created._sock.bind((addresses[name], port))
        return created

    async def call(self, caller, callee, kind, addresses=V4, port=0):
        """Return the caller's end and the callee's."""
        client = self.socket(caller, kind, addresses) if isinstance(caller, str) else caller
        server = self.socket(callee, kind, addresses, port)
        if kind is UDP:
            await client.connect(server.getsockname())
            await server.connect(client.getsockname())
            return client, server

        server.listen()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.keep_confirming)
            with trio.fail_after(PATIENCE_S):
                await client.connect(server.getsockname())
                accepted, _ = await server.accept()
            nursery.cancel_scope.cancel()
        return client, self.stack.enter_context(accepted)

    async def keep_confirming(self):
        while True:
            while self.asked:
                self.asked.pop(0)(True)
            await trio.sleep(0.005)

    async def next_confirmation(self):
        with trio.fail_after(PATIENCE_S):
            while not self.asked:  # noqa: ASYNC110
                await trio.sleep(0.005)
        return self.asked.pop(0)

    async def assert_held(self, sender, receiver):
        await sender.send(b"1")
        await assert_quiet(receiver)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.keep_confirming)
            assert await receive(receiver) == b"1"
            nursery.cancel_scope.cancel()


@pytest.fixture
async def host(namespaces):
    with ExitStack() as stack:
        async with trio.open_nursery() as nursery:
            yield Host(namespaces, stack, nursery)
            nursery.cancel_scope.cancel()


async def receive(receiver):
    with trio.fail_after(PATIENCE_S):
        return await receiver.recv(100)


async def assert_quiet(receiver):
    with trio.move_on_after(QUIET_S):
        pytest.fail(f"{await receiver.recv(100)} has arrived")


async def assert_passes(sender, receiver):
    await sender.send(b"1")
    assert await receive(receiver) == b"1"


@pytest.mark.parametrize("addresses", [V4, V6], ids=["IPv4", "IPv6"])
@pytest.mark.parametrize("kind", [TCP, UDP], ids=["TCP", "UDP"])
async def test_one_byte_out_of_the_project_waits_and_nothing_else_does(host, kind, addresses):
    for outside in ("host", "outsider"):
        app, callee = await host.call("app", outside, kind, addresses)
        await assert_passes(callee, app)
        await host.assert_held(app, callee)

        caller, app = await host.call(outside, "app", kind, addresses)
        await assert_passes(caller, app)
        await host.assert_held(app, caller)

    app, db = await host.call("app", "db", kind, addresses)
    await assert_passes(app, db)
    await assert_passes(db, app)
    await assert_passes(*await host.call("app", "host", kind, addresses, port=53))


async def test_end_of_a_connection_waits_but_a_download_needs_no_confirmation(host):
    app, server = await host.call("app", "host", TCP)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.SocketStream(server).send_all, bytes(20_000_000))
        received = 0
        with trio.fail_after(PATIENCE_S):
            while received < 20_000_000:
                received += len(await app.recv(2**20))

    app.shutdown(socket.SHUT_WR)
    await assert_quiet(server)
    (await host.next_confirmation())(True)
    assert await receive(server) == b""


async def test_confirmation_covers_no_later_packet_and_a_failed_one_drops_its_own(host):
    app, observer = await host.call("app", "outsider", UDP)
    confirmations = []
    for payload in (b"1", b"2", b"3"):
        await app.send(payload)
        confirmations.append(await host.next_confirmation())

    confirmations[0](True)
    assert await receive(observer) == b"1"
    await assert_quiet(observer)
    confirmations[1](False)
    confirmations[2](True)
    assert await receive(observer) == b"3"


async def test_waiting_packets_outlast_a_change_of_the_rules(host):
    app, observer = await host.call("app", "outsider", UDP)
    await app.send(b"1")
    confirm = await host.next_confirmation()
    host.write(replace(HELD, others=HELD.others | {"198.18.7.99"}))
    confirm(True)
    assert await receive(observer) == b"1"


async def test_own_connection_passes_because_its_stream_is_held(host):
    with entered(host.namespaces["host"]):
        own = host.stack.enter_context(trio.socket.from_stdlib_socket(replica_socket(socket.AF_INET)))
    proxy, app = await host.call(own, "app", TCP)
    await assert_passes(app, proxy)


async def test_unknown_source_waits(host):
    host.write(replace(HELD, senders={}, insiders={}))
    await host.assert_held(*await host.call("app", "host", UDP))
    await assert_passes(*await host.call("outsider", "host", UDP))


async def test_replica_without_an_ownership_reaches_only_its_project(host):
    host.write(plan_with(Sender(project="shop")))
    app, observer = await host.call("app", "outsider", UDP)
    await app.send(b"1")
    await assert_quiet(observer)
    assert not host.asked
    await assert_passes(*await host.call("app", "db", TCP))


@pytest.mark.parametrize("kind", [TCP, UDP], ids=["TCP", "UDP"])
async def test_exemptions_cover_only_their_direction_address_and_port(host, kind):
    def exempt(**fields):
        host.write(plan_with(Sender(project="shop", holds=HOLDS, exemptions=Exemptions(udp_ports=(7000,), **fields))))

    database = await host.call("app", "outsider", kind, port=5432)
    other_port = await host.call("app", "outsider", kind)
    other_host = await host.call("app", "host", kind, port=5432)
    client, server = await host.call("outsider", "app", kind, port=7000)

    exempt(callees=((ip_network(V4["outsider"]), 5432),))
    await assert_passes(*database)
    await host.assert_held(*other_port)
    await host.assert_held(*other_host)

    exempt(has_all_calls=True)
    await assert_passes(*other_host)
    await host.assert_held(server, client)

    exempt(has_all_replies=True, unheld_udp_ports=(7000,), published_tcp_ports=(7000,))
    await assert_passes(server, client)
    await host.assert_held(*other_host)


async def test_reload_of_the_firewall_changes_nothing(host):
    await trio.run_process(["nsenter", f"--net={host.namespaces['host']}", "nft", "flush", "ruleset"])
    await host.assert_held(*await host.call("app", "outsider", UDP))


async def test_backstop_drops_what_would_leave_once_daemon_and_gate_are_dead(host):
    app, observer = await host.call("app", "outsider", UDP)
    host.gate.close()
    host.owner.close()

    await app.send(b"1")
    await assert_quiet(observer)
    await assert_passes(*await host.call("app", "db", TCP))
    await assert_passes(*await host.call("outsider", "host", UDP))
