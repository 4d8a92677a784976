"""WebDAV, socket.io, Redis, RabbitMQ and git, with default settings and only `ports`, through a power cut.

The first steps compare a held port with one that Docker publishes. CI runs those that check the hold, and then takes
the announcer through a power cut, which covers every way out of a project.
"""

import contextlib
import select
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from tests.support.apps.announcer.project import Announcer, now
from tests.support.apps.failover import (
    cut_off_from_daemons,
    cut_power_after_last_writes,
    failover_view,
    set_failover,
    wait_for_protection,
)
from tests.support.apps.neighbour import Neighbour
from tests.support.apps.port_clients import begin, observe, receive, rest_of
from tests.support.apps.port_server import GREETING, MAPPED, READ, UNSYNCED
from tests.support.apps.server_images import push_debian_servers, push_python_servers
from tests.support.apps.twin_ports import HELD_PORTS, PLAIN_PORT, TwinPorts
from tests.support.apps.writers import Broker, Chat, Git, Shop, WebDav, collect_connections
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.lengths import first_only
from tests.support.paths import ROOT
from tests.support.waiting import pause

pytestmark = [
    pytest.mark.steps,
    pytest.mark.filterwarnings("ignore::ResourceWarning"),  # the client libraries do not close a broken connection
]
COMPOSE_FILE = "office/compose.yaml"


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()] * 3, has_registry=True, has_disks=True) as running:
        push_python_servers(running.registry)
        yield running


@pytest.fixture(scope="module")
def git(cluster, tmp_path_factory):
    return Git(cluster, tmp_path_factory.mktemp("git"))


@pytest.fixture(scope="module")
def writers(cluster, git):
    clients = [WebDav(cluster), Chat(cluster), Shop(cluster), Broker(cluster), git]
    yield clients
    collect_connections(clients)


@pytest.fixture(scope="module")
def neighbour(cluster):
    return Neighbour(cluster).deploy()


@pytest.fixture(scope="module")
def office(cluster, git, neighbour):
    """It is checked out on a server, because a service mounts the checkout itself and may write to it."""
    push_debian_servers(cluster.registry)
    host = cluster.hosts[0]
    shutil.copytree(ROOT / "tests/support/apps/office", host.path("office"), ignore=shutil.ignore_patterns("__*"))
    host.path("office/.env").write_text(f"PUBLIC_KEY={git.public_key}\n")
    return SimpleNamespace(name="office", cluster=cluster, host=host)


@pytest.fixture(scope="module")
def twins(cluster):
    project = TwinPorts(cluster)
    project.deploy()
    return project


@pytest.fixture(scope="module")
def announcer(cluster):
    project = Announcer(cluster, "announcer")
    project.deploy()
    return project


def for_each(writers, step):
    with ThreadPoolExecutor(len(writers)) as pool:
        return dict(zip(writers, pool.map(step, writers), strict=True))


def write_through(hosts, writers):
    for_each(writers, lambda writer: [writer.wait_for_write(host) for host in hosts])


def assert_nothing_lost(writers):
    assert for_each(writers, lambda writer: writer.lost()) == {writer: set() for writer in writers}


def seen_addresses(cluster):
    return {cluster.request(host, "any.test", "/address", port=8000).text for host in cluster.live}


def idle_connection(cluster, host):
    """Connect to the SSH server, which waits two minutes for a client's greeting."""
    link = cluster.client.tcp_socket()
    link.settimeout(30)
    link.connect((host.address, 2222))
    assert link.recv(1024).startswith(b"SSH-")
    return link


def restriction(cluster):
    clients = ("-i", "eth0", "!", "-s", cluster.client.address)
    return (*clients, "-p", "tcp", "-m", "conntrack", "--ctdir", "ORIGINAL", "--ctorigdstport", "8000", "-j", "DROP")


def stranger_of(cluster):
    return f"{cluster.client.address.rpartition('.')[0]}.201"


