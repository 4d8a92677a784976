"""The body of a held request pauses for the standby, and no timeout of the proxy counts a wait for one."""

import contextlib
import random

import h2.config
import h2.connection
import h2.events
import pytest
import trio
from msgspec.structs import replace

from node.proxy import output_hold, upload_window
from node.proxy.limits import ProxyLimits
from node.proxy.transport.buffered_socket import READ_BYTES
from orca.model.spec.route_rules import RouteRules
from tests.process.node.proxy.test_http2 import speak
from tests.process.node.proxy.test_output_hold import CHUNKED, HOLD, Standby, has_nothing, request, serve
from tests.process.node.proxy.test_workers import crewed_world, wait_until_applied, wait_until_both_listen
from tests.support.certificates import TestAuthority
from tests.support.node.proxy.proxy_world import OK, length_of, proxy_world, until

pytestmark = pytest.mark.long

MIB = 2**20
IMPATIENT = ProxyLimits(idle_timeout_s=0.3, stall_timeout_s=0.3, response_timeout_s=0.3)
LONG_WAIT_S = 0.5
"""Longer than those timeouts."""


async def start_upload(world, payload):
    """Return a client that sends `payload` in the background, for as long as the proxy takes it."""
    client = await world.client()

    async def send():
        with contextlib.suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            await client.send(payload)

    world.nursery.start_soon(send)
    return client


def body_of(upstream):
    return upstream.received.partition(b"\r\n\r\n")[2]


async def wait_for_pause(standby, upstream, count, sent_bytes):
    """Assert that pause number `count` comes after `sent_bytes`. Each window ends with a whole read."""
    await until(lambda: len(body_of(upstream)) >= sent_bytes)
    await standby.asked(count)
    assert len(body_of(upstream)) <= sent_bytes + (count + 1) * READ_BYTES


async def test_upload_pauses_after_each_window_and_arrives_intact(monkeypatch):
    monkeypatch.setattr(upload_window, "PAUSE_TARGET_S", 60)  # so that a busy machine's pauses count as quick too
    body = random.randbytes(4 * MIB)
    async with proxy_world() as world:
        upstream = await serve(world)
        standby = Standby(world)
        client = await start_upload(world, request(body=body))
        for count, sent_bytes in enumerate((MIB, 3 * MIB), 1):
            await wait_for_pause(standby, upstream, count, sent_bytes)
            standby.answer(True)

        await standby.asked(3)
        assert body_of(upstream) == body
        assert has_nothing(client)
        standby.answer(False)
        assert (await client.answer()).startswith(b"HTTP/1.1 504 "), "only the last confirmation decides"
        assert standby.holds == [HOLD] * 3


