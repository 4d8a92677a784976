"""Orca moves in on a server whose ports 80 and 443 are in use, and no reboot changes who has them."""

import json
import re
import subprocess

import pytest

from tests.support.hosts.cluster import powered_off_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.releases import RELEASE_0_5, export_commit, working_tree
from tests.support.images import WEB_IMAGE

pytestmark = [pytest.mark.steps, pytest.mark.compose]
SERVE = "sh -c 'mkdir -p /www; echo {} > /www/index.html; httpd -p 443 -h /www; exec httpd -f -p 80 -h /www'"
FRONT = {
    "image": WEB_IMAGE,
    "command": SERVE.format("front"),
    "ports": ["80:80", "443:443"],
    "restart": "unless-stopped",
    "stop_grace_period": "1s",
}
BLOG = f"""
[[service]]
name = "blog"
image = "{WEB_IMAGE}"
command = ["sh", "-c", "mkdir -p /www; echo blog > /www/index.html; exec httpd -f -p 80 -h /www"]
port = 80
domain = "blog.test"
"""
PUBLISHED = f"""
image = "{WEB_IMAGE}"
command = ["sh", "-c", "mkdir -p /www; echo db > /www/index.html; exec httpd -f -p 80 -h /www"]
ports = ["5432:80", "5433:80"]
stop_timeout = "1s"
"""
NFT_FIREWALL = """
table inet own {
  set office { type ipv4_addr; flags interval; }
  chain from_office { tcp dport 5433 counter accept; }
  chain input {
    type filter hook input priority 0; policy drop;
    ct state vmap { established : accept, related : accept, invalid : drop }
    iifname "lo" accept
    tcp dport { 22, 80, 443 } accept
    ip saddr @office jump from_office
    tcp dport 5433 reject with tcp reset
  }
  chain output { type filter hook output priority 0; oifname "none" drop; }
}
"""
FIREWALLS = {
    "ufw": (
        "ufw --force reset && ufw allow 22/tcp && ufw --force enable",
        "ufw allow from {address} to any port 5433",
        "ufw --force reset",
    ),
    "nft": (
        f"echo '{NFT_FIREWALL}' | nft -f -",
        "nft add element inet own office '{{ {address} }}'",
        "nft delete table inet own",
    ),
}
"""The commands that turn each on, open port 5433 to one client, and turn it off."""
OWN_RULES = "iptables -t mangle -S; nft list tables"


@pytest.fixture(scope="module")
def cluster():
    with powered_off_cluster([current_docker()], has_workstation=True) as made:
        yield made


@pytest.fixture
def host(cluster):
    return cluster.hosts[0]


def start_afresh(cluster, release=None):
    """Give the host an empty disk, and leave its daemon stopped."""
    (host,) = cluster.hosts
    host.cut_power()
    cluster.provision([host], release)
    host.options = ()


def write_front(host, **changes):
    host.path("compose.yaml").write_text(json.dumps({"name": "front", "services": {"web": FRONT | changes}}))


def compose_up(cluster):
    write_front(cluster.hosts[0])
    cluster.hosts[0].run("docker", "compose", "up", "--detach").good()
    wait_for_page(cluster, 80, "front")


def fetch_page(cluster, port, domain="front.test"):
    url = f"http://{cluster.hosts[0].address}:{port}/"
    fetch = cluster.client.command("curl", "-sm", "3", "-H", f"Host: {domain}", url)
    return subprocess.run(fetch, capture_output=True, text=True, check=False).stdout


def wait_for_page(cluster, port, text, domain="front.test"):
    wait_for(lambda: fetch_page(cluster, port, domain) == f"{text}\n", f"port {port} serves {text}")


def ingress_ports(host):
    return [view["port"] for view in host.ask("/v1/node")["ingress"]]


def findings(cluster):
    """Return the text of each finding of the operator's `orca doctor`."""
    reply = json.loads(cluster.operator.orca("doctor", "--json").out)
    return "\n".join(f"{found['severity']}: {found['message']}; {found.get('mend')}" for found in reply["findings"])


def reboot(cluster):
    cluster.hosts[0].shut_down()
    cluster.power_on(*cluster.hosts)


def test_node_leaves_the_ports_to_compose_even_if_it_starts_first(cluster, host):
    """The node had the ports first, but served nothing on them."""
    start_afresh(cluster)
    cluster.form()
    host.stop_daemon()
    compose_up(cluster)
    host.spawn("up")
    cluster.wait_for_members()
    host.deploy(BLOG)
    assert ingress_ports(host) == [8080, 8443]

    host.run("docker", "compose", "stop").good()
    reboot(cluster)
    host.run("docker", "compose", "start").good()

    wait_for_page(cluster, 80, "front")
    wait_for_page(cluster, 8080, "blog", "blog.test")
    said = findings(cluster)
    assert "leaves port 80 to the Compose project front, so its ingress uses 8080" in said
    assert "leaves port 443 to the Compose project front" in said
    assert "orca deploy --adopt" in said