def hosts_open_to_stranger(cluster):
    def is_open(host):
        with cluster.client.tcp_socket() as connection:
            connection.settimeout(1)
            connection.bind((stranger_of(cluster), 0))
            return connection.connect_ex((host.address, 8000)) == 0

    return list(filter(is_open, cluster.hosts))


@pytest.mark.medium
def test_held_port_is_open_before_its_app_is_healthy(cluster, twins):
    for host in cluster.hosts:
        wait_for(lambda host=host: all(twins.greets(host.address, port) for port in HELD_PORTS), "the ports are open")
    assert cluster.service("twins/app")["ready"] == 0

    assert rest_of(begin(twins.connector(cluster.hosts[1].address, HELD_PORTS[0]), "set_up")) == (b"", "closed")
    cluster.ready_replicas("twins/app")


def test_clients_cannot_tell_a_held_port_on_any_node_from_the_one_that_docker_publishes(cluster, twins):
    owner = twins.owner()
    expected = observe(twins.connector(owner.address, PLAIN_PORT))
    assert expected["own_address"] == (cluster.client.address.encode(), "closed")
    for host in cluster.hosts:
        for port in HELD_PORTS:
            assert observe(twins.connector(host.address, port)) == expected, f"port {port} of {host.name}"

    # A container on another bridge of the same host is a client too.
    call = "import socket, sys; print({socket.create_connection((sys.argv[1], p), 9).recv(9) for p in sys.argv[2:]})"
    image = owner.containers("twins/app")[0]["Image"]
    ports = map(str, (PLAIN_PORT, *HELD_PORTS))
    assert owner.docker("run", "--rm", image, "python3", "-c", call, owner.address, *ports).strip() == str({GREETING})

    for number, network in enumerate((owner.network, cluster.client), 1):
        network.run("ip", "address", "add", f"fd76::{number}/64", "dev", "eth0", "nodad")
    assert twins.greets("fd76::1", HELD_PORTS[0]) == twins.greets("fd76::1", PLAIN_PORT)


@pytest.mark.medium
@pytest.mark.parametrize("write", [UNSYNCED, MAPPED], ids=["unsynced", "mapped"])
def test_gate_confirms_a_read_by_itself_but_never_a_write(cluster, twins, write):
    """A reply that arrives while the owner's daemon is stopped was released by the gate's own check."""
    owner = twins.owner()

    def is_answered_without_daemon(request):
        for earlier in (write, *[READ] * 20):  # the gate gets a permit for the data after such a write
            link.sendall(earlier)
            assert receive(link, 1) == earlier

        owner.send(signal.SIGSTOP)
        try:
            link.sendall(request)
            readable, _, _ = select.select([link], [], [], 0.5)
        finally:
            owner.send(signal.SIGCONT)
        assert receive(link, 1) == request
        return bool(readable)

    with begin(twins.connector(owner.address, HELD_PORTS[0]), "store") as link:
        wait_for(lambda: is_answered_without_daemon(READ), "the gate confirms a read")
        for _ in range(3):
            assert not is_answered_without_daemon(write)


def test_open_connection_survives_the_loss_of_the_routing_rules(cluster, twins):
    """A restart of systemd-networkd deletes the rules that do not have the protocol `kernel`."""
    owner = twins.owner()
    with begin(twins.connector(owner.address, HELD_PORTS[0]), "echo") as link:
        for priority in ("68", "69"):
            assert "proto kernel" in owner.network.run("ip", "-details", "rule", "list", "priority", priority)
            owner.network.run("ip", "rule", "del", "priority", priority)
        owner.network.run("iptables", "-t", "mangle", "-F")
        link.sendall(GREETING)
        assert receive(link, len(GREETING)) == GREETING


