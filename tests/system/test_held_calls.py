"""WordPress behind another project's Caddy, and Isso behind `ssh -R`, while their owner loses power.

The first steps call an echo server in every way that a container can.
"""

import contextlib
import json
import select
import shutil
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from tests.support.apps import port_server
from tests.support.apps.failover import cut_power_after_last_writes, failover_view, make_owner, wait_for_protection
from tests.support.apps.fronted_sites import ProxiedBlog, TunnelledComments
from tests.support.apps.images import push_app_image
from tests.support.apps.neighbour import Neighbour
from tests.support.apps.port_clients import begin, receive
from tests.support.apps.server_images import push_fronts
from tests.support.hosts.cluster import Replica, running_cluster, wait_for
from tests.support.hosts.compose_files import deploy_compose
from tests.support.hosts.engines import current_docker
from tests.support.hosts.network import entered
from tests.support.lengths import first_only

pytestmark = [pytest.mark.steps, pytest.mark.alone]  # on a busy machine, a hold can outlast the keep-alive of Apache
PROTECTED = {"level": "protected", "gaps": []}
NETWORKS = {"web": {"name": "web"}}
IDLE = {"image": "fronts:1", "command": "sleep infinity", "init": True, "restart": "always"}
MESSAGE = b"saved"


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()] * 3, has_registry=True, has_disks=True) as running:
        push_fronts(running.registry)
        for image in ("mariadb:10", "isso:0.14"):
            push_app_image(running.registry, image)
        yield running


@pytest.fixture(scope="module")
def echo(cluster):
    """A server on two networks, which does not hold its replies yet."""
    project = SimpleNamespace(name="echo", cluster=cluster, host=cluster.workstation)
    project.host.path("echo").mkdir()
    shutil.copy(port_server.__file__, project.host.path("echo/server.py"))
    deploy_echo(project, hold=False)
    return project


@pytest.fixture(scope="module")
def clients(cluster, echo):
    """Another project's containers on one network and on two, on every host, and a container outside Orca."""
    services = {"single": idle_everywhere("web"), "double": idle_everywhere("default", "web")}
    deploy_compose(echo.host, "callers", {"services": services, "networks": NETWORKS})

    owner = wait_for_protection(echo)
    owner.docker("run", "--detach", "--name", "outsider", "--network", "web", "fronts:1", "sleep", "infinity")
    outsider = Replica(owner, json.loads(owner.docker("inspect", "outsider"))[0])
    return [*cluster.replicas("callers/single"), *cluster.replicas("callers/double"), outsider]


@pytest.fixture(scope="module")
def neighbour(cluster):
    return Neighbour(cluster).deploy()


@pytest.fixture(scope="module")
def sites(cluster, neighbour, tmp_path_factory):
    comments = TunnelledComments(cluster)
    with comments.tunnel_server(tmp_path_factory.mktemp("sshd")):
        yield [ProxiedBlog(cluster), comments]


def idle_everywhere(*networks):
    return IDLE | {"networks": networks, "deploy": {"mode": "global"}}


def deploy_echo(echo, *, hold):
    server = IDLE | {
        "command": "python3 /server.py 0.0.0.0 7000",
        "volumes": ["./server.py:/server.py:ro", "/data"],
        "networks": ["default", "web"],
        "x-orca": {"ingress": {"hold": hold}},
    }
    services = {"server": server, "insider": idle_everywhere("web")}
    return deploy_compose(echo.host, "echo", {"x-orca": {"failover": True}, "services": services, "networks": NETWORKS})


def call_echo(cluster, callers, stack):
    """Connect from each container to the service's name and to its replica's address. Label each connection."""
    (server,) = cluster.replicas("echo/server")
    addresses = {name: entry["IPAddress"] for name, entry in server.container["NetworkSettings"]["Networks"].items()}
    on_shared_network = addresses.pop("web")
    (for_other_hosts,) = addresses.values()

    links = {}
    for caller in callers:
        host, container = caller.host, caller.container
        by_name = host.docker("exec", container["Id"], "getent", "ahostsv4", "server").split()[0]
        for address in (by_name, on_shared_network if host is server.host else for_other_hosts):
            link = stack.enter_context(caller.connect(address, 7000))
            links[begin(lambda link=link: link, "echo")] = f"{container['Name']} on {host.name} to {address}"

        # The outsider also stands for a proxy in the host's own network.
        if container["Name"] == "/outsider":
            with entered(f"/run/netns/{host.network.name}"):
                link = stack.enter_context(socket.create_connection((on_shared_network, 7000), 60))
            links[begin(lambda link=link: link, "echo")] = f"the host {host.name}"
    return links


