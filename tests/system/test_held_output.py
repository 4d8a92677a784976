"""Nothing leaves a project before its writes are on a standby.

The announcer runs twice on one owner: held, and as a control with every opt-out. While no standby gets their writes,
the control must announce new ones by every way, and the held project by none. The later steps take WordPress behind
another project's Caddy, and Isso behind `ssh -R`, through a power cut.
"""

import contextlib
import os
import re
import select
import signal
import socket
import subprocess
import sys
from types import SimpleNamespace

import pytest

from tests.support.apps.announcer.program import HTTP_PORT
from tests.support.apps.announcer.project import IMAGE, OUTSIDER, RELAYS, WAYS, Announcer, now
from tests.support.apps.failover import (
    cut_off_from_daemons,
    cut_power_after_last_writes,
    failover_view,
    gates_on,
    load_rules_without_orca,
    make_owner,
    wait_for_protection,
)
from tests.support.apps.fronted_sites import ProxiedBlog, TunnelledComments
from tests.support.apps.images import push_app_image
from tests.support.apps.neighbour import Neighbour
from tests.support.apps.server_images import push_fronts
from tests.support.apps.sites import for_each
from tests.support.apps.small_projects import SmallProject
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.network import entered
from tests.support.lengths import first_only
from tests.support.waiting import pause

pytestmark = [pytest.mark.steps, pytest.mark.alone]  # on a busy machine, a hold can outlast the keep-alive of Apache
PROTECTED = {"level": "protected", "gaps": []}
LEAK_S = 2
"""Every way tries twice in this time. A cut must stay well below the 20 s after which a standby takes over."""
GREETING = """echo "<$$PROJECT greeting 1>" >/dev/udp/$$OBSERVER_HOST/$$OBSERVER_PORT; echo sent; exec sleep 9999"""
LOGGING_SITE = "echo page >/data/index.html; httpd -p 8080 -h /data; while true; do date >>/data/log; sleep 1; done"


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()] * 3, has_registry=True, has_disks=True) as running:
        yield running


@pytest.fixture(scope="module")
def held(cluster):
    """One port of its observer is exempt."""
    project = Announcer(cluster, "held", first_port=7100)
    compose = with_greeter(project.compose())
    app = compose["services"]["announcer"]
    app["environment"]["EXEMPT_PORT"] = str(project.ports.exempt)
    app["x-orca"]["ingress"]["unheld_calls"] = [f"{cluster.client.address}:{project.ports.exempt}"]
    with project.observer:
        project.deploy(compose)
        yield project


@pytest.fixture(scope="module")
def control(cluster):
    project = Announcer(cluster, "control", first_port=7200, is_held=False)
    with project.observer:
        project.deploy(with_greeter(project.compose()))
        yield project


@pytest.fixture(scope="module")
def owner(held, control):
    host = wait_for_protection(held)
    make_owner(control, host)
    return host


@pytest.fixture(scope="module")
def reader(cluster, owner):
    """A site that logs to its volume. It may use only two hosts, so it has no standby once `owner` is off."""
    _, excluded = cluster.others(owner)
    constraints = [f"node.hostname != {excluded.name}"]
    project = SmallProject(cluster, "reader", LOGGING_SITE, is_routed=True, constraints=constraints)
    project.submit(standbys=1, hold_timeout="2s")
    wait_for(lambda: failover_view(project).get("can_fail_over"), "the reader has its standby")
    return project


@pytest.fixture(scope="module")
def neighbour(cluster):
    return Neighbour(cluster).deploy()


@pytest.fixture(scope="module")
def takeover(cluster, held, control, owner, reader, neighbour):
    """Cut the owner off until the control has used every way, and then cut its power. Return the consequences."""
    with cut_off_from_daemons(cluster, owner):
        cut_at = now()
        control.wait_for_numbers()
        held.wait_for_numbers(["exempt"])
        pause(LEAK_S)
        owner.cut_power()
        leaked = held.seen_since(cut_at)

    for project in (held, control):
        project.wait_for_numbers(WAYS)
        charged = len(project.observer.seen("invoice"))
        wait_for(lambda project=project, charged=charged: len(project.observer.seen("invoice")) > charged, "it charges")
    return SimpleNamespace(leaked=leaked, held_losses=held.lost(), control_losses=control.lost())