@pytest.mark.medium
def test_connections_survive_their_daemons_and_output_waits_meanwhile(cluster, twins):
    owner = twins.owner()
    links = [begin(twins.connector(host.address, port), "echo") for host in cluster.hosts for port in HELD_PORTS]

    owner.kill()
    new_links = [twins.connector(host.address, HELD_PORTS[0])() for host in cluster.hosts]
    for link in links:
        link.sendall(GREETING)
    readable, _, _ = select.select([*links, *new_links], [], [], 1)
    owner.spawn("up")
    assert readable == []
    assert {receive(link, len(GREETING)) for link in (*links, *new_links)} == {GREETING}

    cluster.wait_for_members()
    cluster.others(owner)[0].reload_daemon()
    cluster.wait_for_members()
    for link in links:
        link.sendall(b"again")
    assert {receive(link, 5) for link in links} == {b"again"}

    for link in (*links, *new_links):
        link.close()
    cluster.orca("down", twins.name, "--volumes", "--yes")


@pytest.mark.medium
def test_owner_that_is_cut_off_announces_nothing_and_its_power_cut_loses_no_announced_write(cluster, announcer):
    owner = wait_for_protection(announcer)
    with announcer.observer:
        announcer.wait_for_numbers()
        with cut_off_from_daemons(cluster, owner):
            cut_at = now()
            pause(1.5)  # the announcer's relays on the other nodes still reach it
            cut_power_after_last_writes(cluster, owner, [])
        assert announcer.seen_since(cut_at) == {}

    wait_for(lambda: failover_view(announcer)["owner_name"] != owner.name, "a standby takes over")
    assert announcer.lost() == {}


def test_former_owner_of_the_announcer_returns_as_a_standby(cluster, announcer):
    (former_owner,) = (host for host in cluster.hosts if host not in cluster.live)
    cluster.power_on(former_owner)
    assert wait_for_protection(announcer) is not former_owner
    announcer.remove()


def test_file_deploys_unchanged_although_it_publishes_port_80(cluster, office, writers):
    with cluster.placing_on(office.host):
        office.host.orca("deploy", COMPOSE_FILE).good()
    write_through([office.host], writers)


def test_one_line_is_refused_while_it_would_open_a_restricted_port(cluster, office):
    """Only the first host has the manual's rule. The last gets its copy in INPUT in the next step."""
    cluster.client.run("ip", "address", "add", f"{stranger_of(cluster)}/24", "dev", "eth0")
    assert hosts_open_to_stranger(cluster) == [office.host]
    office.host.network.run("iptables", "-I", "DOCKER-USER", *restriction(cluster))
    set_failover(office)

    assert "lets them in on n1, n2, n3" in office.host.orca("plan", COMPOSE_FILE).err
    for host in cluster.hosts[:2]:
        host.network.run("iptables", "-I", "INPUT", *restriction(cluster))
    assert "lets them in on n3;" in office.host.orca("deploy", COMPOSE_FILE).err
    assert hosts_open_to_stranger(cluster) == []


def test_one_line_protects_it_and_keeps_its_data(cluster, office, writers):
    cluster.hosts[2].network.run("iptables", "-I", "INPUT", *restriction(cluster))
    plan = office.host.orca("plan", COMPOSE_FILE).good()
    assert "office would be protected" in plan.out
    assert "append-only file" in plan.out + plan.err

    office.host.orca("deploy", COMPOSE_FILE).good()
    office.host.disk.sync()
    assert wait_for_protection(office) is office.host

    assert failover_view(office)["protection"] == {"level": "protected", "gaps": []}
    assert "office is protected" in office.host.orca("doctor", "--if-lost", office.host.name).out
    write_through(cluster.hosts, writers)
    assert_nothing_lost(writers)


def test_node_that_loses_the_rule_closes_the_port_until_the_restriction_ends(cluster, office):
    def level():
        return failover_view(office)["protection"]["level"]

    assert hosts_open_to_stranger(cluster) == []
    assert "is closed" not in office.host.orca("doctor").out

    for host in cluster.others(office.host):
        host.network.unblock()

    wait_for(lambda: level() == "partial" and not hosts_open_to_stranger(cluster), "the port closes")
    findings = cluster.hosts[1].orca("doctor", "--json").out
    assert "port 8000 is closed: INPUT would admit clients that DOCKER-USER on n1 keeps out" in findings
    assert "publishes port 8000 on every node" in findings

    office.host.network.run("iptables", "-D", "DOCKER-USER", *restriction(cluster))
    office.host.network.unblock()
    wait_for(lambda: len(hosts_open_to_stranger(cluster)) == 3, "the port opens")
    wait_for(lambda: "port 8000" not in str(failover_view(office)["protection"]), "every node reports the open port")
    assert failover_view(office)["protection"] == {"level": "protected", "gaps": []}


