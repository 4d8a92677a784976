"""Volumes that exist before Orca: exact names, external volumes, drivers, and projects of the real Docker Compose."""

import json
import secrets
import signal
import subprocess
import sys

import pytest

from tests.process.daemon.terminal import terminal
from tests.support.docker_compose import compose, write_files
from tests.support.images import WEB_IMAGE, docker, ensure_image, remove_by_label
from tests.support.service_files import HELLO_WAT
from tests.support.waiting import until

pytestmark = [pytest.mark.docker, pytest.mark.compose, pytest.mark.long]
COUNT_STARTS = "for d in /plain /named /anonymous /data; do [ ! -d $$d ] || echo x >> $$d/starts; done; exec sleep 999"


class Project:
    """A directory with one service `a`, for both Compose and Orca."""

    def __init__(self, node):
        self.node = node
        self.name = f"p{secrets.token_hex(4)}"
        self.directory = node.directory / self.name

    def write(self, volumes=None, others=None, **settings):
        service = {"image": WEB_IMAGE, "command": ["sh", "-c", COUNT_STARTS], "init": True, "restart": "always"}
        document = {"services": {"a": service | settings} | (others or {}), "volumes": volumes or {}}
        if "mounts" in settings:
            document["services"]["a"]["volumes"] = document["services"]["a"].pop("mounts")
        write_files(self.directory, {"compose.yaml": json.dumps(document)})

    def compose(self, *args):
        done = compose(self.directory, *args)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def orca(self, *args):
        return self.node.cli(*args, cwd=self.directory)

    def run(self, script, project=None):
        return self.orca("exec", f"{project or self.name}/a", "--", "sh", "-c", script).good().out.strip()

    def starts(self, *directories, project=None):
        script = "; ".join(f"grep -c x {one}/starts" for one in directories)
        return list(map(int, self.run(script, project).split()))

    def original(self):
        """The state and restart policy of Compose's container."""
        template = "{{.State.Status}} {{.HostConfig.RestartPolicy.Name}}"
        return docker("inspect", "-f", template, f"{self.name}-a-1").strip()


@pytest.fixture
def project(node):
    made = Project(node)
    yield made
    remove_by_label(f"com.docker.compose.project={made.name}")
    subprocess.run(["docker", "volume", "rm", f"{made.name}-exact"], capture_output=True, check=False)


def with_every_kind_of_volume(project, **settings):
    project.write(
        {"plain": None, "named": {"name": f"{project.name}-exact"}},
        image=ensure_image("orca-test-volume:1", changes=["VOLUME /data"]),
        mounts=["plain:/plain", "named:/named", "/anonymous"],
        **settings,
    )
    return "/plain", "/named", "/anonymous", "/data"


def test_project_is_listed_logged_and_removed_as_a_whole_and_keeps_its_data(project):
    name = project.name
    others = {
        "wasm": {"image": "scratch", "x-orca": {"module": "hello.wat", "domain": f"{name}.localhost"}},
        "nightly": {"image": WEB_IMAGE, "x-orca": {"schedule": "0 0 29 2 *"}},
    }
    everything = with_every_kind_of_volume(
        project,
        others=others,
        command=["sh", "-c", COUNT_STARTS.replace("exec", "echo started; exec")],
        environment={"KEY": "$${secrets.key}"},
        **{"x-orca": {"deploy": {"before": "echo migrated"}}},
    )
    write_files(project.directory, {"hello.wat": HELLO_WAT})
    project.compose("config")
    project.node.cli("secrets", "set", "key", "--project", name, stdin=b"hunter2").good()
    project.orca("deploy").good()
    running = {one["service"] for one in project.orca("ps", name, "--json").good().json()["allocations"]}
    assert running >= {f"{name}/a", f"{name}/wasm"}

    def log_since_start():
        return "started" in (text := project.orca("logs", name).good().out) and text

    assert "migrated" in until(log_since_start, what="it has started").partition("started")[0]

    (lock,) = project.orca("lock", "acquire", name, "--json").good().json()["locks"]
    assert (project.orca("down", name, "--yes").code, project.orca("down", f"{name}x", "--yes").code) == (4, 3)
    down = project.orca("down", name, "--yes", "--lock-id", lock["id"], "--json").good().json()
    assert (len(down["changes"]), len(down["kept"]["volumes"]), down["kept"]["secrets"]) == (4, 4, [f"{name}/key"])
    assert not project.node.containers(service=f"{name}/a")
    project.orca("lock", "release", name).good()
    assert f"kept volume {name}/plain on" in project.orca("down", name).good().out

    project.orca("deploy").good()
    until(log_since_start, what="it has started again")
    assert (project.starts(*everything), project.run("echo $KEY")) == ([2, 2, 2, 2], "hunter2")
    project.orca("rm", "--yes", *(f"{name}/{one}" for one in ("a", "a-before", *others))).good()
    assert project.orca("ps", name).code == 3