def test_failed_adoption_gives_the_ports_back(cluster, host):
    write_front(host, command="false", restart="no")

    done = host.orca("deploy", "compose.yaml", "--adopt", "--timeout", "20s")

    assert done.code
    assert "the adoption was reverted; restarted front-web-1" in done.out + done.err
    assert ingress_ports(host) == [8080, 8443]
    wait_for_page(cluster, 80, "front")
    wait_for_page(cluster, 8080, "blog", "blog.test")


def test_adoption_hands_over_only_the_port_that_the_firewall_leaves_open(cluster, host):
    """Docker forwards port 443 past INPUT. At the ingress, the site would be cut off."""
    write_front(host)
    host.network.block("-p", "tcp", "--dport", "443")

    host.orca("deploy", "compose.yaml", "--adopt").good()

    for _ in ("before", "after a reboot"):
        assert ingress_ports(host) == [80, 8443]
        wait_for_page(cluster, 80, "front")
        wait_for_page(cluster, 443, "front")
        wait_for_page(cluster, 80, "blog", "blog.test")
        reboot(cluster)
    host.network.unblock()


def test_node_takes_its_port_back_from_a_program_that_started_first(cluster, host):
    host.stop_daemon()
    intruder = host.docker("run", "--detach", "--network", "host", WEB_IMAGE, "httpd", "-f", "-p", "80").strip()
    wait_for(lambda: host.run("ss", "-Hltn", "sport = :80").out, "the other program listens")
    host.spawn("up")
    cluster.wait_for_members()
    wait_for_page(cluster, 8080, "blog", "blog.test")

    assert "error: has lost port 80 to httpd" in findings(cluster)

    host.docker("rm", "--force", intruder)

    wait_for_page(cluster, 80, "front")
    assert ingress_ports(host) == [80, 8443]


def test_user_hands_a_port_over_to_a_proxy_with_workers(cluster, host):
    host.orca("down", "front", "--yes").good()
    host.stop_daemon()
    host.path("/etc/cluster.toml").write_text("[proxy]\nworkers = 2\n")
    host.options = ("--config", "/etc/cluster.toml")
    host.spawn("up")
    cluster.wait_for_members()
    assert ingress_ports(host) == [80, 8443]

    host.run("sh", "-c", f"echo ingress > {host.data}/port-443").good()

    wait_for(lambda: ingress_ports(host) == [80, 443], "the ingress has both ports")
    wait_for_page(cluster, 80, "blog", "blog.test")
    wait_for(lambda: not host.run("ss", "-Hltn", "sport = :8443").out, "the fallback port is closed")


def test_host_check_of_a_sound_host_finds_nothing_and_leaves_nothing(host):
    listings = (("ps", "-aq"), ("images", "-aq"), ("volume", "ls", "-q"))
    before = [sorted(host.docker(*words).split()) for words in listings]

    (node,) = host.ask("/v1/doctor")["nodes"]

    assert node["report"]["host"] == {"firewalls": [], "ingress_ports": [80, 443], "open_ports": [80, 443]}
    assert [sorted(host.docker(*words).split()) for words in listings] == before


def test_doctor_finds_a_firewall_outside_the_host_by_connecting(cluster, host):
    """A rule in the raw table stands in for the provider, because the node does not read that table."""
    rule = ("PREROUTING", "-t", "raw", "-p", "tcp", "--dport", "443", "-j", "DROP")
    host.network.run("iptables", "-A", *rule)
    said = findings(cluster)
    host.network.run("iptables", "-D", *rule)

    assert "cannot be reached from this machine on port 443 of n1: timed out" in said
    assert "provider's firewall" in said
    assert "port 80" not in said


@pytest.mark.parametrize(
    ("close", "program", "undo"),
    [
        ("iptables -A INPUT -p tcp --dport 80 -j DROP", "iptables", "iptables -D INPUT 1"),
        ("ufw allow 22/tcp && ufw allow 443/tcp && ufw --force enable", "ufw", "ufw disable"),
    ],
    ids=["iptables", "ufw"],
)
def test_advice_is_for_the_firewall_in_use_and_opens_the_port(cluster, host, close, program, undo):
    host.run("sh", "-c", close).good()

    (command,) = re.findall("no clients on port 80.*?allow everyone with `(.+?)`", findings(cluster))
    host.run("sh", "-c", command).good()

    assert command.split()[0] == program
    assert "port 80" not in findings(cluster)
    wait_for_page(cluster, 80, "blog", "blog.test")
    host.run("sh", "-c", undo).good()
    host.network.unblock()