def test_rollback_to_before_the_line_keeps_the_protection(cluster, office, writers):
    """The power cuts below then happen to the revisions that these rollbacks have made."""
    for service in ("office/redis", "office/shop"):
        cluster.orca("scale", f"{service}=0")  # a rollback needs a difference other than `failover`
        cluster.orca("rollback", service, "--to", "1")
    assert failover_view(office)["protection"] == {"level": "protected", "gaps": []}

    # The shop has no health check, so its rollback can end before it listens.
    write_through(cluster.hosts, writers)
    assert_nothing_lost(writers)


def test_servers_see_the_address_of_the_client_also_after_a_firewall_reload(cluster, office):
    assert seen_addresses(cluster) == {cluster.client.address}
    for host in cluster.hosts:
        host.network.run("iptables", "-t", "mangle", "-F")
    assert seen_addresses(cluster) == {cluster.client.address}


@pytest.mark.parametrize("number", first_only(range(3)))
def test_power_cut_loses_no_acknowledged_write(cluster, office, writers, neighbour, number):
    """The first host is the owner."""
    host = cluster.hosts[number]
    with contextlib.ExitStack() as traffic:
        for writer in writers:
            traffic.enter_context(writer.writing(cluster.hosts))
        write_through(cluster.hosts, writers)
        is_owner = failover_view(office)["owner_name"] == host.name
        idle = [idle_connection(cluster, other) for other in cluster.others(host) if is_owner]
        cut_power_after_last_writes(cluster, host, [])
    write_through(cluster.live, writers)
    # A client that only listens would never find out that its server is gone.
    assert [rest_of(link) for link in idle] == [(b"", "reset")] * len(idle)

    assert_nothing_lost(writers)
    assert failover_view(office)["owner_name"] != host.name
    neighbour.check()
    cluster.power_on(host)
    wait_for_protection(office)


def test_first_owner_still_has_the_files_to_deploy_from(cluster, office, writers):
    if wait_for_protection(office) is office.host:
        cluster.orca("switchover", "office/", "--to", cluster.hosts[1].name)
    wait_for_protection(office)

    assert {".env", "compose.yaml", "chat.py"} <= set(office.host.run("ls", "-A", "office").good().out.split())
    assert "6 unchanged" in office.host.orca("plan", COMPOSE_FILE).good().out
    assert_nothing_lost(writers)


def test_servers_find_their_data_after_down_and_deploy(cluster, office, writers):
    """RabbitMQ's files are under the hostname of its very first container."""
    cluster.orca("down", "office", "--yes")
    office.host.orca("deploy", COMPOSE_FILE).good()
    wait_for_protection(office)
    assert_nothing_lost(writers)


def test_without_holding_every_writer_loses_an_acknowledged_write(cluster, office, writers):
    """This shows that each check above can fail."""
    path = office.host.path(COMPOSE_FILE)
    unheld = path.read_text().replace("    ports:", "    x-orca: { ingress: { hold: false } }\n    ports:")
    path.write_text(unheld)
    deploy = office.host.orca("deploy", COMPOSE_FILE).good()
    assert "office is only partly protected" in deploy.out
    owner = wait_for_protection(office)
    write_through([owner], writers)

    for other in cluster.others(owner):
        other.network.block("-s", owner.address)
    write_through([owner], writers)
    cut_power_after_last_writes(cluster, owner, [])
    wait_for(lambda: failover_view(office)["owner_name"] != owner.name, "a standby takes over")

    successor = next(host for host in cluster.live if host.name == failover_view(office)["owner_name"])
    lost = for_each(writers, lambda writer: writer.lost(successor))
    assert all(lost.values()), lost
