"""Run one project with the real Docker Compose and with Orca, and compare all that Docker shows of it."""

import json
import platform
import re
import secrets
import shutil
import subprocess
import time
from contextlib import contextmanager
from datetime import datetime
from functools import partial
from pathlib import Path

import pytest
import yaml

from orca.specs.compose.key_support import SERVICE_KEYS
from tests.process.daemon.like_compose.observation import containers_of, facts_of
from tests.support.docker_compose import compose, write_files
from tests.support.images import WEB_IMAGE, docker, remove_by_label
from tests.support.ports import free_port
from tests.support.waiting import PATIENCE_S, WaitTimeoutError, until
from tests.unit.docs.compose_differences import DIFFERENCES

pytestmark = [pytest.mark.docker, pytest.mark.compose]
HERE = Path(__file__).parent
NOT_COMPARED = {
    "x-orca",  # Compose ignores it
    "mac_address",  # Compose does not pass it to Docker 20.10
    "gpus",  # needs a GPU
    "storage_opt",  # needs XFS with quotas
    *("cpu_rt_period", "cpu_rt_runtime"),  # need a kernel with real-time groups
}
DEPENDENCIES = (("process_options-1", "plain-1"), ("connected-1", "plain-1"), ("borrower-1", "template-1"))
EVENT_FORMAT = "{{.Action}} {{.Actor.ID}}"
SETTLING_S = 3.0
"""Neither tool waits before its first restart of a container."""
RECIPE = f"""
FROM {WEB_IMAGE} AS base
ARG FLAVOUR
ENV FLAVOUR=$FLAVOUR
EXPOSE 9000
FROM base AS other
ENV FLAVOUR=wrong
"""


class Project:
    """The files of the project, which both tools run under one name, first Compose and then Orca."""

    def __init__(self, node):
        self.node = node
        self.name = f"like_{secrets.token_hex(4)}"
        self.orca_name = self.name.replace("_", "-")
        self.directory = node.directory / self.name
        self.host_directory = node.directory / "host"
        self.missing_paths = [
            self.host_directory / "missing",
            self.host_directory / "missing-too",
            Path(f"/run/{self.name}"),
            Path(f"/run/{self.name}.d"),
        ]

    def write(self):
        variables = {
            "NAME": self.name,
            "HOST_DIRECTORY": self.host_directory,
            "PORT": free_port(),
            "SUBNET": f"10.251.{secrets.randbelow(256)}",
            "ARCHITECTURE": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
            "INHERITED": "from the .env file",
            "COMPOSE_PROFILES": "chosen",
        }
        files = {
            ".env": "".join(f"{name}={value}\n" for name, value in variables.items()),
            "app.env": 'FROM_FILE="two words"\n',
            "app.labels": "from.file=yes\n",
            "config.yml": "theme: dark\n",
            "app.conf": "a=1\n",
            "password.txt": "correct horse\n",
            "site/Recipe": RECIPE,
        }
        write_files(self.directory, files | {path.name: path.read_text() for path in HERE.glob("*.yaml")})
        write_files(self.host_directory, {"present/file": "text\n"})
        docker("volume", "create", f"{self.name}-outside")

    def set_version(self, version):
        (self.directory / "version.env").write_text(f"VERSION={version}\n")

    def compose(self, *arguments):
        # Compose rejects a buildx that has no version, as conda-forge's.
        done = compose(self.directory, *arguments, environment={"DOCKER_BUILDKIT": "0"})
        assert done.returncode == 0, done.stderr
        return done.stdout

    def orca(self, *arguments):
        return self.node.cli(*arguments, cwd=self.directory, timeout_s=240).good()

    def remove_leftovers(self):
        for path in self.missing_paths:
            shutil.rmtree(path, ignore_errors=True)


@pytest.fixture(scope="module")
def project(node):
    project = Project(node)
    project.write()
    yield project
    remove_by_label(f"com.docker.compose.project={project.name}")
    project.remove_leftovers()
    volumes = (f"{project.name}-exact", f"{project.name}-outside")
    subprocess.run(["docker", "volume", "rm", *volumes], capture_output=True, check=False)
    subprocess.run(["docker", "image", "rm", f"{project.name}-built"], capture_output=True, check=False)


