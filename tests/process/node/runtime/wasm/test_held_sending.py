"""A guest's connections and datagrams send nothing before they are released."""

import errno
import socket
import threading
from ipaddress import ip_address
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from node.runtime.wasm.guest_network import GuestNetwork
from node.runtime.wasm.wasi.host import Host, running
from node.runtime.wasm.wasi.sockets import UdpSocket
from orca.model.network.allowed_hosts import AllowedHosts

LOOPBACK = ip_address("127.0.0.1")


class Cluster:
    """Each release waits until the test decides it."""

    def __init__(self):
        self._asking, self._asked = trio.open_memory_channel(1)
        self._deciding, self._decided = trio.open_memory_channel(1)

    def output_of(self, _caller, _spec):
        return self

    def is_reachable(self, _caller, _address):
        return False

    def objection(self, *_destination):
        return ""

    def may_wait(self):
        return True

    async def release(self, _address, _port, _name):
        await self._asking.send(None)
        if not await self._decided.receive():
            raise OSError(errno.ETIMEDOUT, "no standby has it")

    async def decide(self, server, *, is_confirmed):
        """Wait for a release, and check that nothing has reached `server` before it."""
        await self._asked.receive()
        await wait_all_tasks_blocked()
        with trio.move_on_after(0.05):
            await trio.lowlevel.wait_readable(server)
            pytest.fail("the output has left before its release")
        await self._deciding.send(is_confirmed)


def network_to(server, cluster, nursery):
    allowed = AllowedHosts([f"127.0.0.1:{server.getsockname()[1]}"])
    return GuestNetwork("a-1", None, allowed, cluster, nursery, print)


@pytest.mark.parametrize("is_confirmed", [True, False])
async def test_connection_and_each_piece_wait(nursery, is_confirmed):
    cluster = Cluster()
    errors = []

    async def guest(network, port):
        async with network.connect(LOOPBACK, port, "") as stream:
            try:
                await stream.send_all(b"charge")
            except trio.BrokenResourceError as error:
                errors.append(str(error))

    with trio.socket.socket() as listener:
        await listener.bind(("127.0.0.1", 0))
        listener.listen()
        async with trio.open_nursery() as guests:
            guests.start_soon(guest, network_to(listener, cluster, nursery), listener.getsockname()[1])
            await cluster.decide(listener, is_confirmed=True)
            server, _ = await listener.accept()
            with server:
                await cluster.decide(server, is_confirmed=is_confirmed)
                assert await server.recv(100) == (b"charge" if is_confirmed else b"")
    assert errors == ([] if is_confirmed else ["no standby has it"])


@pytest.mark.parametrize("is_confirmed", [True, False])
async def test_datagram_waits(nursery, is_confirmed):
    cluster = Cluster()
    errors = []

    def guest(network, port):
        call = SimpleNamespace(wakeup=threading.Event(), before_sleep=None, must_stop=lambda: False)
        running.host = Host(None, call, network, None, None)
        udp = UdpSocket("ipv4")
        try:
            udp.send_to(b"charge", ("ipv4", {"address": (127, 0, 0, 1), "port": port}))
        except OSError as error:
            errors.append(error.errno)
        udp.close()

    with trio.socket.socket(type=socket.SOCK_DGRAM) as server:
        await server.bind(("127.0.0.1", 0))
        async with trio.open_nursery() as guests:
            network = network_to(server, cluster, nursery)
            guests.start_soon(trio.to_thread.run_sync, guest, network, server.getsockname()[1])
            await cluster.decide(server, is_confirmed=is_confirmed)

        await server.sendto(b"end", server.getsockname())
        assert await server.recv(100) == (b"charge" if is_confirmed else b"end")
    assert errors == ([] if is_confirmed else [errno.ETIMEDOUT])