@pytest.mark.medium
def test_down_with_volumes_deletes_only_what_orca_created_for_the_project(project):
    name, other = project.name, Project(project.node)
    bind, device = project.node.directory / f"{name}-bind", project.node.directory / f"{name}-device"
    for directory in (bind, device):
        directory.mkdir()
        (directory / "file").write_text("kept")
    docker("volume", "create", f"{name}-exact")
    driver = {"driver_opts": {"type": "none", "o": "bind", "device": str(device)}}
    project.write(
        {"plain": None, "outside": {"name": f"{name}-exact", "external": True}, "device": driver},
        mounts=["plain:/plain", "outside:/named", "/anonymous", f"{bind}:/data", "device:/device"],
    )
    other.write({"plain": None}, mounts=["plain:/plain"])
    for each in (project, other):
        each.orca("deploy").good()
    assert f"using {name}/a," in project.orca("status", "a").good().err
    assert project.orca("volume", "inspect", "plain").good().json()[0]["project"] == name
    assert project.node.cli("status", "a").code == 2

    assert [project.orca("down", name, "-v", *flags).code for flags in ((), ("-y", "-d"))] == [2, 2]
    with terminal("down", name, "--volumes", environ=project.node.environ(), columns=400) as user:
        user.wait_for(f"This deletes volume {name}/plain")
        user.wait_for("[y/N]")
        user.type("\n")
        assert user.ended() == 2
    assert project.starts("/plain") == [1]

    down = project.orca("down", name, "--volumes", "--yes", "--json").good().json()
    assert (len(down["deleted"]), down["not_deleted"]) == (3, [])
    assert {volume["path"] or volume["docker_name"] for volume in down["kept"]["volumes"]} == {
        str(bind),
        f"{name}-exact",
    }
    assert [volume for volume in docker("volume", "ls", "-q").split() if name in volume] == [f"{name}-exact"]
    assert [(directory / "file").read_text() for directory in (bind, device)] == ["kept", "kept"]
    again = project.orca("down", name, "--volumes").good().out
    assert ("deleted" in again, f"kept host path {bind}" in again) == (False, True)

    project.orca("deploy").good()
    assert (project.starts("/plain", "/anonymous", "/named", "/data"), other.starts("/plain")) == ([1, 1, 2, 2], [1])
    for each in (project, other):
        assert f"deleted volume {each.name}/plain" in each.orca("down", each.name, "-vy").good().out


def test_down_with_volumes_fails_for_a_volume_that_a_container_still_refers_to(project):
    name = project.name
    project.write({"plain": None}, mounts=["plain:/plain"])
    project.orca("deploy").good()
    (volume,) = (volume for volume in docker("volume", "ls", "-q").split() if name in volume)
    label = f"com.docker.compose.project={name}"
    docker("run", "-d", "--label", label, "-v", f"{volume}:/plain", "--entrypoint", "sleep", WEB_IMAGE, "999")
    down = project.orca("down", name, "--volumes", "--yes")
    assert (down.code, "deleted volume" in down.out) == (1, False)
    assert f"volume {name}/plain is not deleted" in down.err
    remove_by_label(label)
    assert f"deleted volume {name}/plain" in project.orca("down", name, "--volumes", "--yes").good().out


@pytest.mark.long
def test_adoption_keeps_every_kind_of_volume_through_updates_and_removal(project):
    everything = with_every_kind_of_volume(project)
    project.compose("up", "-d")
    rejected = project.orca("deploy")
    assert (rejected.code != 0, "--adopt" in rejected.err, project.original()) == (True, True, "running always")
    assert "--adopt" in project.orca("plan").good().err
    project.orca("deploy", "--adopt").good()
    assert (project.starts(*everything), project.original()) == ([2, 2, 2, 2], "exited no")
    assert "Compose" not in project.orca("deploy").good().err
    project.orca("deploy", "--adopt").good()
    assert project.starts(*everything) == [2, 2, 2, 2]
    project.orca("rm", "--yes", f"{project.name}/a").good()
    docker("rm", f"{project.name}-a-1")
    with_every_kind_of_volume(project, environment={"V": "2"})
    project.orca("deploy").good()
    assert project.starts(*everything) == [3, 3, 3, 3]
    project.orca("rm", "--yes", f"{project.name}/a").good()