@pytest.mark.parametrize("firewall", FIREWALLS)
def test_new_port_obeys_the_firewall_and_the_deploy_says_how_to_open_it(cluster, host, firewall):
    close, allow_client, undo = FIREWALLS[firewall]
    host.run("sh", "-c", close).good()

    done = host.deploy(f'{BLOG}[[service]]\nname = "db"\n{PUBLISHED}')
    said = " ".join((done.out + done.err).split())
    (command,) = re.findall("port 5432 of db is closed on n1.*?allow everyone with `(.+?)`", said)
    assert command.split()[0] == firewall
    assert "despite the host's firewall" not in said
    assert host.run("curl", "-sm", "3", "http://127.0.0.1:5432/").out == "db\n"
    assert fetch_page(cluster, 5432) == ""

    host.run("sh", "-c", allow_client.format(address="192.0.2.1")).good()
    host.stop_daemon()
    assert fetch_page(cluster, 5432) == ""
    host.spawn("up")
    cluster.wait_for_members()
    assert fetch_page(cluster, 5432) == ""

    host.run("sh", "-c", command).good()
    wait_for_page(cluster, 5432, "db")
    assert fetch_page(cluster, 5433) == ""
    host.run("sh", "-c", allow_client.format(address=cluster.client.address)).good()
    wait_for_page(cluster, 5433, "db")

    host.orca("rm", "db", "--yes").good()
    wait_for(
        lambda: "orca-fw" not in host.run("sh", "-c", OWN_RULES).out.lower().replace("firewall", "fw"),
        "the copy of the firewall is removed",
    )
    host.run("sh", "-c", undo).good()


def test_saved_rules_of_an_earlier_network_do_not_part_its_successors_replicas(cluster, host):
    project = BLOG.replace('domain = "blog.test"', 'stop_timeout = "1s"')
    project += project.replace('name = "blog"', 'name = "caller"')
    host.deploy(project, "--project=pair")
    saved = re.findall(r"^-A .* ! -i br-\w+ -j DROP$", host.run("iptables", "-t", "raw", "-S").out, re.MULTILINE)

    host.orca("down", "pair", "--yes").good()
    wait_for(lambda: "pair" not in host.run("docker", "network", "ls").out, "the network is removed")
    present = host.run("iptables", "-t", "raw", "-S").out
    forgotten = [rule for rule in saved if rule not in present]
    assert len(forgotten) == 2
    for rule in forgotten:
        host.run("iptables", "-t", "raw", *rule.split()).good()

    host.deploy(project, "--project=pair")
    call = "wget -qO- http://blog/ & sleep 3"
    assert host.orca("exec", "pair/caller", "--", "sh", "-c", call).out == "blog\n"
    host.orca("down", "pair", "--yes").good()


def test_limit_that_docker_drops_is_reported(cluster, host):
    if host.run("umount", "/sys/fs/cgroup/memory").code:
        pytest.skip("only cgroup v1 can hide a controller from one host")
    host.restart_engine()
    wait_for(lambda: "MemoryLimit" in str(host.ask("/v1/node")["facts"]["runtimes"]), "the node has noticed")

    done = host.deploy(f'{BLOG}[service.resources]\nmemory = "32Mi"\n')

    assert "the `memory` limit of" in done.out + done.err
    assert "Limitation discarded" in host.orca("events").out
    assert "cgroup_enable=memory" in findings(cluster)


def test_engine_that_cannot_see_shipped_files_is_an_error(cluster, host, monkeypatch):
    command = type(host.engine).command
    confine = ("unshare", "--mount", "sh", "-c", f'mount -t tmpfs none {host.data} && exec "$@"', "sh")
    monkeypatch.setattr(type(host.engine), "command", lambda engine, on: [*confine, *command(engine, on)])
    host.restart_engine()

    wait_for(lambda: "error: has a Docker that cannot start a container" in findings(cluster), "the doctor names it")

    assert "orca-host-check" not in host.docker("images")


@pytest.mark.parametrize("restart", ["reload", "reboot"])
def test_node_of_0_5_0_keeps_its_ports(cluster, host, restart):
    start_afresh(cluster, export_commit(RELEASE_0_5))
    compose_up(cluster)
    cluster.form()
    if restart == "reboot":
        host.orca("deploy", "compose.yaml", "--adopt").good()
    host.install(working_tree())

    if restart == "reload":
        host.run("docker", "compose", "stop").good()
        host.reload_daemon()
        host.run("docker", "compose", "start").good()
    else:
        reboot(cluster)

    wait_for_page(cluster, 80, "front")
    assert ingress_ports(host) == [8080, 8443]
