"""A cluster that 0.1.0 created and 0.2.0 took over stops all daemons for its upgrade, and loses a node meanwhile.

The later steps check what its containers and volumes do afterwards.
"""

import pytest

from tests.support.hosts.all_stop_upgrade import UNFINISHED, assert_containers_stay, start_upgraded, wait_for_upgrade
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.releases import RELEASE_0_1, RELEASE_0_2, export_commit
from tests.system.discovery.test_address_reuse import responder, routed_address
from tests.system.echo_service import Client, echo

pytestmark = pytest.mark.steps
SERVERS = ("a", "b", "c")
COMPOSE = """
name: shop
services:
  web:
    image: orca-test-web:1
    command: [sh, -c, "exec httpd -f -p 8080 -h /run/secrets"]
    expose: ["8080"]
    environment: {DB_PASSWORD: canary-old}
    healthcheck: {test: 'test "$$DB_PASSWORD" = canary-old', interval: 2s}
    secrets: [key]
    labels: {orca.domain: shop.test}
    deploy: {replicas: 3}
secrets:
  key: {file: ./key.txt}
"""


@pytest.fixture(scope="module")
def cluster():
    """That release cannot reach a node over SSH, so the commands run on the servers."""
    release = export_commit(RELEASE_0_1)
    with running_cluster([current_docker()] * 4, size=3, release=release, has_workstation=False) as running:
        yield running


def server(name):
    """Return a service that only its data keeps on a host."""
    return echo(name, name, more=f'volumes = ["{name}:/data"]').partition("[service.placement]")[0]


def run_in(cluster, name, script):
    (replica,) = cluster.ready_replicas(f"default/{name}")
    return replica.host.docker("exec", replica.container["Id"], "sh", "-c", script).strip()


def check_services(cluster):
    caller = Client(cluster.hosts[2], "caller")
    for name in SERVERS:
        assert run_in(cluster, name, "cat /data/name") == name
        assert responder(caller, routed_address(caller, name)) == name
    for host in cluster.live:
        assert cluster.request(host, "shop.test", "/key").text == "first"


def test_old_release_runs_stateless_and_stateful_services(cluster):
    first, second, _ = cluster.live
    first.path("compose.yaml").write_text(COMPOSE)
    first.path("key.txt").write_text("first")
    first.orca("deploy", "compose.yaml").good()
    first.deploy(echo("early", node="n2") + echo("caller", node="n3"))
    with cluster.placing_on(second):
        first.deploy("".join(map(server, SERVERS)))
    first.orca("rm", "--yes", "default/early").good()  # frees the lowest address, so the others shift at the next boot
    wait_for(lambda: not cluster.replicas("default/early"), "it is removed")
    for name in SERVERS:
        run_in(cluster, name, f"echo {name} > /data/name")
    first.orca("volume", "standby", "default/a", "--to", "n3").good()
    check_services(cluster)


def test_next_release_takes_over_and_deploys(cluster):
    for host in cluster.live:
        host.install(export_commit(RELEASE_0_2))
        host.reload_daemon()
        cluster.wait_for_members()
    cluster.hosts[0].deploy(echo("recent", node="n1"))


def test_fourth_node_gets_data_of_its_own(cluster):
    """It joins last, so that it is not a voter."""
    fourth = cluster.hosts[3]
    cluster.provision([fourth], export_commit(RELEASE_0_2))
    cluster.join([fourth])
    with cluster.placing_on(fourth):
        fourth.deploy(server("notes"), "--project", "lost")
    assert len(fourth.containers()) == 1


def test_nodes_start_one_after_another_and_replace_no_container(cluster):
    first, with_data, third, lost = cluster.hosts
    cluster.stop_daemons()
    lost.cut_power()
    before = cluster.container_starts()

    start_upgraded(first)
    start_upgraded(third)
    wait_for(lambda: first.get("/v1/status").get("leader"), "the two nodes have a leader")
    assert_containers_stay(cluster, before)
    start_upgraded(with_data)
    cluster.wait_for_members()

    check_services(cluster)
    assert cluster.container_starts() == before


def test_lost_node_holds_the_upgrade_back_until_it_is_removed(cluster):
    first = cluster.hosts[0]
    before = cluster.container_starts()

    refused = first.orca("scale", "shop/web=4")
    doctor = first.orca("doctor")

    for result in (refused, doctor):
        text = " ".join((result.out + result.err).split())
        assert result.code, result
        assert UNFINISHED in text
        assert "update n4 (supports 3), or remove nodes that will not return" in text

    cluster.orca("nodes", "rm", "n4", "--force")

    wait_for_upgrade(first)
    cluster.assert_blocked("lost/notes")
    assert UNFINISHED not in first.orca("doctor").out
    check_services(cluster)
    assert cluster.container_starts() == before


def test_passwords_of_the_old_release_are_encrypted_in_place(cluster):
    def is_stored_in_plain_text(host):
        return bool(host.run("grep", "-rlF", "--devices=skip", "canary-old", str(host.data)).out)

    before = cluster.container_starts()
    wait_for(lambda: not any(map(is_stored_in_plain_text, cluster.hosts)), "no data directory has the password")
    assert "canary-old" in cluster.hosts[0].orca("export", "shop/web").good().out
    assert cluster.container_starts() == before


def test_unchanged_service_file_after_the_upgrade_replaces_no_container(cluster):
    cluster.hosts[0].orca("deploy", "compose.yaml").good()  # this replaces its containers with those of Compose
    before = cluster.container_starts()
    cluster.hosts[0].deploy("".join(map(server, SERVERS)) + echo("recent", node="n1"))
    cluster.orca("volume", "standby", "default/a")
    assert cluster.container_starts() == before


def test_old_containers_never_get_each_others_addresses_after_a_reboot_with_late_gossip(cluster):
    _, rebooted, calling = cluster.live
    caller = Client(calling, "caller")
    addresses = {name: routed_address(caller, name) for name in SERVERS}
    containers = {name: Client(rebooted, name) for name in SERVERS}
    rebooted.cut_power()
    for host in cluster.live:
        for protocol in ("tcp", "udp"):
            host.network.block("-s", rebooted.address, "-p", protocol, "-m", "multiport", "--ports", "7946")
    rebooted.boot()
    rebooted.wait_engine()
    rebooted.spawn("up")
    wait_for(lambda: all(rebooted.container_ids(f"default/{name}") for name in SERVERS), "the servers run again")
    for name, address in addresses.items():
        restarted = Client(rebooted, name)
        assert restarted.id == containers[name].id
        assert restarted.address not in {containers[other].address for other in SERVERS if other != name}
        assert responder(caller, address) in {name, None}
    cluster.heal()
    for name, address in addresses.items():
        wait_for(lambda address=address: responder(caller, address), f"{name} responds")
    cluster.ready_replicas("shop/web")
    check_services(cluster)
