"""A client that resolves a service name once keeps reaching the service."""

import contextlib
import re
import signal
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import dnslib
import pytest

from node.network.iptables.engine_rules import read_engine_rules
from tests.support.service_files import worker
from tests.support.waiting import PATIENCE_S, pause, until
from tests.system.echo_service import PORT, Client, echo, echoes, start, wait_until_adopted


def test_address_resolved_before_the_first_start_survives_redeploys_and_moves(host, client):
    host.deploy(echo("app", replicas=0))
    address = client.resolve("app")
    for version, node in (("one", "n1"), ("two", "n1"), ("away", "n2"), ("back", "n1")):
        host.deploy(echo("app", version, node=node))
        assert client.version(address) == version
        assert client.resolve("app") == address


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM], ids=["killed", "stopped"])
def test_same_host_connections_do_not_need_the_daemon(host, client, number):
    host.deploy(echo("db"))
    address = client.resolve("db")
    with client.session(address) as (connection, _):
        host.send(number)
        until(lambda: host.has_ended, "the daemon has exited")
        assert echoes(connection)
        assert client.version(address) == "one"
        with ThreadPoolExecutor(1) as thread:
            starting = thread.submit(start, host)
            while not starting.done():
                assert client.version(address) == "one"
                pause(0.02)
            starting.result()
        assert echoes(connection)
    assert client.resolve("db") == address


def test_connection_opened_before_the_replica_is_ready_does_not_need_the_daemon(host, client):
    host.deploy(echo("late").replace("exec busybox", "sleep 2; exec busybox"), "--detach")
    until(lambda: host.container_ids("default/late"), "it has started")
    with client.session(client.resolve("late")) as (connection, _):
        host.kill()
        assert echoes(connection)


def test_udp_socket_follows_a_redeploy_and_keeps_its_source_address(host, client):
    host.deploy(echo("stats", replicas=0))
    target = (client.resolve("stats"), PORT)
    with client.open(socket.SOCK_DGRAM) as sender:
        sender.sendto(b"too early", target)
        for version in ("one", "two"):
            host.deploy(echo("stats", version))
            with Client(host, "stats").open(socket.SOCK_DGRAM) as server:
                server.bind(("", PORT))
                sender.sendto(b"ping", target)
                _, source = server.recvfrom(100)
                assert source[0] == client.address
                server.sendto(b"pong", source)
                assert sender.recvfrom(100) == (b"pong", target)


@pytest.mark.parametrize("filters_bridges", [0, 1])
def test_replica_reaches_itself_and_its_siblings_and_servers_see_their_clients(host, filters_bridges):
    """Recent versions of Docker no longer pass bridged packets through iptables."""
    host.network.run("sh", "-c", f"echo {filters_bridges} > /proc/sys/net/bridge/bridge-nf-call-iptables")
    name = f"pair{filters_bridges}"
    host.deploy(echo(name, replicas=2) + echo("server"), "--project", name)
    replica = Client(host, name, name)
    with Client(host, "server", name).open() as listener, replica.open() as connection:
        listener.bind(("", PORT + 1))
        listener.listen()
        connection.connect((replica.resolve("server"), PORT + 1))
        accepted, (seen, _) = listener.accept()
        accepted.close()
    assert seen == replica.address
    address, reached = replica.resolve(name), set()
    for _ in range(40):
        with replica.session(address) as (_, greeting):
            reached.add(greeting[1])
    assert reached == set(host.container_ids(f"{name}/{name}"))


@pytest.mark.parametrize("node", ["n1", "n2"], ids=["same host", "other host"])
def test_server_finds_its_client_by_name_and_that_address_survives_a_redeploy(hosts, host, node):
    def deploy(version):
        poller = echo("poller", version, node=node, more='networks = ["another", "default"]')
        host.deploy(echo("agent") + poller, "--project", "watch")

    deploy("one")
    place = next(candidate for candidate in hosts if candidate.name == node)
    agent, poller = Client(host, "agent", "watch"), Client(place, "poller", "watch")
    with agent.open() as listener, poller.open() as connection:
        listener.bind(("", PORT + 1))
        listener.listen()
        connection.connect((poller.resolve("agent"), PORT + 1))
        accepted, (seen, _) = listener.accept()
        accepted.close()
    assert agent.resolve("poller") == seen
    (name,) = re.findall(r"name = (\S+)", host.docker("exec", agent.id, "busybox", "nslookup", seen))
    assert agent.resolve(name) == seen

    deploy("two")
    until(lambda: poller.id not in place.container_ids("watch/poller"), "the old replica stops")
    assert agent.version(seen) == "two"


def test_single_replica_can_bind_to_its_own_name(client):
    assert client.resolve("client") == client.address


