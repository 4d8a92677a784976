"""Moves and standbys of a volume with unusual files, while daemons are killed and disks fill up."""

import hashlib
import json
import os
import random
import re
import signal
import stat
import subprocess
import time

import pytest
import yaml

from orca.model.units import parse_duration_s
from tests.support.hosts.cluster import member_state, running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.volumes import disk_path, docker_volumes, owners, view, wait_for_cleanup, wait_for_phase
from tests.support.images import WEB_IMAGE
from tests.support.waiting import pause

pytestmark = pytest.mark.steps
KILLS = int(os.environ.get("ORCA_MOVE_KILLS", "1"))
SERVICE, VOLUME, DISK = "files/ledger", "files/data", "/srv/disk"
LEDGER = """
trap 'while [ -e /gate/stopping ]; do sleep 0.1; done; exit' TERM
while :; do echo "$$(($$(wc -l < /data/ledger) + 1))" >> /data/ledger; sleep 0.1; done
"""
"""Numbers the lines of a file. The files in /gate, which each host has its own of, hold a move at a step."""
FILL = r"""
mkdir -p private/empty; echo secret > private/key; chown -R 999:998 private; chmod 700 private; chmod 400 private/key
echo linked > first; ln first private/second; ln -s /etc/passwd absolute; ln -s ../nowhere private/dangling
echo tool > tool; chown 1000 tool; chmod 4755 tool; mkfifo pipe
truncate -s 30M sparse; echo middle | dd of=sparse bs=1M seek=10 conv=notrunc status=none
head -c 3M /dev/urandom > "$(printf 'odd \377 *[name]\n%%H')"
chown 70:70 .; chmod 750 .
"""


def data_path(host):
    return host.directory / "docker/volumes/orca-files-data/_data"


def snapshot(root):
    """Describe everything about the files that a copy must keep, except for those that the service writes to."""
    found, names = {}, {}
    for path in sorted((root, *root.rglob("*"))):
        info, name = path.lstat(), str(path.relative_to(root))
        if name == "ledger" or name.startswith(".orca-copies"):
            continue
        content = None
        if stat.S_ISREG(info.st_mode):
            with path.open("rb") as file:
                content = (
                    hashlib.file_digest(file, "sha1").hexdigest(),
                    info.st_mtime_ns,
                    info.st_blocks * 512 < info.st_size,
                )
        attributes = {
            key: os.getxattr(path, key, follow_symlinks=False) for key in os.listxattr(path, follow_symlinks=False)
        }
        link = path.readlink() if path.is_symlink() else names.setdefault(info.st_ino, name)
        found[name] = (info.st_mode, info.st_uid, info.st_gid, link, attributes, content)
    return found


