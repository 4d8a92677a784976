"""A client that resolves a service name once keeps reaching the service. Two hosts with their own Docker engines."""

import contextlib
import ctypes
import re
import signal
import socket
import subprocess
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import dnslib
import pytest

from tests.support.images import docker
from tests.support.service_files import worker
from tests.support.waiting import WaitTimeoutError, pause, until
from tests.system.computers import SETTLE_S, alive
from tests.system.machines import Machine, machines, need_engines

pytestmark = pytest.mark.docker
PORT = 7000
"""No service file declares it."""


def echo(name: str, version: str = "one", *, node: str = "n1", replicas: int = 1, more: str = "") -> str:
    """A service that greets with its version and host name, then echoes."""
    command = f"exec busybox nc -ll -p {PORT} -e sh -c 'echo {version} $HOSTNAME; exec cat'"
    readiness = f'[service.readiness]\nexec = ["sh", "-c", "busybox netstat -ltn | grep {PORT}"]'
    return worker(name, command, replicas=replicas, more=f'{more}\n{readiness}\n[service.placement]\nnode = "{node}"')


def deploy(host: Machine, text: str, *options: str) -> None:
    path = host.directory / "service.toml"
    path.write_text(text)
    host.orca("deploy", str(path), *options).good()


def container_ids(host: Machine, service: str, project: str = "default") -> list[str]:
    return docker("ps", "-q", "--filter", f"label=orca.service={project}/{service}", host=host.engine).split()


class Client:
    """Opens sockets inside the newest container of a service."""

    def __init__(self, host: Machine, service: str, project: str = "default") -> None:
        self.host = host
        self.id = container_ids(host, service, project)[0]
        template = "{{.NetworkSettings.SandboxKey}} {{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}"
        namespace, self.address, *_ = docker("inspect", "-f", template, self.id, host=host.engine).split()
        self.namespace = Path(f"/proc/{host.init}/root{namespace}")

    def resolve(self, name: str) -> str:
        output = docker("exec", self.id, "sh", "-c", f"busybox ping -c1 -W1 {name}; true", host=self.host.engine)
        return re.findall(r"\(([\d.]+)\)", output)[0]

    def open(self, kind: int = socket.SOCK_STREAM) -> socket.socket:
        def create() -> socket.socket:
            with self.namespace.open() as namespace:
                assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
            return socket.socket(socket.AF_INET, kind)

        with ThreadPoolExecutor(1) as thread:
            created = thread.submit(create).result()
        created.settimeout(30)
        return created

    @contextlib.contextmanager
    def session(self, address: str) -> Iterator[tuple[socket.socket, list[str]]]:
        with self.open() as connection:
            connection.connect((address, PORT))
            yield connection, connection.recv(100).decode().split()

    def version(self, address: str) -> str:
        with self.session(address) as (_, greeting):
            return greeting[0]


def echoes(connection: socket.socket) -> bool:
    connection.sendall(b"x")
    return connection.recv(1) == b"x"


def start(host: Machine) -> None:
    """Start the daemon and wait until every replica is ready."""
    host.spawn("up")
    until(lambda: host.json("status"), "the node responds", SETTLE_S)

    def unready() -> list[dict]:
        allocations = host.ask("/v1/allocations")["allocations"]
        return [one for one in allocations if one["desired"] == "running" and not one["is_ready"]]

    try:
        until(lambda: not unready(), "all replicas are adopted", SETTLE_S)
    except WaitTimeoutError as error:
        error.add_note(f"not ready: {unready()}\n---- log\n{host.log[-6000:]}")
        raise


@pytest.fixture(scope="module")
def hosts() -> Iterator[Sequence[Machine]]:
    need_engines()
    with machines(2) as (found, _):
        first, second = found
        start(first)
        token = until(lambda: first.json("token", "create"), "a token", SETTLE_S)["token"]
        second.spawn("join", first.host.address, token=token)
        until(lambda: alive(first) == ["n1", "n2"], "both are members", SETTLE_S)
        deploy(first, echo("client"))
        yield found


@pytest.fixture
def host(hosts: Sequence[Machine]) -> Machine:
    if hosts[0].has_ended:
        start(hosts[0])
    return hosts[0]


@pytest.fixture
def client(host: Machine) -> Client:
    return Client(host, "client")


