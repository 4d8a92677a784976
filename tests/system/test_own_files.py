"""A container's files outside its volumes outlast whatever Compose would have kept the container through."""

import pytest

from node.workloads.own_files.survey import START_MARGIN_MS
from tests.support.apps.failover import wait_for_protection
from tests.support.apps.small_projects import SmallProject
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.compose_files import deploy_compose
from tests.support.hosts.engines import current_docker, old_docker
from tests.support.images import WEB_IMAGE
from tests.support.waiting import pause

pytestmark = pytest.mark.steps
FIRST_START = """
if [ ! -e /app/key ]; then
  mkdir -p /app/uploads; head -c 9 /dev/urandom | base64 >/app/key; chown 7:8 /app/key; chmod 600 /app/key
  ln -s key /app/link; chown 7 /bin/busybox; rm /bin/vi
fi
"""
SERVE = "exec httpd -f -p 8080 -h /app"
DESCRIBE = "cd /app; cat link; stat -c '%u %g %a' key; ls uploads; ls /bin/vi 2>&1; true"


@pytest.fixture(scope="module")
def cluster():
    """The engines keep their layers in different ways, and files move between them."""
    with running_cluster([current_docker(), current_docker(), old_docker()]) as running:
        yield running


def run_in(cluster, service, script):
    (replica,) = cluster.ready_replicas(service)
    return replica.host.docker("exec", replica.container["Id"], "sh", "-c", script)


def host_of(cluster, service):
    (replica,) = cluster.ready_replicas(service)
    return replica.host


def upload(cluster, service, name):
    """Write a file, and return all that the container has then."""
    wait_for(lambda: "No such file" in run_in(cluster, service, "ls /bin/vi 2>&1; true"), "the first start has ended")
    files = run_in(cluster, service, f"echo photo >/app/uploads/{name}; {DESCRIBE}")
    assert all(word in files for word in ("7 8 600", name, "No such file"))
    return files


def deploy_stateless(cluster, name, script, **settings):
    service = {"image": WEB_IMAGE, "pull_policy": "never", "restart": "always", "stop_grace_period": "1s"}
    service |= {"command": ["sh", "-c", script.replace("$", "$$")], "expose": ["8080"], **settings}
    deploy_compose(cluster.operator, name, {"name": name, "services": {"app": service}})
    return f"{name}/app"


def set_aside(cluster):
    return [path for host in cluster.hosts for path in (host.data / "set-aside-files").glob("*")]


def test_files_of_a_project_that_fails_over_outlast_a_restart_a_switchover_and_a_reboot(cluster):
    project = SmallProject(cluster, "gallery", FIRST_START + SERVE, is_routed=True)
    project.submit()
    service = "gallery/app"
    wait_for(lambda: "outside its volumes, in /app" in cluster.orca("status").out, "the key of a first start counts")
    assert "/bin" not in cluster.orca("status").out, "a file of the image counts because of its new owner"

    files = upload(cluster, service, "before-restart")
    cluster.orca("restart", service)
    assert run_in(cluster, service, DESCRIBE) == files

    for host in cluster.others(wait_for_protection(project)):
        files = upload(cluster, service, f"before-{host.name}")
        project.move_to(host)
        assert run_in(cluster, service, DESCRIBE) == files

    owner = wait_for_protection(project)
    files = upload(cluster, service, "before-reboot")
    owner.shut_down()
    assert run_in(cluster, service, DESCRIBE) == files
    cluster.power_on(owner)
    assert set_aside(cluster) == []


def test_deleted_file_is_copied_from_a_snapshot_through_a_node_that_is_not_the_owner(cluster):
    owner = wait_for_protection(SmallProject(cluster, "gallery", ""))
    other = cluster.others(owner)[0]
    run_in(cluster, "gallery/app", "mkdir /data/album; head -c 3000000 /dev/urandom >/data/album/photo")
    digest = run_in(cluster, "gallery/app", "sha256sum </data/album/photo")
    wait_for(lambda: other.orca("restore", "--list", "gallery/app:/data/album/photo").code == 0, "a snapshot has it")
    pause(10)  # the history keeps one snapshot of each such period
    run_in(cluster, "gallery/app", "rm -r /data/album")

    wait_for(
        lambda: "it last existed at" in other.orca("restore", "--list", "gallery/data:/album/photo").out,
        "a snapshot lacks it",
    )
    other.orca("cp", "--last", "gallery/app:/data/album", "/srv").good()
    assert other.run("sh", "-c", "sha256sum </srv/album/photo").good().out == digest

    nodes = {node["name"]: node["usage"] for node in other.orca("disk", "--json").good().json()["nodes"]}
    sizes = {(one["kind"], one["name"]): one["size_bytes"] for one in nodes[owner.name]}
    assert None not in sizes.values()
    assert sizes["history", "gallery"] > 3_000_000 > sizes["volume", "gallery/data"]
    assert min(sizes["pool reserve", ""], sizes["images", ""]) > 2**20
    assert "standby copy" in {one["kind"] for one in nodes[other.name]}