class Files:
    """The service and what its volumes must contain, wherever they are."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.lines = 0
        self.expected = {}

    def deploy(self, host):
        gate = {"type": "bind", "source": "/srv/gate", "target": "/gate", "x-orca-data": False}
        common = {"image": WEB_IMAGE, "volumes": ["data:/data", f"{DISK}:/disk", "/srv/one file.db:/file.db", gate]}
        services = {
            "setup": {
                **common,
                "restart": "no",
                "command": ["sh", "-c", "touch /data/ledger; echo ran >> /disk/setup"],
            },
            "ledger": {
                **common,
                "restart": "always",
                "command": ["sh", "-c", LEDGER],
                "stop_grace_period": "10m",
                "depends_on": {"setup": {"condition": "service_completed_successfully"}},
                "healthcheck": {
                    "test": "test ! -e /gate/starting",
                    "interval": "1s",
                    "start_period": "10m",
                    "start_interval": "1s",
                },
            },
        }
        host.terminal.path("compose.yaml").write_text(
            yaml.safe_dump({"name": "files", "services": services, "volumes": {"data": {}}})
        )
        host.terminal.orca("deploy", "compose.yaml").good()

    @property
    def owner(self):
        (name,) = owners(self.cluster, VOLUME)
        return next(host for host in self.cluster.hosts if host.name == name)

    def note_progress(self):
        self.lines = len(data_path(self.owner).joinpath("ledger").read_text().split())

    def check(self, owner):
        """Assert that `owner` runs the service on complete data, and that no other host has any in use."""
        (replica,) = self.cluster.ready_replicas(SERVICE)
        assert (replica.host.name, self.owner.name) == (owner.name, owner.name)
        assert snapshot(data_path(owner)) == self.expected
        numbers = data_path(owner).joinpath("ledger").read_text().split()
        assert numbers == [str(number + 1) for number in range(len(numbers))]
        assert len(numbers) >= self.lines
        assert disk_path(owner, f"{DISK}/setup").read_text() == "ran\n"
        assert owner.path("/srv/one file.db").read_text() == "single"
        for volume in self.cluster.live[0].get("/v1/volumes")["volumes"]:
            if volume["locations"]:
                wait_for_cleanup(self.cluster, f"files/{volume['name']}")
        for other in self.cluster.others(owner):
            assert not list(data_path(other).glob("*"))
            assert {one.name for one in disk_path(other, DISK).iterdir()} <= {".orca-copies"}
            assert not other.path("/srv/one file.db").exists()
        self.note_progress()

    def move(self, target):
        self.note_progress()
        self.cluster.orca("volume", "move", VOLUME, "--to", target.name, "--detach")

    def restart(self, host):
        host.spawn("up")
        self.cluster.wait_for_members()


def gate(host, step):
    return host.path(f"/srv/gate/{step}")


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()] * 3) as running:
        yield running


@pytest.fixture(scope="module")
def files(cluster):
    for host in cluster.hosts:
        host.path("/srv/gate").mkdir()
        host.run("mount", "-t", "tmpfs", "-o", "size=100m,X-mount.mkdir", "disk", DISK).good()
    first, files = cluster.hosts[0], Files(cluster)
    first.path("/srv/one file.db").write_text("single")
    with cluster.placing_on(first):
        files.deploy(first)
    root = data_path(first)
    subprocess.run(["sh", "-ec", FILL], cwd=root, check=True)
    os.setxattr(root / "tool", "trusted.origin", b"\0binary")
    subprocess.run(["setfacl", "-m", "user:1234:rx,default:group:55:r", root / "private"], check=True)
    files.expected = snapshot(root)
    return files


def test_move_keeps_owners_modes_links_attributes_and_holes_and_does_not_rerun_a_job(cluster, files):
    source, target, _ = cluster.hosts
    listed = cluster.orca("volume", "inspect", "data").json()[0]
    assert 3 * 2**20 < listed["locations"][0]["size_bytes"] < 10 * 2**20
    files.note_progress()
    moved = cluster.orca("volume", "move", "data", "--to", target.name)
    assert f"from {source.name} to {target.name}" in moved.out
    files.check(target)
    assert "already on" in source.orca("volume", "move", "data", "--to", target.name).err
    assert "is in use by files/ledger, files/setup" in source.orca("volume", "rm", "data").err


def test_target_with_other_files_at_the_path_is_left_alone(cluster, files):
    owner, target = files.owner, cluster.hosts[2]
    foreign = disk_path(target, f"{DISK}/foreign")
    foreign.write_text("not ours")
    before = cluster.container_starts()
    failed = owner.orca("volume", "move", VOLUME, "--to", target.name)
    assert (failed.code, "already has files" in failed.err) == (1, True), failed
    assert foreign.read_text() == "not ours"
    foreign.unlink()
    files.check(owner)
    assert cluster.container_starts() == before


def test_disk_that_fills_up_during_a_drain_leaves_the_service_on_the_drained_host(cluster, files):
    owner = files.owner
    target, spare = cluster.others(owner)
    cluster.orca("cordon", spare.name)
    gate(owner, "stopping").touch()
    earlier_move = view(cluster, VOLUME)["move"]
    cluster.orca("drain", owner.name, "--with-volumes", "--detach")
    # The leader begins the drain's move a moment later. Until then, the volume shows the failed one of the last step.
    wait_for(lambda: view(cluster, VOLUME)["move"]["id"] != earlier_move["id"], "the drain has begun a move")
    wait_for_phase(cluster, VOLUME, "switching")
    disk_path(owner, f"{DISK}/late").write_bytes(os.urandom(2**20))
    assert target.run("cp", "/dev/zero", f"{DISK}/.orca-copies/filler").code
    gate(owner, "stopping").unlink()
    assert "No space left" in wait_for_phase(cluster, VOLUME, "failed")["message"]
    (left,) = owner.get(f"/v1/nodes/{owner.name}")["volumes_left"]
    assert left["is_stuck"]
    files.check(owner)
    cluster.orca("undrain", owner.name)
    assert "not enough space" in owner.orca("volume", "move", VOLUME, "--to", target.name).err
    disk_path(target, f"{DISK}/.orca-copies/filler").unlink()
    cluster.orca("uncordon", spare.name)


def test_move_that_is_cancelled_during_the_switch_restarts_the_service_on_the_source(cluster, files):
    owner = files.owner
    gate(owner, "stopping").touch()
    files.move(cluster.others(owner)[0])
    wait_for_phase(cluster, VOLUME, "switching")
    cluster.orca("volume", "move", VOLUME, "--cancel")
    gate(owner, "stopping").unlink()
    assert "cancelled by" in wait_for_phase(cluster, VOLUME, "failed")["message"]
    files.check(owner)


@pytest.mark.parametrize("side", ["source", "target"])
def test_daemon_that_is_killed_during_the_switch_leaves_the_source_as_the_owner(cluster, files, side):
    owner = files.owner
    target = cluster.others(owner)[0]
    killed = owner if side == "source" else target
    gate(owner, "stopping").touch()
    files.move(target)
    wait_for_phase(cluster, VOLUME, "switching")
    killed.kill()
    gate(owner, "stopping").unlink()
    assert f"lost contact with {killed.name}" in wait_for_phase(cluster, VOLUME, "failed")["message"]
    files.restart(killed)
    files.check(owner)


def test_source_keeps_its_data_until_the_target_is_healthy_even_if_both_are_killed(cluster, files):
    source = files.owner
    target = cluster.others(source)[0]
    gate(target, "starting").touch()
    files.move(target)
    wait_for_phase(cluster, VOLUME, "starting")
    for host in (source, target):
        host.kill()
    source.spawn("up")
    files.restart(target)
    wait_for(lambda: target.containers(SERVICE), "the replica runs on the target")
    assert "waiting for files/ledger.1" in view(cluster, VOLUME)["move"]["message"]
    assert snapshot(data_path(source)) == files.expected
    assert not source.containers(SERVICE)
    wait_for(
        lambda: all(host.get("/v1/services/files/setup")["service"]["ready"] for host in cluster.hosts),
        "every node knows that the job has completed",
    )
    gate(target, "starting").unlink()
    wait_for_phase(cluster, VOLUME, "done")
    files.check(target)


@pytest.mark.parametrize("seed", range(KILLS))
def test_kill_at_any_moment_leaves_one_complete_volume(cluster, files, seed):
    rng, source = random.Random(seed), files.owner
    target = rng.choice(cluster.others(source))
    killed = rng.choice((source, target))
    files.move(target)
    pause(rng.uniform(0, 3))
    killed.kill()
    pause(rng.choice((0, 8)))
    files.restart(killed)
    wait_for(lambda: view(cluster, VOLUME)["move"]["phase"] in {"done", "failed"}, "the move ends")
    move = view(cluster, VOLUME)["move"]
    print(f"killed {killed.name}: {move['phase']} {move['message']}")  # noqa: T201 - shown by `pytest -rP`
    files.check(target if move["phase"] == "done" else source)


def test_standby_that_cannot_be_refreshed_keeps_its_copy_and_can_replace_a_deleted_volume(cluster, files):
    owner = files.owner
    standby = cluster.others(owner)[0]
    files.note_progress()
    cluster.orca("volume", "standby", VOLUME, "--to", standby.name, "--every", "1h")
    stated_ms = view(cluster, VOLUME)["standby"]["data_at_ms"]
    assert "pause limit" in owner.orca("volume", "standby", VOLUME, "--max-pause", "1ms").err
    assert not owner.containers(SERVICE)[0]["State"]["Paused"]

    cluster.orca("stop", SERVICE)
    owner.docker("container", "prune", "--force")
    owner.docker("volume", "rm", "orca-files-data")
    assert "is missing" in owner.orca("volume", "standby", VOLUME, "--max-pause", "30s").err
    owner.docker("run", "--rm", "-v", "orca-files-data:/data", WEB_IMAGE, "true")
    assert "taken its place" in owner.orca("volume", "standby", VOLUME).err
    assert view(cluster, VOLUME)["standby"]["data_at_ms"] == stated_ms
    cluster.orca("start", SERVICE, "--detach")
    cluster.assert_blocked(SERVICE)
    assert f"orca volume promote {VOLUME}" in cluster.orca("why", SERVICE).out
    cluster.orca("volume", "promote", VOLUME)
    cluster.orca("volume", "standby", VOLUME, "--off")
    files.check(standby)


def test_emptied_or_recreated_volume_is_not_copied_and_its_live_owner_does_not_prevent_a_promotion(cluster, files):
    owner = files.owner
    standby = cluster.others(owner)[0]
    cluster.orca("backup", "key", "--new")
    cluster.orca("stop", SERVICE)
    files.note_progress()
    cluster.orca("volume", "standby", VOLUME, "--to", standby.name, "--every", "1h")
    assert "is alive and owns" in owner.orca("volume", "promote", VOLUME).err

    kept = data_path(owner).with_name("kept")
    kept.mkdir()
    for one in data_path(owner).iterdir():
        one.rename(kept / one.name)
    assert "emptied" in owner.orca("volume", "standby", VOLUME).err
    cluster.orca("start", SERVICE, "--detach")
    cluster.assert_blocked(SERVICE)
    assert not list(data_path(owner).iterdir())
    cluster.orca("stop", SERVICE)
    for one in kept.iterdir():
        one.rename(data_path(owner) / one.name)
    wait_for(lambda: not owner.orca("volume", "standby", VOLUME).code, "the files are recognized")

    labels = json.loads(owner.docker("volume", "inspect", "orca-files-data"))[0]["Labels"]
    owner.docker("container", "prune", "--force")
    owner.docker("volume", "rm", "orca-files-data")
    owner.docker("volume", "create", *(f"--label={name}={value}" for name, value in labels.items()), "orca-files-data")
    assert "taken its place" in owner.orca("volume", "move", VOLUME, "--to", cluster.others(owner)[1].name).err
    assert "taken its place" in standby.orca("backup", "volume", VOLUME, "empty.age").err
    assert not standby.path("empty.age").exists()
    cluster.orca("volume", "promote", VOLUME)
    cluster.orca("volume", "standby", VOLUME, "--off")
    cluster.orca("start", SERVICE)
    files.check(standby)


def test_promotion_during_a_partition_states_the_loss_only_once_the_owner_has_stopped(cluster, files):
    owner = files.owner
    standby, other = cluster.others(owner)
    files.note_progress()
    cluster.orca("volume", "standby", VOLUME, "--to", standby.name, "--every", "1h")
    owner.network.unplug()

    def has_new_leader(host):
        leaders = [one["name"] for one in host.get("/v1/quorum").get("members", ()) if one["role"] == "leader"]
        return member_state(host, owner) == "failed" and leaders and leaders != [owner.name]

    wait_for(lambda: has_new_leader(standby) and has_new_leader(other), "the others go on without the owner")
    promoted = standby.orca("volume", "promote", VOLUME).good().out
    assert f"every later write on {owner.name} is lost, including any that it accepts until" in promoted
    began = standby.ask(f"/v1/volumes?volume={VOLUME}")["volumes"][0]["move"]
    assert began["lost_until_ms"] is None
    promoted_at, ledger = time.time(), data_path(owner) / "ledger"
    wait_for(lambda: ledger.stat().st_mtime > promoted_at + 1, "the cut-off owner goes on writing")
    with ledger.open() as kept_open:
        cluster.heal()
        wait_for(lambda: view(cluster, VOLUME)["move"]["id"] == began["id"], "the promotion is known")
        wait_for(lambda: view(cluster, VOLUME)["move"]["lost_until_ms"], "the former owner reports")
        written_ms = os.fstat(kept_open.fileno()).st_mtime_ns // 1_000_000
    move = view(cluster, VOLUME)["move"]
    assert written_ms <= move["last_write_at_ms"] <= move["lost_until_ms"]
    stated = re.search(r"at most (\S+) of writes, and its files last changed (\S+)", cluster.orca("volume", "ls").out)
    assert min(map(parse_duration_s, stated.groups())) * 1000 >= written_ms - move["data_at_ms"]
    cluster.orca("volume", "standby", VOLUME, "--off")
    files.check(standby)


def test_daemon_that_is_killed_during_a_refresh_leaves_nothing_paused(cluster, files):
    owner = files.owner
    standby = cluster.others(owner)[0]
    command = ("volume", "standby", VOLUME, "--to", standby.name, "--every", "1s", "--max-pause", "10m", "--detach")

    def is_accepted():
        """The host that the last step cut off is refused until its links have passed a check."""
        finished = owner.orca(*command)
        if "connections to other nodes fail" in finished.err:
            return False
        finished.good()
        return True

    wait_for(is_accepted, "the standby's links work again")

    def is_paused():
        return owner.containers(SERVICE)[0]["State"]["Paused"]

    def stall_during_a_pause():
        """Freeze the standby's daemon, so that it cannot end the pause."""
        standby.send(signal.SIGSTOP)
        if not is_paused():
            standby.send(signal.SIGCONT)
            return False
        return True

    wait_for(stall_during_a_pause, "the replica is paused")
    owner.kill()
    wait_for(lambda: not is_paused(), "the replica resumes")
    standby.send(signal.SIGCONT)
    files.restart(owner)
    cluster.orca("volume", "standby", VOLUME, "--off")
    files.check(owner)