async def test_upload_begins_with_the_speed_of_the_last_one_that_was_confirmed(monkeypatch):
    monkeypatch.setattr(upload_window, "PAUSE_TARGET_S", 600)  # so that any speed allows a window above the body
    async with proxy_world() as world:
        await serve(world)
        standby = Standby(world)

        async def upload(size_bytes, *verdicts):
            """Return the status of an upload, which must ask for exactly so many confirmations."""
            standby.holds.clear()
            for verdict in verdicts:
                standby.answer(verdict)
            client = await start_upload(world, request(body=bytes(size_bytes)))
            response = await client.answer()
            assert standby.holds == [HOLD] * len(verdicts)
            return int(response.split()[1])

        assert await upload(2 * MIB, True, True) == 200
        assert await upload(MIB // 2, True) == 200, "a small one leaves the speed to the next"
        assert await upload(2 * MIB, False) == 504
        assert await upload(2 * MIB, True, True) == 200


async def test_upload_does_not_pause_between_its_last_byte_and_its_last_chunk():
    async def read_chunks(peer):
        await peer.until(b"\r\n0\r\n\r\n")
        await peer.send(OK)

    async with proxy_world() as world:
        upstream = await serve(world, read_chunks)
        standby = Standby(world)
        client = await world.client()
        await client.send(b"PUT / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n")
        await until(lambda: bool(upstream.received))
        await client.send(b"%x\r\n%b" % (MIB, b"#" * (MIB - 1)))
        await until(lambda: upstream.received.count(b"#") == MIB - 1)
        await client.send(b"#\r\n")  # if the framing counted, the window would be full before this byte
        await until(lambda: upstream.received.count(b"#") == MIB)
        await client.send(b"0\r\n\r\n")
        standby.answer(True)
        assert (await client.answer()).endswith(b"ok")
        assert standby.holds == [HOLD]


async def test_upload_without_a_hold_is_not_paced():
    async with proxy_world() as world:
        await serve(world, rules=RouteRules(hold=("PUT",)))
        standby = Standby(world)
        client = await start_upload(world, request(body=bytes(4 * MIB)))
        assert (await client.answer()).endswith(b"ok")
        assert standby.holds == []


@pytest.mark.parametrize("outcome", ["fails", "takes too long"])
async def test_pacing_ends_but_the_request_succeeds_if_a_pause(monkeypatch, outcome):
    if outcome == "takes too long":
        monkeypatch.setattr(output_hold, "PAUSE_MAX_S", 0.05)
    async with proxy_world() as world:
        upstream = await serve(world)
        standby = Standby(world)
        if outcome == "fails":
            standby.answer(False)
        client = await start_upload(world, request(body=bytes(8 * MIB)))

        await standby.asked(2)
        assert len(body_of(upstream)) == 8 * MIB
        assert has_nothing(client)
        standby.answer(True)
        assert (await client.answer()).endswith(b"ok")
        assert world.proxy.stats().upstream_errors == 0


async def test_neither_a_pause_nor_a_held_response_times_out():
    async with proxy_world(IMPATIENT) as world:
        await serve(world)
        standby = Standby(world)
        client = await start_upload(world, request(body=bytes(MIB + 4 * READ_BYTES)))
        for count in (1, 2):
            await standby.asked(count)
            await trio.sleep(LONG_WAIT_S)
            standby.answer(True)
        assert (await client.answer()).endswith(b"ok")


async def test_held_response_to_an_http2_client_does_not_time_out():
    async with proxy_world(IMPATIENT) as world:
        await serve(world)
        standby = Standby(world)
        client = await speak(world, TestAuthority())
        number = await client.ask(method="POST")
        await standby.asked(1)
        await trio.sleep(LONG_WAIT_S)
        standby.answer(True)
        assert await client.answer(number) == ("200", b"ok")


async def test_large_held_response_of_an_h2c_upstream_does_not_time_out():
    """It is larger than the sockets' buffers, so the bridge cannot send while the head waits for its confirmation."""
    frame_count = 1024

    async def speak_h2c(peer):
        frames = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
        frames.initiate_connection()
        frames_left = 0
        async for received in peer.stream:
            if any(isinstance(event, h2.events.StreamEnded) for event in frames.receive_data(received)):
                frames.send_headers(1, [(":status", "200"), ("content-length", str(frame_count * 2**14))])
                frames_left = frame_count
            while frames_left and frames.local_flow_control_window(1) >= 2**14:
                frames_left -= 1
                frames.send_data(1, bytes(2**14), end_stream=not frames_left)
            await peer.send(frames.data_to_send())

    async with proxy_world(IMPATIENT) as world:
        upstream = await world.upstream(speak_h2c)
        world.route(replace(upstream.target, speaks_http2=True), hold=HOLD)
        standby = Standby(world)
        client = await start_upload(world, request())
        await standby.asked(1)
        await trio.sleep(LONG_WAIT_S)
        for _ in range(2 * frame_count):  # each piece of the body may have a confirmation of its own
            standby.answer(True)
        assert (await client.answer()).endswith(bytes(frame_count * 2**14))


async def test_rejection_during_a_pause_reaches_the_client():
    may_reject = trio.Event()

    async def reject(peer):
        await peer.exactly(MIB)
        await may_reject.wait()
        await peer.send(b"HTTP/1.1 413 X\r\nContent-Length: 0\r\n\r\n")
        await peer.rest()

    async with proxy_world(time_max_s=output_hold.PAUSE_MAX_S / 2) as world:
        await serve(world, reject)
        standby = Standby(world)
        client = await start_upload(world, request(body=bytes(2 * MIB)))
        await standby.asked(1)
        may_reject.set()
        await standby.asked(2)
        assert has_nothing(client)
        standby.answer(True)
        assert (await client.answer()).startswith(b"HTTP/1.1 413 ")
        assert world.proxy.stats().upstream_errors == 0


async def test_response_that_begins_during_a_pause_gets_the_rest_of_the_body_and_is_held():
    may_begin = trio.Event()

    async def begin_early(peer):
        length = length_of(await peer.head())
        await peer.exactly(MIB)
        await may_begin.wait()
        await peer.send(CHUNKED)
        await peer.exactly(length - MIB)
        await peer.send(b"2\r\nok\r\n0\r\n\r\n")

    async with proxy_world(time_max_s=output_hold.PAUSE_MAX_S / 2) as world:
        upstream = await serve(world, begin_early)
        standby = Standby(world)
        client = await start_upload(world, request(body=bytes(4 * MIB)))
        await standby.asked(1)
        may_begin.set()

        await until(lambda: len(body_of(upstream)) == 4 * MIB)
        await standby.asked(2)
        assert has_nothing(client)
        standby.answer(True)
        standby.answer(True)
        assert b"\r\nok\r\n" in await client.until(b"\r\n0\r\n\r\n")


async def test_client_that_resets_during_a_pause_ends_the_request():
    async with proxy_world(time_max_s=output_hold.PAUSE_MAX_S / 2) as world:
        upstream = await serve(world)
        standby = Standby(world)
        client = await start_upload(world, request(body=bytes(2 * MIB)))
        await wait_for_pause(standby, upstream, 1, MIB)
        client.reset()
        await until(lambda: world.proxy.stats().in_flight == 0)
        assert world.proxy.stats().upstream_errors == 0


async def test_drain_during_a_pause_cuts_the_request_off_like_any_upload():
    async with proxy_world() as world:
        upstream = await serve(world)
        standby = Standby(world)
        client = await start_upload(world, request(body=bytes(2 * MIB)))
        await standby.asked(1)
        assert await world.proxy.drain(upstream.name, 0.01) == 1
        assert (await client.answer()).startswith(b"HTTP/1.1 502 ")


async def test_worker_does_not_release_a_response_with_the_confirmation_of_a_cancelled_pause(tmp_path):
    may_respond = trio.Event()

    async def respond_early(peer):
        await peer.exactly(MIB)
        await may_respond.wait()
        await peer.send(OK)
        await peer.rest()

    async with crewed_world(tmp_path) as world:
        await serve(world, respond_early)
        await wait_until_both_listen()
        await wait_until_applied(world)
        standby = Standby(world)
        client = await start_upload(world, request(body=bytes(2 * MIB)))
        await standby.asked(1)
        may_respond.set()
        await standby.asked(2)

        standby.answer(True)  # the node is still working on the pause's confirmation, which is first in line
        await standby.asked(2)
        assert has_nothing(client)
        standby.answer(False)
        assert (await client.answer()).startswith(b"HTTP/1.1 504 ")