def test_takeover_does_not_wait_for_the_files_and_the_former_owner_sets_them_aside(cluster):
    project = SmallProject(cluster, "gallery", "")
    owner = wait_for_protection(project)
    upload(cluster, "gallery/app", "before-power-cut")
    owner.run("sync").good()
    owner.cut_power()
    wait_for(lambda: cluster.replicas("gallery/app"), "a standby runs the app")
    cluster.power_on(owner)

    (directory,) = wait_for(lambda: set_aside(cluster), "the files are set aside")
    assert (directory / "app/uploads/before-power-cut").read_text() == "photo\n"
    wait_for(lambda: directory.name in cluster.orca("events").out, "an event names the directory")
    assert f"rm -r {directory}" in cluster.orca("disk", owner.name).out
    project.remove()


def test_stateless_replica_hands_over_every_write_in_a_restart_a_drain_and_a_stop(cluster):
    counter = "(while :; do n=$(wc -l </app/count); echo $n >>/app/count; echo counted $n; sleep 0.05; done) &"
    service = deploy_stateless(cluster, "plain", f"{FIRST_START} touch /app/count; {counter} {SERVE}")
    files = upload(cluster, service, "first")

    cluster.orca("restart", service)
    assert run_in(cluster, service, DESCRIBE) == files

    host = host_of(cluster, service)
    cluster.orca("drain", host.name)
    assert host_of(cluster, service) is not host
    assert run_in(cluster, service, DESCRIBE) == files

    cluster.orca("stop", service)
    cluster.orca("undrain", host.name)
    with cluster.placing_on(host):
        cluster.orca("start", service)
        assert host_of(cluster, service) is host
    assert run_in(cluster, service, DESCRIBE) == files

    lines = cluster.orca("logs", service, "--since", "1h").out.splitlines()
    counted = [line.split()[-1] for line in lines if "counted" in line]
    assert len(counted) == len(set(counted)) > 0, "no successor has begun from an earlier state"


def test_fresh_restart_and_a_changed_service_start_from_the_image(cluster):
    cluster.orca("restart", "--fresh", "plain/app")
    assert "first" not in upload(cluster, "plain/app", "second")
    deploy_stateless(cluster, "plain", FIRST_START + SERVE)
    assert "second" not in upload(cluster, "plain/app", "third")


def test_replica_with_only_the_files_of_its_start_serves_until_its_successor_does(cluster):
    service = deploy_stateless(
        cluster, "keyed", f"{FIRST_START} [ ! -e /app/app.pid ] || exit 1; : >/app/app.pid; {SERVE}"
    )
    wait_for(lambda: "app.pid" in run_in(cluster, service, "ls /app; true"), "the first start has ended")
    pause(START_MARGIN_MS / 1000)
    (before,) = cluster.ready_replicas(service)
    files = run_in(cluster, service, DESCRIBE)

    cluster.orca("drain", before.host.name)
    cluster.orca("undrain", before.host.name)

    assert run_in(cluster, service, DESCRIBE) == files
    events = cluster.orca("events", "--json", service).json()["events"]
    times = {
        kind: max(one["at_ms"] for one in events if one["kind"] == kind)
        for kind in ("allocation.ready", "allocation.stopped")
    }
    assert times["allocation.ready"] < times["allocation.stopped"]


def test_stateless_replica_has_its_files_on_another_host_while_its_own_is_shut_down(cluster):
    cluster.orca("rm", "--yes", "keyed/app")
    files = upload(cluster, "plain/app", "before-shutdown")
    host = host_of(cluster, "plain/app")
    host.shut_down()
    wait_for(lambda: cluster.replicas("plain/app"), "another host runs the app")
    assert run_in(cluster, "plain/app", DESCRIBE) == files
    cluster.power_on(host)


def test_files_over_the_limit_stay_in_a_restart_and_a_drain_says_first_that_it_leaves_them(cluster):
    service = "plain/app"
    host = host_of(cluster, service)
    run_in(cluster, service, "truncate -s 2G /app/uploads/video")
    wait_for(
        lambda: any(one["has_immovable_files"] for one in cluster.service(service)["allocations"]), "it is noticed"
    )

    cluster.orca("restart", service)
    assert host_of(cluster, service) is host
    assert "video" in run_in(cluster, service, DESCRIBE)

    wait_for(
        lambda: any(one["has_immovable_files"] for one in cluster.service(service)["allocations"]), "it is noticed"
    )
    assert "cannot move to another node" in cluster.orca("drain", host.name).err
    wait_for(lambda: list(host.data.glob("set-aside-files/plain-app-*/app/uploads/video")), "the files are set aside")