@pytest.mark.parametrize("index", [0, 1], ids=["same host", "other host"])
def test_open_connection_is_drained_while_new_ones_go_to_the_successor(hosts, host, client, index):
    name, target = f"slow{index}", hosts[index]
    port = f"port = {PORT}"  # without one, the only replica is a worker's, and stops before its successor starts
    host.deploy(echo(name, node=target.name, more=f'{port}\ndrain_timeout = "5m"'))
    address = client.resolve(name)
    with client.session(address) as (connection, (_, old)):
        host.deploy(echo(name, "two", node=target.name, more=port), "--detach")
        until(lambda: all(client.version(address) == "two" for _ in range(30)), "only the successor is chosen")
        pause(2)  # longer than the stop timeout
        assert echoes(connection)
    until(lambda: old not in target.container_ids(f"default/{name}"), "the drained replica stops")


def test_connection_that_outlasts_its_drain_gets_what_the_app_sends_at_the_stop_signal(hosts, host):
    listening = f"busybox nc -ll -p {PORT} -e sh -c 'echo hello; until [ -e /stopping ]; do sleep 0.1; done; echo bye'"
    script = f"trap 'touch /stopping; sleep 0.5; exit' TERM; {listening} & wait"
    settings = f'port = {PORT}\ndrain_timeout = "1s"\ningress.tcp = [{PORT}]'
    host.deploy(worker("chat", script, more=settings))
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(Client(host, "client").open()) for _ in hosts]
        for connection, entry in zip(connections, hosts, strict=True):
            until(lambda: connection.connect_ex((entry.address, PORT)) == 0, "the port is open")  # noqa: B023
            assert connection.recv(100) == b"hello\n"
        host.orca("stop", "chat").good()
        assert [connection.recv(100) for connection in connections] == [b"bye\n"] * len(hosts)


def test_connection_wakes_a_service_that_was_scaled_to_zero(host, client):
    host.deploy(echo("idle", more=f"port = {PORT}\ndomain = 'idle.test'\n[service.scale]\nmin = 0\nmax = 1"))
    address = client.resolve("idle")
    host.orca("scale", "idle=0").good()
    until(lambda: not host.container_ids("default/idle"), "it sleeps")
    assert client.version(address) == "one"


def test_only_services_with_a_common_network_connect(host, client):
    networks = {"both": '["default", "back"]', "front": '["default"]', "back": '["back"]'}
    text = "".join(echo(name, name, more=f"networks = {listed}") for name, listed in networks.items())
    host.deploy(text, "--project", "shop")
    both, front, back = (Client(host, name, "shop") for name in networks)
    addresses = {name: both.resolve(name) for name in ("front", "back")}
    for outsider, name in ((front, "back"), (back, "front"), (client, "front"), (client, "back")):
        with pytest.raises(ConnectionError):
            outsider.version(addresses[name])
    host.kill()  # the kernel alone serves both networks, whichever has the default route
    assert [both.version(address) for address in addresses.values()] == list(addresses)


def test_container_address_cached_before_an_upgrade_survives_redeploys(host, client):
    host.deploy(echo("old"))
    cached = Client(host, "old").address
    host.kill()
    host.network.run("iptables", "-t", "nat", "-D", "ORCA-TO-C6120000", "1")  # leaves the rule of the first release
    start(host)
    for version, node in (("two", "n1"), ("three", "n2")):
        (replaced,) = host.container_ids("default/old")
        host.deploy(echo("old", version, node=node))
        # A deploy ends while the old replica drains, and until it has stopped, the address is still its own.
        until(lambda replaced=replaced: replaced not in host.container_ids("default/old"), "the old replica stops")
        assert client.version(cached) == version


def test_rules_return_after_a_firewall_reload(host, client):
    def engine_rules():
        return sorted(read_engine_rules(host.network.run("iptables-save")).rules)

    restriction = ("DOCKER-USER", "-s", "192.0.2.1", "-j", "DROP")
    host.network.run("iptables", "-I", *restriction)
    host.deploy(echo("db"))
    address = client.resolve("db")
    containers, before = host.container_ids(), engine_rules()
    assert any("MASQUERADE" in rule.text for rule in before)
    host.network.run("sh", "-c", "for table in filter nat; do iptables -t $table -F && iptables -t $table -X; done")

    def is_reached():
        with contextlib.suppress(OSError):
            return client.version(address) == "one"
        return False

    until(is_reached, "the service is reachable again", 2 * PATIENCE_S)  # one attempt may take 30 s
    until(lambda: engine_rules() == before, "Docker's rules are back")
    host.network.run("iptables", "-D", *restriction)  # which fails unless it is back too
    assert host.container_ids() == containers
    host.docker("network", "rm", host.docker("network", "create", "after-reload").strip())


