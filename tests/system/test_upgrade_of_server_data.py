"""A Redis whose image declares no volume gets one at the first deploy after the upgrade, and keeps its keys.

The last release leaves its dump in the container. One server then stays on its node, one is stopped during the upgrade,
one is deployed to another node, and one belongs to a project that fails over.
"""

from types import SimpleNamespace

import pytest
import yaml

from tests.support.apps.failover import wait_for_protection
from tests.support.hosts.all_stop_upgrade import wait_for_upgrade
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.releases import LAST_RELEASE, export_commit, working_tree

pytestmark = [pytest.mark.steps, pytest.mark.long]
REDIS = {"image": "redis:8", "restart": "always"}
PLAIN = ("stays", "stopped", "moves")


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()] * 3, release=export_commit(LAST_RELEASE), has_registry=True) as running:
        yield running


def on(host):
    return {"deploy": {"placement": {"constraints": [f"node.hostname == {host.name}"]}}}


def deploy(cluster, project, **settings):
    """Deploy a project with a Redis. `protected` fails over, and has a volume of another service."""
    compose = {"name": project, "services": {"queue": REDIS | settings}}
    if project == "protected":
        compose["services"]["store"] = {"image": "redis:7", "restart": "always"}
        compose["x-orca"] = {"failover": True}
    cluster.workstation.path(project).mkdir(exist_ok=True)
    cluster.workstation.path(f"{project}/compose.yaml").write_text(yaml.safe_dump(compose))
    return cluster.workstation.orca("deploy", project).good()


def redis(cluster, project, *command):
    (replica,) = cluster.ready_replicas(f"{project}/queue")
    return replica.host.docker("exec", replica.container["Id"], "redis-cli", *command).split()


def jobs(cluster, project):
    return redis(cluster, project, "lrange", "jobs", "0", "-1")


def test_upgrade_alone_replaces_no_container(cluster):
    for project in PLAIN:
        deploy(cluster, project, **on(cluster.hosts[0]))
    deploy(cluster, "protected")
    for project in (*PLAIN, "protected"):
        redis(cluster, project, "rpush", "jobs", "old")
    cluster.orca("stop", "stopped/queue")
    wait_for(lambda: not cluster.replicas("stopped/queue"), "it has stopped")
    containers = cluster.container_starts()

    for host in cluster.hosts:
        host.install(working_tree())
        host.reload_daemon()
        cluster.wait_for_members()
    wait_for_upgrade(cluster.hosts[0])
    cluster.workstation.install(working_tree())

    assert cluster.container_starts() == containers
    assert "queue can acknowledge writes that are only in its memory" in " ".join(cluster.orca("status").out.split())


@pytest.mark.parametrize(
    ("project", "host", "changes"), [("stays", 0, {}), ("stopped", 0, {"environment": ["V=2"]}), ("moves", 1, {})]
)
def test_first_deploy_moves_the_dump_into_the_volume(cluster, project, host, changes):
    deployed = deploy(cluster, project, **on(cluster.hosts[host]), **changes)
    cluster.orca("start", f"{project}/queue")

    assert "gets a volume for /data" in " ".join((deployed.out + deployed.err).split())
    assert jobs(cluster, project) == ["old"]
    assert cluster.replicas(f"{project}/queue")[0].host is cluster.hosts[host]


def test_later_containers_have_the_newer_data_also_after_a_rollback(cluster):
    redis(cluster, "moves", "rpush", "jobs", "new")
    cluster.orca("restart", "--fresh", "moves/queue")
    assert jobs(cluster, "moves") == ["old", "new"]

    redis(cluster, "stopped", "rpush", "jobs", "new")
    cluster.orca("rollback", "stopped/queue")
    assert jobs(cluster, "stopped") == ["old", "new"]


def test_protected_queue_survives_a_power_cut(cluster):
    deploy(cluster, "protected")
    project = SimpleNamespace(name="protected", cluster=cluster)
    assert jobs(cluster, "protected") == ["old"]
    containers = cluster.container_starts()
    deploy(cluster, "protected")
    assert cluster.container_starts() == containers

    owner = wait_for_protection(project)
    cluster.orca("exec", "protected/queue", "--", "redis-cli", "rpush", "jobs", "new")
    owner.cut_power()

    wait_for(lambda: cluster.replicas("protected/queue"), "another host runs it")
    assert jobs(cluster, "protected") == ["old", "new"]