def test_address_resolved_before_the_first_start_survives_redeploys_and_moves(host: Machine, client: Client) -> None:
    deploy(host, echo("app", replicas=0))
    address = client.resolve("app")
    for version, node in (("one", "n1"), ("two", "n1"), ("away", "n2"), ("back", "n1")):
        deploy(host, echo("app", version, node=node))
        assert client.version(address) == version
        assert client.resolve("app") == address


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM], ids=["killed", "stopped"])
def test_same_host_connections_do_not_need_the_daemon(host: Machine, client: Client, number: signal.Signals) -> None:
    deploy(host, echo("db"))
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


def test_connection_opened_before_the_replica_is_ready_does_not_need_the_daemon(host: Machine, client: Client) -> None:
    deploy(host, echo("late").replace("exec busybox", "sleep 2; exec busybox"), "--detach")
    until(lambda: container_ids(host, "late"), "it has started")
    with client.session(client.resolve("late")) as (connection, _):
        host.kill()
        assert echoes(connection)


def test_udp_socket_follows_a_redeploy_and_keeps_its_source_address(host: Machine, client: Client) -> None:
    deploy(host, echo("stats", replicas=0))
    target = (client.resolve("stats"), PORT)
    with client.open(socket.SOCK_DGRAM) as sender:
        sender.sendto(b"too early", target)
        for version in ("one", "two"):
            deploy(host, echo("stats", version))
            with Client(host, "stats").open(socket.SOCK_DGRAM) as server:
                server.bind(("", PORT))
                sender.sendto(b"ping", target)
                _, source = server.recvfrom(100)
                assert source[0] == client.address
                server.sendto(b"pong", source)
                assert sender.recvfrom(100) == (b"pong", target)


@pytest.mark.parametrize("filters_bridges", [0, 1])
def test_replica_reaches_itself_and_its_siblings(host: Machine, filters_bridges: int) -> None:
    """Recent versions of Docker no longer pass bridged packets through iptables."""
    host.host.run("sh", "-c", f"echo {filters_bridges} > /proc/sys/net/bridge/bridge-nf-call-iptables")
    name = f"pair{filters_bridges}"
    deploy(host, echo(name, replicas=2))
    replica = Client(host, name)
    address, reached = replica.resolve(name), set()
    for _ in range(40):
        with replica.session(address) as (_, greeting):
            reached.add(greeting[1])
    assert reached == set(container_ids(host, name))


def test_single_replica_can_bind_to_its_own_name(client: Client) -> None:
    assert client.resolve("client") == client.address


@pytest.mark.parametrize("index", [0, 1], ids=["same host", "other host"])
def test_open_connection_is_drained_while_new_ones_go_to_the_successor(hosts, host, client, index):
    name, target = f"slow{index}", hosts[index]
    deploy(host, echo(name, node=target.name, more='drain_timeout = "5m"'))
    address = client.resolve(name)
    with client.session(address) as (connection, (_, old)):
        deploy(host, echo(name, "two", node=target.name), "--detach")
        until(lambda: all(client.version(address) == "two" for _ in range(30)), "only the successor is chosen")
        pause(2)  # longer than the stop timeout
        assert echoes(connection)
    until(lambda: old not in container_ids(target, name), "the drained replica stops")


def test_connection_wakes_a_service_that_was_scaled_to_zero(host: Machine, client: Client) -> None:
    deploy(host, echo("idle", more=f"port = {PORT}\ndomain = 'idle.test'\n[service.scale]\nmin = 0\nmax = 1"))
    address = client.resolve("idle")
    host.orca("scale", "idle=0").good()
    until(lambda: not container_ids(host, "idle"), "it sleeps")
    assert client.version(address) == "one"


def test_only_services_with_a_common_network_connect(host: Machine, client: Client) -> None:
    networks = {"both": '["default", "back"]', "front": '["default"]', "back": '["back"]'}
    text = "".join(echo(name, name, more=f"networks = {listed}") for name, listed in networks.items())
    deploy(host, text, "--project", "shop")
    both, front, back = (Client(host, name, "shop") for name in networks)
    addresses = {name: both.resolve(name) for name in ("front", "back")}
    for outsider, name in ((front, "back"), (back, "front"), (client, "front"), (client, "back")):
        with pytest.raises(ConnectionError):
            outsider.version(addresses[name])
    host.kill()  # the kernel alone serves both networks, whichever has the default route
    assert [both.version(address) for address in addresses.values()] == list(addresses)