@pytest.fixture(scope="module")
def sites(cluster, neighbour, tmp_path_factory):
    push_fronts(cluster.registry)
    for image in ("mariadb:10", "isso:0.14"):
        push_app_image(cluster.registry, image)

    comments = TunnelledComments(cluster)
    with comments.tunnel_server(tmp_path_factory.mktemp("sshd")):
        yield [ProxiedBlog(cluster), comments]


def with_greeter(compose):
    """Add a service that sends a datagram as soon as it starts. Neither it nor the relay has a replica yet."""
    relay = compose["services"]["relay"]
    relay["deploy"]["replicas"] = 0
    opt_outs = relay["x-orca"]["ingress"]
    compose["services"]["greeter"] = {
        "image": IMAGE,
        "command": ["bash", "-c", GREETING],
        "environment": relay["environment"],
        "restart": "always",
        "init": True,
        "deploy": {"replicas": 0},
        "x-orca": {"ingress": opt_outs, "placement": {"apart_from": ["announcer"]}},
    }
    return compose


def has_greeted(cluster, project):
    replicas = cluster.replicas(f"{project.name}/greeter")
    return any("sent" in replica.host.docker("logs", replica.container["Id"]) for replica in replicas)


def kill_gates(cluster, _owner):
    for host in cluster.hosts:
        gates = gates_on(host)
        assert gates, f"{host.name} has no gate"
        for gate in gates:
            os.kill(gate, signal.SIGKILL)


def kill_daemons_and_gates(cluster, owner):
    for host in cluster.hosts:
        host.kill()
    kill_gates(cluster, owner)


def flush_ruleset(_cluster, owner):
    owner.run("nft", "flush", "ruleset").good()


def restore_earlier_rules(_cluster, owner):
    load_rules_without_orca(owner)


def body_of(link, path):
    link.sendall(f"GET {path} HTTP/1.0\r\n\r\n".encode())
    with link.makefile("rb") as response:
        return response.read().partition(b"\r\n\r\n")[2].decode()


def repeated_invoices(project):
    invoices = project.observer.seen("invoice")
    return sorted({invoice for invoice in invoices if invoices.count(invoice) > 1})


@contextlib.contextmanager
def forwarded_connections(host):
    """Yield two connections to the held announcer through `orca forward`."""
    command = host.inside(sys.executable, "-m", "orca", "forward", "held/announcer", f"7300:{HTTP_PORT}")
    with contextlib.ExitStack() as stack:
        forward = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True, process_group=0))
        stack.callback(os.killpg, forward.pid, signal.SIGTERM)
        assert "forwarding" in forward.stdout.readline()
        with entered(f"/run/netns/{host.network.name}"):
            links = [stack.enter_context(socket.create_connection(("127.0.0.1", 7300), 60)) for _ in range(2)]
        yield links


def wait_for_write(site, host):
    wait_for(lambda: site.visitors.write_once(host), f"{site.name} takes a write through {host.name}")


def move_to(site, host):
    make_owner(site, host)
    wait_for_write(site, host)


def test_first_packet_of_a_replica_on_a_new_node_is_held(cluster, held, control, owner):
    other = cluster.others(owner)[0]
    with cut_off_from_daemons(cluster, owner):
        scale = ("scale", "held/greeter=1", "control/greeter=1", "--detach")
        wait_for(lambda: other.terminal.orca(*scale).code == 0, "the other nodes have a leader")
        wait_for(lambda: control.observer.seen("greeting"), "the control's greeting arrives")
        wait_for(lambda: has_greeted(cluster, held), "the held greeting is sent")
        pause(LEAK_S)
        assert held.observer.seen("greeting") == []

    wait_for(lambda: held.observer.seen("greeting"), "the held greeting arrives")
    cluster.wait_for_members()
    cluster.orca("scale", "held/greeter=0", "control/greeter=0")


def test_every_way_carries_numbers(cluster, held, control, owner):
    cluster.orca("scale", f"held/relay={RELAYS}", f"control/relay={RELAYS}")
    for project in (held, control):
        project.start_outsider(owner)
    for project in (held, control):
        project.wait_for_numbers()


def test_status_shows_how_long_the_output_of_each_held_service_waits(cluster, held, control):
    def waiting_services():
        return set(re.findall(r"(\S+): output waits \d", cluster.orca("status").out))

    wait_for(lambda: waiting_services() >= {"held/announcer", "held/relay"}, "both services are listed")
    assert [service for service in waiting_services() if not service.startswith("held/")] == []