def states(project):
    return {name: container["State"] for name, container in containers_of(project.name).items()}


def ids(project):
    return {name: container["Id"] for name, container in containers_of(project.name).items()}


def runs_again(project, names, patience_s):
    """Return whether one of the stopped containers `names` starts within `patience_s`."""

    def is_running():
        found = states(project)
        return any(found[name]["Running"] for name in names)

    try:
        return until(is_running, "one runs again", patience_s)
    except WaitTimeoutError:
        return False


def moment(state, key):
    return datetime.fromisoformat(state[key])


@contextmanager
def following_events(project):
    """Yield a function that returns the project's events so far. The engine itself keeps only its last few."""
    path = project.node.directory / "events"
    label = f"label=com.docker.compose.project={project.name}"
    command = ["docker", "events", "--since", str(time.time()), "--filter", label, "--format", EVENT_FORMAT]
    with path.open("w") as output, subprocess.Popen(command, stdout=output) as process:
        try:
            yield lambda: path.read_text().splitlines()
        finally:
            process.terminate()


def play(project, *, up, restart, stop, start, down, restart_patience_s):
    """Take the project through its life with one tool's commands, and return the facts of each step."""
    project.set_version(1)
    up()
    facts = facts_of(project.name)
    facts |= {f"{path.name} is created": path.is_dir() for path in project.missing_paths}
    facts["socket path is created"] = (project.missing_paths[-1] / "app.sock").is_dir()
    facts["post_start has run"] = docker("exec", f"{project.name}-named", "ls", "/tmp/started")
    facts |= play_update(project, up)
    facts |= play_tools(project, up)

    first_ids, before = ids(project), states(project)
    restart("template")
    facts["restart keeps the containers"] = ids(project) == first_ids
    facts["restart starts again"] = states(project)["template-1"]["StartedAt"] != before["template-1"]["StartedAt"]

    stop()
    stopped = states(project)
    for name, container in ids(project).items():
        facts[f"{name} after stop"] = (container == first_ids[name], stopped[name]["Status"], stopped[name]["ExitCode"])
    for dependent, needed in DEPENDENCIES:
        # Each takes 0.3 s to exit, so a smaller gap means that both got their signal together.
        gap = moment(stopped[needed], "FinishedAt") - moment(stopped[dependent], "FinishedAt")
        facts[f"{dependent} stops before {needed}"] = gap.total_seconds() >= 0.3

    start()
    started = states(project)
    facts |= {f"{name} runs after start": state["Running"] for name, state in started.items() if name != "once-1"}
    for dependent, needed in DEPENDENCIES:
        is_later = moment(started[dependent], "StartedAt") > moment(started[needed], "StartedAt")
        facts[f"{dependent} starts after {needed}"] = is_later

    docker("kill", f"{project.name}-named")
    facts["process_options-1 runs after docker kill"] = runs_again(project, ["process_options-1"], restart_patience_s)

    volumes = [mount["Name"] for mount in containers_of(project.name)["storage-1"]["Mounts"] if "Name" in mount]
    down()
    facts["containers after down"] = sorted(containers_of(project.name))
    facts["volumes that down removes"] = set(volumes) - set(docker("volume", "ls", "--quiet").split())
    return facts


def play_update(project, up):
    """Change one service. Only that is replaced, and its successor gets its name."""
    first_ids, before = ids(project), states(project)
    project.set_version(2)

    with following_events(project) as events:
        up()
        name = f"{project.name}-web-1"
        until(lambda: f"destroy {first_ids['web-1']}" in events(), "the old container is gone")
        until(lambda: name in docker("ps", "--format", "{{.Names}}").split(), "the new container has its name")
        new_ids = ids(project)
        overlaps = events().index(f"start {new_ids['web-1']}") < events().index(f"die {first_ids['web-1']}")
    return {
        "replaced by an update": [name for name in sorted(first_ids) if new_ids[name] != first_ids[name]],
        "web-1 overlaps with its successor": overlaps,
        "once-1 runs again": states(project)["once-1"]["StartedAt"] != before["once-1"]["StartedAt"],
    }


