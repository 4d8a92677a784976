"""Both ends of the multiplexer, with the host's end in its own process."""

import contextlib
import os
import socket
import subprocess
import sys
import threading

import pytest

from orca.client import ssh_multiplexer


@pytest.fixture
def session(tmp_path, monkeypatch):
    """Yield the host's process, and a function that returns both ends of a new connection."""
    monkeypatch.chdir(tmp_path)
    with contextlib.ExitStack() as stack:
        listener = stack.enter_context(socket.create_server("api.sock", family=socket.AF_UNIX))
        ours, theirs = map(stack.enter_context, socket.socketpair())
        argv = [sys.executable, "-I", ssh_multiplexer.__file__, tmp_path / "api.sock"]
        host = stack.enter_context(subprocess.Popen(argv, stdin=theirs, stdout=theirs))
        theirs.close()
        frames = stack.enter_context(ours.makefile("rb"))
        assert frames.readline() == ssh_multiplexer.GREETING
        multiplexer = ssh_multiplexer.Multiplexer(frames.read, ours.sendall)
        thread = threading.Thread(target=multiplexer.run)
        thread.start()
        stack.callback(thread.join)
        stack.callback(host.kill)

        def connect():
            client, forwarded = socket.socketpair()
            multiplexer.open(forwarded)
            assert stack.enter_context(client).recv(1) == b"\n"
            return client, stack.enter_context(listener.accept()[0])

        yield host, connect


def test_unread_connection_blocks_only_its_sender_and_loses_nothing(session):
    _, connect = session
    client, server = connect()
    content, sent = memoryview(os.urandom(32 * 2**20)), 0
    server.settimeout(0.3)
    with contextlib.suppress(TimeoutError):
        while sent < len(content):
            sent += server.send(content[sent:])
    assert sent < len(content)
    server.close()
    other_client, other_server = connect()
    other_server.sendall(b"x")
    assert other_client.recv(1) == b"x"
    assert client.recv(len(content), socket.MSG_WAITALL) == content[:sent]


def test_close_and_lost_session_reach_the_other_end(session):
    host, connect = session
    (first, first_server), (second, _) = connect(), connect()
    first.close()
    assert first_server.recv(1) == b""
    host.kill()
    assert second.recv(1) == b""