def test_rm_deletes_an_orphan_and_leaves_bind_paths(cluster, files):
    owner = files.owner
    cluster.orca("rm", SERVICE, "files/setup", "--yes")
    wait_for(lambda: not cluster.live[0].get("/v1/allocations")["allocations"], "the replicas are gone")
    assert cluster.orca("volume", "ls", "--orphans").out.count(" orphan ") == 3
    container = owner.docker("run", "-d", "--name", "visitor", "-v", "orca-files-data:/data", WEB_IMAGE).strip()
    assert "in use by container visitor" in owner.orca("volume", "rm", VOLUME).err
    owner.docker("rm", "-f", container)
    removed = cluster.orca("volume", "rm", VOLUME, DISK)
    assert "was not created by Orca and stays" in removed.err
    assert not docker_volumes(owner)
    assert disk_path(owner, f"{DISK}/setup").exists()

    aside = cluster.orca("volume", "inspect", "/srv/one file.db").json()[0]
    paths = [
        disk_path(next(h for h in cluster.hosts if h.name == one["node_name"]), one["path"])
        for one in aside["leftovers"]
    ]
    assert {path.read_text() for path in paths} == {"single"}
    cluster.orca("volume", "rm", "/srv/one file.db", "--set-aside")
    assert not any(path.exists() for path in paths)
    assert owner.path("/srv/one file.db").exists()