def test_caller_from_another_project_keeps_its_address(cluster, held):
    callers = cluster.replicas(held.callers)
    assert len(callers) == len(cluster.hosts)
    for caller in callers:
        address = caller.host.docker("exec", caller.container["Id"], "getent", "ahostsv4", "announcer").split()[0]
        with caller.connect(address, HTTP_PORT) as link:
            assert body_of(link, "/caller-address") == link.getsockname()[0], caller.host.name


@pytest.mark.parametrize("damage", [flush_ruleset, restore_earlier_rules, kill_gates, kill_daemons_and_gates])
def test_damage_to_the_hold_leaks_nothing_and_output_resumes(cluster, held, control, owner, damage):
    """The last round also shows that the rules which drop packets have returned after the first."""
    with cut_off_from_daemons(cluster, owner):
        cut_at = now()
        damage(cluster, owner)
        control.wait_for_numbers(["datagram"])  # so the damage has not simply closed the way
        pause(LEAK_S)
        assert held.seen_since(cut_at) == {}

    cluster.heal()
    held.wait_for_numbers()
    assert wait_for_protection(held) is owner


def test_commands_warn_and_a_forwarded_connection_waits_while_no_standby_confirms(cluster, held, control, owner):
    write = ("exec", "held/announcer", "--", "sh", "-c", "touch /data/written; exit 3")
    copy = ("cp", "held/compose.yaml", "held/announcer:/data/copied")
    run = ("run", "held/announcer", "--", "touch", "/data/run")
    confirmed = [cluster.workstation.orca(*words) for words in (write, copy, run)]
    assert [(done.code, "not confirmed" in done.err) for done in confirmed] == [(3, False), (0, False), (0, False)]

    with forwarded_connections(owner) as (before, meanwhile):
        assert body_of(before, "/forward").startswith("<held forward ")
        for standby in cluster.others(owner):
            standby.kill()
        meanwhile.sendall(b"GET /forward HTTP/1.0\r\n\r\n")
        unconfirmed = for_each([write, copy], lambda words: owner.terminal.orca(*words))
        readable, _, _ = select.select([meanwhile], [], [], 0)
        cluster.heal()

    assert readable == []
    assert [(done.code, "not confirmed" in done.err) for done in unconfirmed] == [(3, True), (0, True)]
    for project in (held, control):
        assert wait_for_protection(project) is owner
        project.wait_for_numbers()


def test_owner_that_is_cut_off_reaches_only_its_exempt_destination(takeover, neighbour):
    """The fixture has waited for that destination."""
    assert takeover.leaked == {}
    neighbour.check()


@pytest.mark.parametrize("way", [*WAYS, OUTSIDER])
def test_takeover_loses_an_announced_write_only_without_holding(takeover, way):
    """The way `get` is a link that confirms something, such as one that unsubscribes."""
    assert way not in takeover.held_losses
    assert way in takeover.control_losses


@pytest.mark.usefixtures("takeover")
def test_worker_that_commits_and_then_calls_the_bank_charges_twice_only_without_holding(held, control):
    assert repeated_invoices(held) == []
    assert repeated_invoices(control) != []


@pytest.mark.usefixtures("takeover")
def test_reads_on_a_route_work_once_no_standby_is_left(cluster, reader):
    wait_for(lambda: not failover_view(reader)["can_confirm"], "the cluster knows that no standby is left")
    for host in cluster.live:
        wait_for(lambda host=host: cluster.request(host, reader.domain, "/").status == 200, f"{host.name} serves reads")
        assert cluster.request(host, reader.domain, "/", "POST").status == 504


def test_former_owner_returns_and_nothing_announced_is_lost(cluster, held, control, owner, reader):
    cluster.power_on(owner)
    assert wait_for_protection(held) is not owner
    held.wait_for_numbers(WAYS)
    assert held.lost() == {}
    assert repeated_invoices(held) == []

    reader.remove()
    for project in (held, control):
        project.remove()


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
    for_each(sites, lambda site: move_to(site, owner))

    for other in cluster.others(owner):
        other.network.block("-s", owner.address)
    for_each(sites, lambda site: wait_for_write(site, owner))
    cut_power_after_last_writes(cluster, owner, [])
    for_each(sites, lambda site: wait_for_write(site, cluster.live[0]))
    assert all(for_each(sites, lambda site: site.lost_writes()))