def echoes(link):
    try:
        link.sendall(MESSAGE)
        return receive(link, len(MESSAGE)) == MESSAGE
    except ConnectionError:
        return False


def holding_rules(host):
    listing = host.run("iptables", "-t", "nat", "-S").good().out
    return [line for line in listing.splitlines() if line.startswith("-A ORCA-HOLD-")]


@contextlib.contextmanager
def forwarded_connection(host):
    """Connect to the echo server through `orca forward`."""
    command = host.inside(sys.executable, "-m", "orca", "forward", "echo/server", "7100:7000")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as forward:
        try:
            assert "forwarding" in forward.stdout.readline()
            with entered(f"/run/netns/{host.network.name}"):
                link = socket.create_connection(("127.0.0.1", 7100), 60)
            with link:
                yield begin(lambda: link, "echo")
        finally:
            host.run("pkill", "-f", "forward echo/server")


def for_each(sites, step):
    with ThreadPoolExecutor(len(sites)) as pool:
        return list(pool.map(step, sites))


def wait_for_write(site, host):
    wait_for(lambda: site.visitors.write_once(host), f"{site.name} takes a write through {host.name}")


def move_to(site, host):
    make_owner(site, host)
    wait_for_write(site, host)


def test_hold_resets_the_earlier_connections_of_clients_and_replaces_no_container(cluster, echo, clients):
    assert [gap["kind"] for gap in failover_view(echo)["protection"]["gaps"]] == ["call"]
    containers = cluster.container_starts()
    echo.rules_without_hold = {host.name: host.run("iptables-save").good().out for host in cluster.hosts}

    with contextlib.ExitStack() as stack:
        outside = call_echo(cluster, clients, stack)
        inside = call_echo(cluster, cluster.replicas("echo/insider"), stack)
        deploy_echo(echo, hold=True)

        for link, label in outside.items():
            wait_for(lambda link=link: not echoes(link), f"the connection from {label} is reset")
        assert all(map(echoes, inside))

    assert cluster.container_starts() == containers
    assert failover_view(echo)["protection"] == PROTECTED


@pytest.mark.parametrize("damage", ["reload", "flush"])
def test_changed_firewall_rules_are_restored(cluster, echo, damage):
    """The next step shows that calls are held by the restored rules."""
    current = {host.name: wait_for(lambda host=host: holding_rules(host), "calls are held") for host in cluster.hosts}
    for host in cluster.hosts:
        if damage == "reload":
            host.run("iptables-restore", stdin=echo.rules_without_hold[host.name]).good()
        else:
            chain = current[host.name][0].split()[1]
            host.run("iptables", "-t", "nat", "-F", chain).good()

    for host in cluster.hosts:
        wait_for(lambda host=host: holding_rules(host) == current[host.name], f"{host.name} has restored its rules")


def test_only_clients_wait_for_the_owners_daemon_and_every_connection_survives_it(cluster, echo, clients):
    owner = wait_for_protection(echo)
    with contextlib.ExitStack() as stack:
        outside = call_echo(cluster, clients, stack)
        inside = call_echo(cluster, cluster.replicas("echo/insider"), stack)
        assert (len(outside), len(inside)) == (15, 6)

        owner.kill()
        for link in outside:
            link.sendall(MESSAGE)
        assert all(map(echoes, inside))
        readable, _, _ = select.select(list(outside), [], [], 1)
        owner.spawn("up")
        assert [outside[link] for link in readable] == []
        assert {receive(link, len(MESSAGE)) for link in outside} == {MESSAGE}

        cluster.wait_for_members()
        cluster.others(owner)[0].reload_daemon()
        wait_for_protection(echo)
        links = outside | inside | call_echo(cluster, clients, stack)
        assert [label for link, label in links.items() if not echoes(link)] == []