def play_tools(project, up):
    """Do what tools with Docker's socket do, such as those that stop a database for its backup."""
    replicas = ("process_options-1", "web-1")
    docker("stop", f"{project.name}-named", f"{project.name}-web-1")
    facts = {"either runs after docker stop": runs_again(project, replicas, SETTLING_S)}

    docker("start", f"{project.name}-named")
    up()
    facts["run after docker start and up"] = [states(project)[name]["Running"] for name in replicas]
    return facts


@pytest.fixture(scope="module")
def facts(project):
    """What Compose does and what Orca does."""
    of_compose = play(
        project,
        up=partial(project.compose, "up", "--detach"),
        restart=partial(project.compose, "restart"),
        stop=partial(project.compose, "stop"),
        start=partial(project.compose, "start"),
        down=partial(project.compose, "down"),
        restart_patience_s=SETTLING_S,
    )
    project.compose("down", "--volumes")
    project.remove_leftovers()

    services = project.compose("config", "--services").replace("_", "-").split()
    of_orca = play(
        project,
        up=partial(project.orca, "deploy", "--yes"),
        restart=partial(project.orca, "restart"),
        stop=partial(project.orca, "stop", *services),
        start=partial(project.orca, "start", *services),
        down=partial(project.orca, "down", project.orca_name, "--yes"),
        restart_patience_s=PATIENCE_S,
    )
    return of_compose, of_orca


def differing(of_compose, of_orca):
    """Return both values of each fact that differs. Orca may give a container further aliases."""
    names = of_compose.keys() | {name for name in of_orca if ".Aliases." not in name}
    pairs = {name: (of_compose.get(name), of_orca.get(name)) for name in sorted(names)}
    return {name: values for name, values in pairs.items() if values[0] != values[1]}


def unexplained(differences):
    """Return a line for each difference that the list lacks."""
    patterns = [pattern for difference in DIFFERENCES for pattern in difference.facts]
    names = [name for name in differences if not re.fullmatch("|".join(patterns), name)]
    return "\n".join("{}: {!r} in Compose, {!r} in Orca".format(name, *differences[name]) for name in names)


def test_every_difference_is_listed(facts):
    assert len(facts[0]) > 600
    assert not (lines := unexplained(differing(*facts))), lines


def test_every_listed_difference_exists(facts):
    found = differing(*facts)
    patterns = [pattern for difference in DIFFERENCES for pattern in difference.facts]
    assert [pattern for pattern in patterns if not any(re.fullmatch(pattern, name) for name in found)] == []


def test_privileged_container_is_created_alike(project):
    name = f"{project.name}-mighty"
    arguments = ("-p", name, "-f", "unstartable.yaml")

    def settings():
        return {fact: value for fact, value in facts_of(name).items() if "Config." in fact}

    project.compose(*arguments, "create")
    of_compose = settings()
    project.compose(*arguments, "down")

    project.orca("deploy", *arguments, "--detach")
    of_orca = until(settings, "the container exists")
    project.orca("down", name.replace("_", "-"), "--yes")
    assert of_compose["mighty-1 HostConfig.Privileged"]
    assert not (lines := unexplained(differing(of_compose, of_orca))), lines


def test_compose_down_leaves_the_containers_of_orca_and_a_kill_names_init(project):
    name = f"{project.orca_name}-deaf"
    service = {"image": WEB_IMAGE, "command": "sleep 999", "stop_grace_period": "4s"}
    write_files(project.directory, {"deaf.yaml": json.dumps({"name": name, "services": {"app": service}})})
    project.orca("deploy", "-f", "deaf.yaml")

    project.compose("-f", "deaf.yaml", "down", "--remove-orphans", "--volumes")
    project.compose("-p", name, "down", "--remove-orphans")
    assert containers_of(name)["app-1"]["State"]["Running"]

    assert "add `init: true`" in project.orca("stop", f"{name}/app").err


def test_inputs_use_every_supported_key():
    documents = [yaml.safe_load(path.read_text()) for path in HERE.glob("*.yaml")]
    used = {key for document in documents for service in document["services"].values() for key in service}
    assert set(SERVICE_KEYS) - used == NOT_COMPARED
