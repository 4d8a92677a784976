"""Listeners are read from the kernel's tables, here those of the test process."""

import os
import socket
from pathlib import Path

from node.runtime.docker.network import listening_sockets
from node.runtime.docker.network.listening_sockets import read_listeners
from orca.model.replicas.listener import Listener, listeners_note, noted_listeners


def test_listening_sockets_are_found_and_connections_are_not(monkeypatch):
    monkeypatch.setattr(listening_sockets, "LISTENERS_MAX", 100_000)
    cgroup = Path("/proc/self/cgroup").read_text()
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        found = read_listeners(os.getpid(), cgroup)
        assert Listener(host="127.0.0.1", port=server.getsockname()[1], has_backlog=True) in found
        assert ("127.0.0.1", client.getsockname()[1]) not in [(listener.host, listener.port) for listener in found]
        with server.accept()[0]:
            assert Listener(host="127.0.0.1", port=server.getsockname()[1]) in read_listeners(os.getpid(), cgroup)


def test_process_that_is_not_in_the_container_is_not_read():
    assert read_listeners(os.getpid(), "f" * 64) is None
    assert read_listeners(2**30, "") is None


def test_listeners_survive_the_message_of_a_failed_health_check():
    listeners = (Listener(host="::1", port=80), Listener(host="0.0.0.0", port=5000))
    message = f"web.1: port 81: Connection refused{listeners_note(listeners)}; retrying in 2s"
    assert noted_listeners(message) == listeners
    assert noted_listeners("web.1: 10.0.0.1:80 refused") == ()