def test_commands_warn_and_a_forwarded_connection_waits_while_no_standby_confirms(cluster, echo):
    owner = wait_for_protection(echo)
    write = ("exec", "echo/server", "--", "sh", "-c", "touch /data/written; exit 3")
    copy = ("cp", "echo/server.py", "echo/server:/data/copied")
    run = ("run", "echo/server", "--", "touch", "/data/run")
    confirmed = [cluster.workstation.orca(*words) for words in (write, copy, run)]
    assert [(done.code, "not confirmed" in done.err) for done in confirmed] == [(3, False), (0, False), (0, False)]

    with forwarded_connection(owner) as link:
        assert echoes(link)
        for standby in cluster.others(owner):
            standby.kill()
        owner.docker("exec", *owner.container_ids("echo/server"), "touch", "/data/unconfirmed")
        link.sendall(MESSAGE)
        unconfirmed = for_each([write, copy], lambda words: owner.terminal.orca(*words))
        readable, _, _ = select.select([link], [], [], 0)
        for standby in cluster.others(owner):
            standby.spawn("up")

    assert readable == []
    assert [(done.code, "not confirmed" in done.err) for done in unconfirmed] == [(3, True), (0, True)]
    cluster.wait_for_members()


@pytest.mark.parametrize("way", ["attached", "shares"])
def test_container_that_is_started_by_hand_on_the_projects_own_network_is_an_exception(cluster, echo, way):
    owner = wait_for_protection(echo)
    (server,) = cluster.ready_replicas("echo/server")
    (private,) = server.container["NetworkSettings"]["Networks"].keys() - {"web"}
    network = private if way == "attached" else f"container:{server.container['Id']}"

    def problems():
        return [gap["problem"] for gap in failover_view(echo, cluster.others(owner)[0])["protection"]["gaps"]]

    owner.docker("run", "--detach", "--name", "by-hand", "--network", network, "fronts:1", "sleep", "infinity")
    wait_for(
        lambda: any("the container by-hand" in problem and way in problem for problem in problems()), "it is listed"
    )
    owner.docker("rm", "--force", "by-hand")
    wait_for(lambda: not problems(), "the project is protected again")


def test_node_reports_a_network_on_which_calls_can_pass_the_rules(cluster, echo):
    owner = wait_for_protection(echo)
    bridge = "br-" + owner.docker("network", "inspect", "--format", "{{.Id}}", "web")[:12]
    owner.network.run("ip", "address", "add", "fd77::1/64", "dev", bridge)

    (gap,) = wait_for(lambda: failover_view(echo, cluster.others(owner)[0])["protection"]["gaps"][:1], "it is reported")
    assert f"on {owner.name}: the network has IPv6" in gap["problem"]

    owner.docker("rm", "--force", "outsider")
    for project in ("callers", "echo"):
        cluster.orca("down", project, "--volumes", "--yes")


def test_sites_behind_a_proxy_and_a_tunnel_are_protected(sites):
    for_each(sites, lambda site: site.install())
    for site in sites:
        wait_for(lambda site=site: failover_view(site)["protection"] == PROTECTED, f"{site.name} is protected")


@pytest.mark.parametrize("number", first_only(range(3)))
def test_power_cut_of_the_owner_loses_no_acknowledged_write(cluster, sites, neighbour, number):
    host = cluster.hosts[number]
    for_each(sites, lambda site: move_to(site, host))

    blog, comments = sites
    with blog.visitors, comments.visitors:
        for_each(sites, lambda site: site.visitors.wait_for_writes())
        cut_power_after_last_writes(cluster, host, sites)
        for_each(sites, lambda site: site.visitors.wait_for_writes())

    assert for_each(sites, lambda site: site.lost_writes()) == [set(), set()]
    neighbour.check()
    cluster.power_on(host)


def test_without_holding_each_site_loses_an_acknowledged_write(cluster, sites):
    """This shows that each check above can fail."""
    owner = wait_for_protection(sites[0])
    for site in sites:
        assert f"{site.name} is only partly protected" in site.stop_holding().out
    # The proxy's open connections would stay with the gate.
    cluster.orca("restart", "edge/caddy")
    for_each(sites, lambda site: move_to(site, owner))

    for other in cluster.others(owner):
        other.network.block("-s", owner.address)
    for_each(sites, lambda site: wait_for_write(site, owner))
    cut_power_after_last_writes(cluster, owner, [])
    for_each(sites, lambda site: wait_for_write(site, cluster.live[0]))
    assert all(for_each(sites, lambda site: site.lost_writes()))