def test_deploy_warns_of_an_empty_volume_and_adoption_still_brings_the_data(project):
    with_every_kind_of_volume(project)
    project.compose("up", "-d")
    project.compose("down")
    output = project.orca("deploy").good().err
    assert f"{project.name}_plain, but Orca starts with empty volumes; `orca deploy --adopt`" in output
    assert project.starts("/plain", "/named") == [1, 2]
    project.run("echo own > /plain/mark")
    project.orca("deploy", "--adopt").good()
    assert (project.starts("/plain", "/named"), project.run("ls /plain")) == ([2, 3], "starts")
    assert docker("run", "--rm", "-v", f"orca-{project.name}-plain:/v", WEB_IMAGE, "cat", "/v/mark") == "own\n"
    project.orca("rm", "--yes", f"{project.name}/a").good()


@pytest.mark.parametrize("ending", ["failure", "interrupt"])
def test_originals_run_again_if_the_deploy_does_not_succeed(project, ending):
    project.write({"plain": None}, mounts=["plain:/plain"])
    project.compose("up", "-d")
    project.write({"plain": None}, mounts=["plain:/plain"], healthcheck={"test": "false", "interval": "1s"})
    if ending == "failure":
        failed = project.orca("deploy", "--adopt", "--timeout", "5s")
        assert (failed.code != 0, f"restarted {project.name}-a-1" in failed.err) == (True, True)
    else:
        command = [sys.executable, "-m", "orca", "deploy", "--adopt"]
        with subprocess.Popen(command, cwd=project.directory, env=project.node.environ()) as deploy:
            until(lambda: docker("ps", "-q", "--filter", f"label=orca.project={project.name}"), "a replica runs")
            deploy.send_signal(signal.SIGINT)
            assert deploy.wait(60) == 130
    assert project.original() == "running always"
    assert not docker("ps", "-q", "--filter", f"label=orca.project={project.name}")
    until(lambda: project.compose("exec", "a", "grep", "-c", "x", "/plain/starts") in {"2\n", "3\n"}, "it has its data")
    assert project.node.get(f"/v1/compose-projects/{project.name}").json()["known"].get("plain", "") == ""


def test_nothing_is_stopped_for_a_deploy_that_cannot_start(project):
    project.write()
    project.compose("up", "-d")
    started = docker("inspect", "-f", "{{.State.StartedAt}}", f"{project.name}-a-1")
    assert project.name in project.orca("deploy", "--adopt", "-p", "mistyped").err
    for settings in ({"build": "./missing"}, {"environment": {"A": "${secrets.MISSING}"}}):
        project.write(**settings)
        assert project.orca("deploy", "--adopt").code != 0
    assert docker("inspect", "-f", "{{.State.StartedAt}}", f"{project.name}-a-1") == started


@pytest.mark.medium
def test_bind_mount_is_adopted_only_where_it_is_and_never_has_two_writers(project):
    project.write(mounts=["./elsewhere:/plain"])
    project.compose("up", "-d")
    assert "still writes to" in project.orca("deploy").err
    project.write(mounts=["./elsewhere:/plain"], healthcheck={"test": "false"})
    assert "restarted" in project.orca("deploy", "--adopt", "--timeout", "2s").err
    assert "still writes to" in project.orca("deploy", "--detach").err, "also now that Orca knows the directory"
    before = (project.directory / "elsewhere/starts").read_text().count("x")
    project.write(mounts=["./link:/plain"])
    assert "but the file mounts" in project.orca("deploy", "--adopt").err
    (project.directory / "link").symlink_to("elsewhere")
    project.orca("deploy", "--adopt").good()
    assert project.starts("/plain") == [before + 1]
    project.orca("rm", "--yes", f"{project.name}/a").good()