def test_container_address_cached_before_an_upgrade_survives_redeploys(host: Machine, client: Client) -> None:
    deploy(host, echo("old"))
    cached = Client(host, "old").address
    host.kill()
    host.host.run("iptables", "-t", "nat", "-D", "ORCA-TO-C6120000", "1")  # leaves the rule of the first release
    start(host)
    for version, node in (("two", "n1"), ("three", "n2")):
        (replaced,) = container_ids(host, "old")
        deploy(host, echo("old", version, node=node))
        # A deploy ends while the old replica drains, and until it has stopped, the address is still its own.
        until(lambda replaced=replaced: replaced not in container_ids(host, "old"), "the old replica stops", SETTLE_S)
        assert client.version(cached) == version


def test_rules_return_after_a_firewall_reload(host: Machine, client: Client) -> None:
    deploy(host, echo("db"))
    address = client.resolve("db")
    host.host.run("iptables", "-t", "nat", "-F")

    def is_reached() -> bool:
        with contextlib.suppress(OSError):
            return client.version(address) == "one"
        return False

    until(is_reached, "the service is reachable again", 2 * SETTLE_S)  # one attempt may take 30 s


def test_every_name_crosses_hosts_and_an_internal_network_reaches_nothing_else(hosts: Sequence[Machine]) -> None:
    host = hosts[0]
    if host.has_ended:
        start(host)
    back, shared = "back = { internal = true }", 'edge = { name = "edge" }'
    names = 'hostname = "box"\naliases = ["far.example.test"]'
    deploy(
        host,
        echo("far", "far", node="n2", more=f"{names}\nnetworks = {{ {back} }}")
        + echo("near", "near", more=f'links = {{ sql = "far" }}\nnetworks = {{ {back} }}')
        + echo("both", "both", more=f'links = {{ sql = "far" }}\nnetworks = {{ {back}, {shared} }}'),
        "--project",
        "inner",
    )
    deploy(host, echo("other", "other", node="n2", more=f"networks = {{ {shared} }}"), "--project", "outer")
    near, both = Client(host, "near", "inner"), Client(host, "both", "inner")
    # Newer engines give an internal network no default route.
    routes = ("nsenter", f"--net={near.namespace}", "ip", "route")
    default = subprocess.run([*routes, "show", "default"], capture_output=True, text=True, check=True).stdout.split()
    subprocess.run([*routes, "flush", "exact", "0/0"], check=True)
    for client in (near, both):
        for name in ("far", "box", "far.example.test", "sql", "inner-far-1"):
            assert client.version(client.resolve(name)) == "far", name
    assert both.version(both.resolve("near")) == "near"
    assert both.version(both.resolve("other")) == "other"
    if default:
        subprocess.run([*routes, "add", *default], check=True)
    for client, expected in ((both, "reached"), (near, "")):
        script = f"busybox ping -c1 -W2 {hosts[1].host.address} > /dev/null && echo reached; true"
        assert docker("exec", client.id, "sh", "-c", script, host=host.engine).strip() == expected


def test_service_with_its_own_dns_server_still_resolves_services(host: Machine) -> None:
    deploy(host, echo("picky", more='dns = "127.0.0.9"'))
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


def test_replica_whose_resolv_conf_was_deleted_starts_again(host: Machine) -> None:
    deploy(host, echo("lost"))
    (before,) = container_ids(host, "lost")
    allocation = docker("inspect", "-f", '{{index .Config.Labels "orca.allocation"}}', before, host=host.engine).strip()
    (host.data / "resolv-conf" / allocation).unlink()
    docker("kill", before, host=host.engine)
    until(lambda: set(container_ids(host, "lost")) - {before}, "it has a new container", SETTLE_S)
    assert Client(host, "lost").resolve("client").startswith("198.18.")


def test_containers_start_on_an_engine_that_cannot_see_the_data_directory(host: Machine) -> None:
    host.kill()
    hidden = host.data / "resolv-conf"
    # The daemon gets a mount namespace of its own, in which it sees other files than the engine.
    script = f'mount -t tmpfs hidden {hidden} && exec "$@"'
    with pytest.MonkeyPatch.context() as patch:
        inside = host.inside
        patch.setattr(host, "inside", lambda *words: inside("unshare", "--mount", "sh", "-c", script, "sh", *words))
        host.spawn("up")
    until(lambda: host.json("status"), "the node responds", SETTLE_S)
    deploy(host, echo("confined"))
    assert "cannot mount from the data directory" in host.log
    assert Client(host, "confined").resolve("client").startswith("198.18.")