def test_first_call_from_an_internal_network_reaches_another_host(host):
    """A migration in a preview gets no second attempt."""
    back = "networks = { back = { internal = true } }"
    host.deploy(echo("far", "far", node="n2", more=back), "--project", "first")
    script = "busybox nc far 7000 </dev/null || echo failed; exec sleep 1000"
    host.deploy(worker("caller", script, more=f'{back}\n[service.placement]\nnode = "n1"'), "--project", "first")

    said = until(lambda: host.orca("logs", "first/caller").out, "the caller has tried")
    assert "| far " in said


def test_every_name_crosses_hosts_and_an_internal_network_reaches_nothing_else(hosts, host):
    back, shared = "back = { internal = true }", 'edge = { name = "edge" }'
    names = 'hostname = "box"\naliases = ["far.example.test"]'
    host.deploy(
        echo("far", "far", node="n2", more=f"{names}\nnetworks = {{ {back} }}")
        + echo("near", "near", more=f'links = {{ sql = "far" }}\nnetworks = {{ {back} }}')
        + echo(
            "both",
            "both",
            more=f'aliases = ["both.example.test"]\nlinks = {{ sql = "far" }}\nnetworks = {{ {back}, {shared} }}',
        ),
        "--project",
        "inner",
    )
    host.deploy(echo("other", "other", node="n2", more=f"networks = {{ {shared} }}"), "--project", "outer")
    near, both = Client(host, "near", "inner"), Client(host, "both", "inner")
    # Newer engines give an internal network no default route.
    routes = ("nsenter", f"--net={near.namespace}", "ip", "route")
    default = subprocess.run([*routes, "show", "default"], capture_output=True, text=True, check=True).stdout.split()
    subprocess.run([*routes, "flush", "exact", "0/0"], check=True)
    for client in (near, both):
        for name in ("far", "box", "far.example.test", "sql", "inner-far-1"):
            assert client.version(client.resolve(name)) == "far", name
    assert near.resolve("both").startswith("198.18."), "a container's address would not survive a deploy"
    assert near.resolve("both.example.test") == near.resolve("both")
    assert both.version(both.resolve("near")) == "near"
    assert both.version(both.resolve("other")) == "other"
    if default:
        subprocess.run([*routes, "add", *default], check=True)
    for client, expected in ((both, "reached"), (near, "")):
        script = f"busybox ping -c1 -W2 {hosts[1].address} > /dev/null && echo reached; true"
        assert host.docker("exec", client.id, "sh", "-c", script).strip() == expected


def test_service_with_its_own_dns_server_still_resolves_services(host):
    host.deploy(echo("picky", more='dns = "127.0.0.9"'))
    picky = Client(host, "picky")
    with picky.open(socket.SOCK_DGRAM) as server, ThreadPoolExecutor(1) as thread:
        server.bind(("127.0.0.9", 53))
        resolved = thread.submit(picky.resolve, "own.test.")
        server.settimeout(0.1)
        while not resolved.done():
            with contextlib.suppress(TimeoutError):
                packet, peer = server.recvfrom(512)
                response = dnslib.DNSRecord.parse(packet).reply()
                if response.q.qtype == dnslib.QTYPE.A:
                    response.add_answer(*dnslib.RR.fromZone("own.test. 1 A 127.0.0.77"))
                server.sendto(response.pack(), peer)
    assert resolved.result() == "127.0.0.77"
    assert picky.resolve("client").startswith("198.18.")


def test_replica_whose_resolv_conf_was_deleted_starts_again(host):
    host.deploy(echo("lost"))
    (before,) = host.container_ids("default/lost")
    allocation = host.docker("inspect", "-f", '{{index .Config.Labels "orca.allocation"}}', before).strip()
    (host.data / "resolv-conf" / allocation).unlink()
    host.docker("kill", before)
    until(lambda: set(host.container_ids("default/lost")) - {before}, "it has a new container")
    assert Client(host, "lost").resolve("client").startswith("198.18.")


def test_containers_start_on_an_engine_that_cannot_see_the_data_directory(host):
    host.kill()
    hidden = host.data / "resolv-conf"
    # The daemon gets a mount namespace of its own, in which it sees other files than the engine.
    script = f'mount -t tmpfs hidden {hidden} && exec "$@"'
    with pytest.MonkeyPatch.context() as patch:
        inside = host.inside
        patch.setattr(
            host, "inside", lambda *words: inside("unshare", "--mount", "sh", "-c", script, "sh", "env", *words)
        )
        host.spawn("up")
    wait_until_adopted(host)
    host.deploy(echo("confined"))
    assert "cannot mount from the data directory" in host.log
    assert Client(host, "confined").resolve("client").startswith("198.18.")
    host.kill()  # the next test starts an ordinary daemon