@pytest.mark.medium
def test_external_volume_must_exist_and_a_limited_token_cannot_link_it(project):
    exact = f"{project.name}-exact"
    project.write({"v": {"external": True, "name": exact}}, mounts=["v:/named"])
    assert "does not exist" in project.orca("plan").good().err
    assert "docker volume create" in project.orca("deploy").err
    assert exact not in docker("volume", "ls", "-q")
    docker("run", "--rm", "-v", f"{exact}:/v", WEB_IMAGE, "sh", "-c", "echo x > /v/starts")
    created = project.orca(
        "token", "create", "--api", project.name, "--role", "deployer", "--project", project.name, "--json"
    )
    limited = ("deploy", "--token", created.good().json()["token"])
    assert "permission denied" in project.orca(*limited).err
    project.write({"v": {"name": exact}}, mounts=["v:/named"])
    assert "limited to projects" in project.orca("plan", *limited[1:]).good().err
    project.write({"v": {"external": True, "name": exact}}, mounts=["v:/named"])
    project.orca("deploy").good()
    project.write({"v": {"external": True, "name": exact}}, mounts=["v:/named"], environment={"V": "2"})
    project.orca(*limited).good()
    assert project.starts("/named") == [3]
    project.orca("rm", "--yes", f"{project.name}/a").good()


def test_volume_that_orca_filled_is_not_replaced_by_one_with_the_exact_name(project):
    exact = f"{project.name}-exact"
    project.write({exact: None}, mounts=[f"{exact}:/named"])  # the volume that release 0.1.0 made for `name:`
    project.orca("deploy").good()
    docker("volume", "create", exact)
    project.write({"v": {"name": exact}}, mounts=["v:/named"], environment={"V": "2"})
    assert "keeps the data that it already has" in project.orca("deploy").good().err
    assert project.starts("/named") == [2]
    project.orca("rm", "--yes", f"{project.name}/a").good()


@pytest.mark.medium
def test_deployed_project_is_not_renamed_onto_empty_volumes(project):
    project.write({"plain": None}, mounts=["plain:/plain"])
    project.orca("deploy").good()
    write_files(project.directory, {".env": f"COMPOSE_PROJECT_NAME={project.name}-new\n"})
    assert f"stays {project.name}" in project.orca("deploy").good().err
    assert f"-p {project.name}" in project.orca("deploy", "-f", "compose.yaml").err
    project.orca("rm", "--yes", f"{project.name}/a").good()
    project.orca("deploy").good()
    assert project.starts("/plain") == [2]
    project.orca("deploy", "-p", f"{project.name}-new").good()
    assert project.starts("/plain", project=f"{project.name}-new") == [1]
    project.orca("rm", "--yes", f"{project.name}/a", f"{project.name}-new/a").good()


def test_mount_options_reach_the_container(project):
    write_files(project.directory, {"host/file": "bound\n", "relabeled/file": "labeled\n"})
    bound = {"driver_opts": {"type": "none", "o": "bind", "device": str(project.directory / "host")}}
    project.write(
        {"bound": bound, "empty": None, "plain": None},
        {"store": {"image": WEB_IMAGE, "volumes": ["plain:/plain"], "command": "sleep 999", "restart": "always"}},
        mounts=["bound:/bound", "./relabeled:/relabeled:rw,z", "empty:/etc:nocopy"],
        tmpfs=["/scratch:exec,mode=1750,size=1m"],
        volumes_from=["store"],
    )
    project.orca("deploy").good()
    assert project.run("cat /bound/file /relabeled/file; test ! -e /etc/passwd") == "bound\nlabeled"
    assert project.run("busybox stat -c %a /scratch; grep /scratch /proc/mounts | grep -c noexec; true") == "1750\n0"
    assert project.orca("exec", f"{project.name}/store", "--", "cat", "/plain/starts").out == "x\n"
    (container,) = docker("ps", "-q", "--filter", f"label=orca.service={project.name}/a").split()
    assert "z" in docker("inspect", "-f", '{{range .Mounts}}{{if eq .Type "bind"}}{{.Mode}}{{end}}{{end}}', container)
    project.orca("rm", "--yes", f"{project.name}/a", f"{project.name}/store").good()


def test_accented_text_survives_an_ascii_locale(project):
    project.write(environment={"FILE": "é", "SHELL_": "${WORD}"})
    ascii_only = {"LC_ALL": "C", "PYTHONIOENCODING": "ascii", "WORD": "ñ"}
    for args in (("plan",), ("plan", "--json"), ("deploy", "--note", "für"), ("history", f"{project.name}/a")):
        command, env = [sys.executable, "-m", "orca", *args], project.node.environ() | ascii_only
        done = subprocess.run(command, cwd=project.directory, env=env, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr
    assert ("für" in done.stdout.decode(), project.run("echo $FILE $SHELL_")) == (True, "é ñ")
    project.orca("rm", "--yes", f"{project.name}/a").good()
