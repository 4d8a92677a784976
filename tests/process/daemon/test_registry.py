"""Pulls from a real registry: progress, pull policies, credentials and missing images."""

import json
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from orca.errors import ImageNotFoundError
from tests.process.node.runtime.docker_subject import DockerSubject
from tests.support.contracts.runtime import ignore_progress, running
from tests.support.daemon import Node, running_node
from tests.support.image_app import list_images
from tests.support.images import docker
from tests.support.loopback_registry import (
    PASSWORD,
    USER,
    Registries,
    needs_registry,
    running_registries,
    unusable_registry,
)
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = [pytest.mark.docker, needs_registry, pytest.mark.long]

LARGE_BYTES = 48 * 2**20
DEADLINE = '[service.deploy]\ndeadline = "3s"\n'


@pytest.fixture(scope="module")
def registries() -> Iterator[Registries]:
    with running_registries() as made:
        try:
            made.push("large:1", "large", filler_bytes=LARGE_BYTES)
            made.push("moving:1", "one")
            made.push("secret:1", "secret")
            yield made
        finally:
            made.clean()


@pytest.fixture(scope="module")
def home() -> Iterator[Path]:
    """The home directory of the user that runs the node; `docker login` writes there."""
    with tempfile.TemporaryDirectory(prefix="orca-home-") as made:
        yield Path(made)


@pytest.fixture(scope="module")
def node(home: Path) -> Iterator[Node]:
    with running_node(env={"HOME": str(home), "DOCKER_CONFIG": ""}) as made:
        yield made


def service(name: str, image: str, *, pull: str = "missing", more: str = "") -> str:
    """Return a web service with a pulled image."""
    head = f'[[service]]\nname = "{name}"\nimage = "{image}"\npull = "{pull}"\nport = 8080\n'
    return f'{head}domain = "{name}.example"\nstop_timeout = "1s"\n{more}'


def is_on_engine(image: str) -> bool:
    return bool(list_images("-q", image).strip())


@contextmanager
def watched_progress(node: Node, name: str) -> Iterator[list[Any]]:
    """Collect the progress that the API reports while the replica is prepared."""
    seen: list[Any] = []
    is_over = threading.Event()

    def look() -> None:
        while not is_over.wait(0.02):
            for replica in node.copies(name):
                if replica["progress"] is not None and replica["progress"] not in seen[-1:]:
                    seen.append(replica["progress"])

    looking = threading.Thread(target=look)
    looking.start()
    try:
        yield seen
    finally:
        is_over.set()
        looking.join(20)


def test_missing_image_is_pulled_and_the_progress_is_shown(node: Node, registries: Registries) -> None:
    image = f"{registries.open}/large:1"
    assert not is_on_engine(image)
    with watched_progress(node, "default/large") as seen:
        done = node.cli("deploy", node.file("large.toml", service("large", image))).good()
    assert node.through_proxy("/", "large.example").text == "large\n"
    assert is_on_engine(image)
    bars = [line for line in done.err.splitlines() if line.startswith("large.1 preparing pulling")]
    assert bars, done.err
    assert any("█" in line and "%" in line and "MiB of" in line for line in bars), done.err
    pulling = [one for one in seen if one["step"] == "pulling" and one["total"] >= LARGE_BYTES]
    assert pulling, seen
    assert all(0 <= one["current"] <= one["total"] for one in seen if one["total"])
    assert [one["current"] for one in pulling] == sorted(one["current"] for one in pulling)
    (replica,) = node.copies("default/large")
    assert replica["progress"] is None
    node.cli("rm", "-y", "large").good()


def test_pull_policy_decides_when_the_registry_is_contacted(node: Node, registries: Registries) -> None:
    image = f"{registries.open}/moving:1"
    path = node.file("moving.toml", service("moving", image))
    node.cli("deploy", path).good()
    assert node.through_proxy("/", "moving.example").text == "one\n"
    kept = list_images("-q", "--no-trunc", image)
    registries.push("moving:1", "two")
    docker("tag", kept.strip(), image)  # the push removed the tag
    node.cli("restart", "moving").good()
    assert node.through_proxy("/", "moving.example").text == "one\n"
    always = node.file("moving.toml", service("moving", image, pull="always"))
    node.cli("deploy", always).good()
    node.cli("restart", "moving").good()
    until(lambda: node.through_proxy("/", "moving.example").text == "two\n", "the new image responds")
    registries.forget("moving:1")
    never = node.file("never.toml", service("never", image, pull="never", more=DEADLINE))
    done = node.cli("deploy", never)
    assert done.code == 1, str(done)
    assert f"image {image} is not on this node, and the spec says never to pull it" in done.err
    node.cli("rm", "-y", "moving", "never").good()


