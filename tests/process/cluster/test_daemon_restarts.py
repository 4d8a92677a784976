"""Daemons that stop, reload or die while the cluster is in use."""

import contextlib
import os
import re
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio
from trio_websocket import ConnectionClosed, wrap_client_stream

from tests.process.daemon import short_timers
from tests.support.images import ensure_image, remove_by_label
from tests.support.local_cluster import SETTLE_S, Cluster, Peer
from tests.support.service_files import HELLO_WAT, container, module, worker
from tests.support.waiting import until

pytestmark = [pytest.mark.docker, pytest.mark.long]
WEBSOCKET_SERVER = r"""cat > /tmp/serve <<'END'
while read -r name value && [ -n "$value" ]; do
  case $name in [Ss]ec-*-[Kk]ey:) key=$(echo "$value" | tr -d '\r') ;; esac
done
digest=$(printf %s258EAFA5-E914-47DA-95CA-C5AB0DC85B11 "$key" | busybox sha1sum | head -c 40)
printf 'HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n'
printf 'Sec-WebSocket-Accept: %s\r\n\r\n\201\005hello' "$(echo "$digest" | busybox xxd -r -p | busybox base64)"
cat > /dev/null
END
exec busybox nc -ll -p 8080 -e sh /tmp/serve"""
"""Completes the handshake of RFC 6455, sends `hello` and keeps the connection open."""


class DockerPeer(Peer):
    def up_command(self) -> list[str]:
        return [argument for argument in super().up_command() if argument != "--no-docker"]


@pytest.fixture
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Two nodes; only the second runs containers."""
    ensure_image()
    cluster = Cluster(tmp_path_factory.mktemp("pair"), 2, config="[proxy]\nstop_timeout_s = 1\n")
    cluster.nodes[1] = DockerPeer(**vars(cluster.nodes[1]))
    with contextlib.ExitStack() as stack:
        stack.callback(cluster.kill_all)
        cluster.start()
        stack.callback(remove_by_label, f"orca.cluster={cluster.nodes[0].get('/v1/status').json()['cluster']}")
        stack.callback(cluster.kill_all)
        yield cluster


async def test_daemon_reloads_and_stops_cleanly_with_a_websocket_open_from_another_node(pair: Cluster) -> None:
    ingress, host = pair.nodes
    path = ingress.file("chat.toml", container("chat", command=WEBSOCKET_SERVER))
    ingress.cli("deploy", path).good()

    async def signal_during_a_session(number: signal.Signals) -> None:
        async with await trio.open_tcp_stream("127.0.0.1", ingress.ingress) as stream, trio.open_nursery() as nursery:
            websocket = await wrap_client_stream(nursery, stream, "localhost", "/chat")
            with trio.fail_after(SETTLE_S):
                assert await websocket.get_message() == "hello"
                os.kill(host.pid, number)
                with pytest.raises(ConnectionClosed):
                    await websocket.get_message()

    (token,) = re.findall(r"node joined .* token=(\w+)", ingress.log)
    ingress.cli("token", "revoke", token).good()  # a reload must not need it again
    await signal_during_a_session(signal.SIGUSR2)
    until(lambda: host.answers() and "has been adopted" in host.log, "the same process runs a new daemon", SETTLE_S)
    upgrade = {"connection": "upgrade", "upgrade": "websocket"}
    until(lambda: ingress.through_proxy("/chat", headers=upgrade).status == 101, "the route is back", SETTLE_S)
    await signal_during_a_session(signal.SIGTERM)
    assert host.process.wait(SETTLE_S) == 0
    assert "Traceback" not in host.log


def test_restart_replaces_no_container(tmp_path: Path) -> None:
    ensure_image()
    cluster = Cluster(tmp_path, 2)
    leader, host = cluster.nodes = [DockerPeer(**vars(one)) for one in cluster.nodes]
    with contextlib.ExitStack() as stack:
        stack.callback(cluster.kill_all)
        cluster.start()
        leader.cluster = leader.get("/v1/status").json()["cluster"]
        stack.callback(remove_by_label, f"orca.cluster={leader.cluster}")
        stack.callback(cluster.kill_all)
        host.file("hello.wat", HELLO_WAT)
        host.cli("deploy", host.file("pinned.toml", module("pinned", more='[service.placement]\nnode = "n2"'))).good()
        services = container(replicas=2, more='health = "/web/"\n[service.placement]\nspread = "zone"')
        services += worker("agent", "exec sleep 600").replace("replicas = 1", 'mode = "global"')
        leader.cli("deploy", leader.file("services.toml", services)).good()
        assert {one["node"] for one in leader.copies("default/web")} == {leader.id, host.id}
        before = leader.started_at()

        host.kill()
        # The module ended with its daemon, so it is the first to be lost.
        until(lambda: "no eligible node" in str(leader.service("default/pinned")), "the module is lost", SETTLE_S)
        host.start()
        until(lambda: host.log.count("has been adopted") == 2, "both containers are adopted", SETTLE_S)
        assert host.stop() == 0
        host.start()
        until(lambda: host.log.count("has been adopted") == 4, "both containers are adopted again", SETTLE_S)
        for name in ("default/web", "default/agent"):
            leader.wait_ready(name, 2)
        assert leader.started_at() == before


def test_deploy_succeeds_once_the_replica_of_a_node_that_never_returned_is_replaced(pair: Cluster) -> None:
    """A new leader first waits for absent nodes: 30 s, or less with `short_timers`."""
    first, second = pair.nodes
    first.file("hello.wat", HELLO_WAT)
    # This waits until the second node can take work.
    first.cli("deploy", first.file("pinned.toml", module("pinned", more='[service.placement]\nnode = "n2"'))).good()
    path = first.file("hello.toml", module(replicas=2, more='[service.placement]\nspread = "zone"'))
    first.cli("deploy", path).good()
    assert {one["node"] for one in first.copies("default/hello")} == {first.id, second.id}
    pair.kill_all()
    first.program = short_timers.PROGRAM
    first.start()
    first.cli("deploy", path, "--timeout", "80s").good()
    assert first.service("default/hello")["ready"] == 2