def test_failed_pull_reports_the_image_and_cause(node: Node, registries: Registries) -> None:
    nowhere = f"127.0.0.1:{free_port()}"
    images = {
        "notag": (f"{registries.open}/large:9", "not found"),
        "norepo": (f"{registries.open}/nothing:1", "not found"),
        "noregistry": (f"{nowhere}/large:1", "connection refused"),
        "nologin": (
            f"{registries.private}/secret:1",
            f"the node has no credentials for {registries.private} in ~/.docker/config.json",
        ),
    }
    text = "".join(service(name, image, more=DEADLINE) for name, (image, _) in images.items())
    done = node.cli("--json", "deploy", node.file("missing.toml", text))
    assert done.code == 1, str(done)
    reasons = {one["service"]: one["unhealthy"][0]["reason"] for one in done.json()["wait"]["failures"]}
    for name, (image, cause) in images.items():
        assert reasons[f"default/{name}"].startswith(f"cannot pull image {image}: "), reasons
        assert cause in reasons[f"default/{name}"]
    node.cli("rm", "-y", *images).good()


def test_deploy_ps_and_status_show_the_remedy_for_a_failed_pull(node: Node) -> None:
    hints = {"limited": "hint: The registry's rate limit was reached", "foreign": "hint: The image is not built for"}
    with unusable_registry() as registry:
        text = "".join(service(name, f"{registry}/{name}:1", more=DEADLINE) for name in hints)
        deployed = node.cli("deploy", node.file("unusable.toml", text))

        def shows_hints(output: str) -> bool:
            return all(hint in " ".join(output.split()) for hint in hints.values())

        assert (deployed.code, shows_hints(deployed.err)) == (1, True), str(deployed)
        assert "not be reached" not in deployed.err
        until(lambda: shows_hints(node.cli("ps").out), "ps shows the hints")
        until(lambda: shows_hints(node.cli("status").out), "status shows the hints")
    node.cli("rm", "-y", *hints).good()


async def test_missing_tag_is_image_not_found_to_the_caller(registries: Registries) -> None:
    subject = DockerSubject()
    workload = subject.workload(source={"image": f"{registries.open}/large:9"})
    runtime = subject.make()
    async with running(runtime):
        with pytest.raises(ImageNotFoundError, match=r"cannot pull image \S+/large:9: .*not found") as caught:
            await runtime.prepare(workload, ignore_progress)
    assert caught.value.code == "image_not_found"
    assert "tag" in caught.value.hint


def log_in(home: Path, registry: str, password: str) -> None:
    """Run `docker login` with its configuration in `home`."""
    command = ["docker", "--config", str(home / ".docker"), "login", registry, "-u", USER, "--password-stdin"]
    done = subprocess.run(command, input=password.encode(), capture_output=True, check=False, timeout=60)
    assert done.returncode == 0, done.stderr


def test_private_registry_uses_the_login_of_the_nodes_user(
    node: Node, registries: Registries, home: Path, tmp_path: Path
) -> None:
    """Missing, wrong and unreadable credentials are each reported, and correct ones are picked up automatically."""
    log_in(tmp_path, registries.private, PASSWORD)  # beforehand: each missed retry doubles the wait for the next
    right = (tmp_path / ".docker" / "config.json").read_text()
    config = home / ".docker" / "config.json"
    config.parent.mkdir(exist_ok=True)
    text = service("secret", f"{registries.private}/secret:1")
    node.cli("deploy", "-d", node.file("secret.toml", text)).good()

    def reported(expected_text: str) -> None:
        # A detached deploy returns before its replica is placed.
        until(lambda: any(expected_text in one["reason"] for one in node.copies("default/secret")), expected_text)

    reported(f"no credentials for {registries.private}")
    wrong = json.loads(right)
    wrong["auths"][registries.private]["auth"] = "b3JjYTp3cm9uZw=="  # orca:wrong
    config.write_text(json.dumps(wrong))
    reported(f"the credentials for {registries.private} in {config} were rejected")
    config.write_text('{"auths": {}, "credsStore": "nowhere"}')
    reported("docker-credential-nowhere not installed")
    config.write_text("{no json")
    reported(f"the node's credentials cannot be read: {config}")
    config.write_text(right)
    node.wait_ready("default/secret", timeout_s=120)
    assert node.through_proxy("/", "secret.example").text == "secret\n"
    everything = json.dumps([node.events(), node.get("/v1/services").json(), node.log])
    assert PASSWORD not in everything
    assert json.loads(right)["auths"][registries.private]["auth"] not in everything
    node.cli("rm", "-y", "secret").good()
