"""Builds with BuildKit and with the classic builder, as a user sees them."""

import contextlib
import io
import os
import re
import secrets
import signal
import subprocess
import sys
import tarfile
from base64 import b64encode
from pathlib import Path

import pytest

from tests.process.daemon.repository import Repository
from tests.process.daemon.test_push import token
from tests.support.daemon import fetch, running_node
from tests.support.image_app import list_images
from tests.support.images import WEB_IMAGE, docker, ensure_image
from tests.support.loopback_registry import PASSWORD, USER, needs_registry, running_registries
from tests.support.waiting import until

pytestmark = [pytest.mark.docker, pytest.mark.long]
FROM = f"FROM {WEB_IMAGE}\n"
SECRET = "swordfish-4711"
LIMITED = ("--role", "deployer", "--project")


class Project(Repository):
    """A Compose project with the service `app`, in a git repository."""

    def __init__(self, path):
        self.name = f"p{secrets.token_hex(4)}"
        super().__init__(path / self.name)

    def compose(self, build, *, service="", top=""):
        app = f"build: {build}, command: [sleep, '600'], stop_grace_period: 100ms, {service}"
        self.write({"compose.yaml": f"services:\n  app: {{{app}}}\n{top}"})

    def deploy(self, node, *more):
        return node.cli("deploy", str(self.path), *more)

    def container(self, node):
        def only():
            found = node.containers(service=f"{self.name}/app")
            return found[0] if len(found) == 1 else None

        return until(only, "the replaced container has stopped")

    def shell(self, node, script):
        return docker("exec", self.container(node), "sh", "-c", script).split()


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    ensure_image()
    with running_node(env={"TMPDIR": str(tmp_path_factory.mktemp("scratch"))}) as made:
        yield made
        held = list_images("-q", f"orca.invalid/{made.cluster}/*".lower()).split()
    subprocess.run(["docker", "rmi", "-f", *held], capture_output=True, check=False)


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def leftovers(node):
    """The directories and processes of the node's builds."""
    scratch = Path(node.env["TMPDIR"])
    found = list(scratch.glob("orca-build*"))
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            found += [process] if (process / "cwd").readlink().is_relative_to(scratch) else []
    return found


def test_buildkit_syntax_and_options_take_effect_and_only_a_change_is_deployed(node, project):
    dockerfile = f"""FROM --platform=$BUILDPLATFORM {WEB_IMAGE} AS wanted
ARG TARGETARCH
ARG with.dot
COPY --chmod=751 . /src
RUN --mount=type=cache,target=/cache --mount=type=secret,id=renamed --mount=type=secret,id=variable \\
    cat /run/secrets/renamed && cat /run/secrets/* | wc -c > /size && grep db.test /etc/hosts > /host && \\
    test -n "$TARGETARCH" && ls /sys/class/net > /links
FROM scratch
"""
    project.write(
        {
            "docker/app.Dockerfile": dockerfile,
            "docker/app.Dockerfile.dockerignore": "dropped\n.dockerignore\n",
            "src/.dockerignore": "kept\n",
            "src/kept": "one",
            "src/dropped": "",
            "key.txt": SECRET,
            ".env": "VARIABLE=abc\n",
        }
    )
    os.utime(project.path / "src/kept", (1000, 1000))
    project.compose(
        "{context: src, dockerfile: ../docker/app.Dockerfile, target: wanted, network: none, labels: [a=b],"
        f" args: [with.dot=1], tags: [{project.name}-extra], extra_hosts: [db.test=192.0.2.7],"
        " secrets: [variable, {source: key, target: renamed}]}",
        top="secrets: {key: {file: key.txt}, variable: {environment: VARIABLE}}",
    )
    done = project.deploy(node).good()
    assert "[wanted 2/3] COPY --chmod=751 . /src" in done.err
    assert project.shell(node, "ls -A /src; stat -c %a /src/kept; cat /size /host") == [
        *("kept", "751", str(len(SECRET) + 3), "192.0.2.7", "db.test")
    ]
    assert "eth0" not in project.shell(node, "cat /links")
    assert docker("inspect", "--format", "{{.Config.Labels.a}}", f"{project.name}-extra").strip() == "b"

    stored = b"".join(one.read_bytes() for one in node.data.rglob("*") if one.is_file())
    visible = done.out + done.err + node.log + node.cli("audit", "--json").good().out
    assert " ***" in done.err
    assert SECRET not in visible
    assert SECRET.encode() not in stored
    assert b64encode(SECRET.encode()) not in stored
    assert node.cli("secrets", "ls", "--json").good().json()["secrets"] == []

    first = project.container(node)
    assert "to be built" not in node.cli("plan", str(project.path)).out
    project.deploy(node).good()
    assert project.container(node) == first

    project.write({"src/kept": "two"})
    os.utime(project.path / "src/kept", (1000, 1000))  # neither size nor time reveals the change
    assert "to be built" in node.cli("plan", str(project.path)).out
    project.deploy(node).good()
    assert project.shell(node, "cat /src/kept") == ["two"]
    assert leftovers(node) == []


def test_image_is_built_once_and_after_the_image_that_it_uses(node, project):
    base = f"{project.name}-base"
    shared = f"{{image: {base}, build: ., deploy: {{replicas: 0}}}}"
    project.write({"Dockerfile": f"{FROM}COPY . /src\n", ".dockerignore": "*\n!word\n", "word": project.name})
    project.compose(f'{{dockerfile_inline: "FROM {base}\\nENV A=1"}}', top=f"  one: {shared}\n  two: {shared}\n")
    assert project.deploy(node).good().err.count(f"building {base}") == 1
    assert project.shell(node, "ls -A /src; cat /src/word") == ["word", project.name]
    assert "to be built" not in node.cli("plan", str(project.path)).out
    project.write({"word": "changed"})
    assert node.cli("plan", str(project.path)).out.count("to be built") == 3


def test_later_builds_of_a_large_context_get_its_changes(node, project):
    project.compose(".")
    modules = {f"modules/{number // 20}/{number}.js": str(number) for number in range(600)}
    project.write({"Dockerfile": f"{FROM}COPY . /app\n", "version": "1", **modules})
    project.deploy(node).good()
    first = project.container(node)
    project.deploy(node).good()
    assert project.container(node) == first

    project.write({"version": "2"})
    (project.path / "modules/0/0.js").unlink()
    project.deploy(node).good()
    assert project.shell(node, "cat /app/version; echo; find /app/modules -type f | wc -l") == ["2", "599"]

    node.stop()
    assert not leftovers(node)
    node.start()


def test_failed_or_interrupted_build_leaves_nothing_behind(node, project):
    project.compose(".")
    project.write({"Dockerfile": f"{FROM}RUN echo the reason; exit 3\n"})
    failed = project.deploy(node)
    assert failed.code == 1
    assert "the reason" in failed.err
    assert "exit code: 3" in failed.err
    until(lambda: not leftovers(node), "the build is cleaned up")

    seconds = str(10**6 + secrets.randbelow(10**6))

    def is_sleeping():
        return subprocess.run(["pgrep", "-f", f"^sleep {seconds}"], capture_output=True, check=False).returncode == 0

    project.write({"Dockerfile": f'{FROM}RUN ["sleep", "{seconds}"]\n'})
    command = [sys.executable, "-m", "orca", "deploy", str(project.path)]
    with subprocess.Popen(command, env=node.environ()) as deploy:
        try:
            until(is_sleeping, "the step runs")
            assert leftovers(node)
        finally:
            deploy.send_signal(signal.SIGINT)
    until(lambda: not leftovers(node) and not is_sleeping(), "the build is cancelled")
    assert node.get(f"/v1/services/{project.name}/app").status == 404


@needs_registry
def test_private_base_image_needs_the_login_and_a_newer_one_is_deployed(node, project):
    with running_registries() as registries:
        try:
            registries.push("base:1", "old")
            project.compose("{pull: true}")
            project.write({"Dockerfile": f"FROM {registries.private}/base:1\nENV A=1\n"})
            assert project.deploy(node).code == 1
            login = ("registry", "login", registries.private, "-u", USER, "--password-stdin", "--project", project.name)
            node.cli(*login, stdin=PASSWORD.encode()).good()
            project.deploy(node).good()
            first = project.container(node)
            registries.push("base:1", "new", filler_bytes=1)
            project.deploy(node).good()
            assert project.container(node) != first
            assert project.shell(node, "wc -c < /noise/noise") == ["1"]
        finally:
            node.cli("rm", "--yes", f"{project.name}/app")


@needs_registry
def test_pull_refreshes_the_bases_from_a_registry_but_not_that_of_another_service(node, project):
    base = f"{project.name}-base"
    with running_registries() as registries:
        try:
            project.write({"Dockerfile": f"{FROM}ENV A=1\n"})
            dockerfile = f"FROM {base}\\nCOPY --from={registries.open}/noise:1 /noise /noise"
            sibling = f"  base: {{image: {base}, build: ., deploy: {{replicas: 0}}}}\n"
            project.compose(f'{{pull: true, dockerfile_inline: "{dockerfile}"}}', top=sibling)
            for size in (1, 2):
                registries.push("noise:1", f"version-{size}", filler_bytes=size)
                project.deploy(node).good()
                assert project.shell(node, "wc -c < /noise/noise") == [str(size)]
        finally:
            node.cli("rm", "--yes", f"{project.name}/app")


@pytest.mark.medium
def test_limited_token_builds_for_its_project_and_reaches_nothing_else(node, project, tmp_path):
    other = Project(tmp_path)
    cached = FROM + "RUN --mount=type=cache,target=/cache touch /cache/{} && ls /cache > /seen\n"
    other.write({"Dockerfile": cached.format("theirs")})
    other.compose(".", service=f"image: {project.name}-taken")
    other.deploy(node).good()
    limited = token(node, *LIMITED, project.name)
    project.compose(".")
    project.commit({"Dockerfile": cached.format("ours")})
    project.push(node, project=project.name, token=limited).good()
    assert project.shell(node, "cat /seen") == ["ours"]

    def deploy():
        command = [sys.executable, "-m", "orca", "deploy", "--detach", str(project.path)]
        environ = {**node.environ(), "ORCA_TOKEN": limited}
        return subprocess.run(command, env=environ, capture_output=True, text=True, check=False)

    project.write({"Dockerfile": f"{FROM}ENV AGAIN={project.name}\n"})
    assert deploy().returncode == 0

    hosts = f"{project.name}-hosts"
    docker("tag", WEB_IMAGE, hosts)
    names = (hosts, f"{project.name}-taken")
    before = docker("inspect", "--format", "{{.Id}}", *names)
    try:
        for build, service, reason in (
            (".", f"image: {project.name}-taken", "another project or the host uses that name"),
            (f"{{tags: [{hosts}]}}", "", "another project or the host uses that name"),
            (".", f"image: unused-{project.name}", "the name does not belong to the project"),
            ("{network: host}", "", "requests host access"),
            (f'{{dockerfile_inline: "FROM scratch\\nADD http://{project.name}.invalid/ /x"}}', "", "fetch a URL"),
        ):
            project.compose(build, service=service)
            denied = deploy()
            assert denied.returncode != 0
            assert reason in denied.stderr
        assert docker("inspect", "--format", "{{.Id}}", *names) == before
    finally:
        docker("rmi", hosts)


@pytest.mark.medium
@pytest.mark.parametrize(
    "build",
    [
        "{dockerfile: OUTSIDE/file}",
        "{dockerfile: link/file}",
        "{dockerfile: Ignoring}",
        "{dockerfile: Indirect}",
        "{additional_contexts: [more=link]}",
        "{secrets: [key]}",
        "{ssh: [key=link/file]}",
    ],
)
def test_push_cannot_build_from_files_outside_its_tree(node, project, tmp_path, build):
    outside = tmp_path / "outside"
    outside.mkdir()
    (outside / "file").write_text(FROM)
    (project.path / "link").symlink_to(outside)
    (project.path / "Ignoring.dockerignore").symlink_to(outside / "file")
    (project.path / "Indirect").symlink_to("Ignoring")
    top = "secrets: {key: {file: link/file}}" if "secrets" in build else ""
    project.compose(build.replace("OUTSIDE", str(outside)), top=top)
    project.commit({"Dockerfile": FROM, "Ignoring": FROM})
    assert "points outside the pushed files" in project.push(node, project=project.name).rejected()


def test_without_buildx_the_classic_builder_is_used_and_says_what_to_install(project, tmp_path):
    ensure_image()
    with running_node(env={"PATH": str(tmp_path)}) as node:
        project.write({"Dockerfile": f"{FROM}COPY . /src\n", ".dockerignore": "*\n!word\n", "word": project.name})
        project.compose("{labels: [a=b]}")
        assert "using Docker's classic builder" in project.deploy(node).good().err
        assert project.shell(node, "ls -A /src") == ["word"]
        image = list_images("-q", f"{project.name}-app").strip()
        assert docker("inspect", "--format", "{{.Config.Labels.a}}", image).strip() == "b"
        for build in (".", "{network: none}"):
            project.write({"Dockerfile": f"{FROM}RUN --mount=type=cache,target=/cache true\n"})
            project.compose(build)
            failed = project.deploy(node)
            assert failed.code == 1
            assert "docker-buildx-plugin" in failed.err.partition("error:")[2]
            assert "https://github.com/docker/buildx/releases/" in failed.err.partition("error:")[2]
    docker("rmi", "-f", image)


def test_later_deploy_runs_its_own_build_whichever_ends_last(node, project):
    image = f"{project.name}-app"
    source = {"type": "container", "image": image, "pull": "never", "command": ["sleep", "600"]}
    specs = [{"name": "app", "project": project.name, "source": source, "stop_timeout_s": 0.1}]

    def build(ticket):
        archive, dockerfile = io.BytesIO(), f"{FROM}ENV TICKET={ticket}\n".encode()
        with tarfile.open(fileobj=archive, mode="w") as tar:
            entry = tarfile.TarInfo("Dockerfile")
            entry.size = len(dockerfile)
            tar.addfile(entry, io.BytesIO(dockerfile))
        headers = {"content-type": "application/x-tar", "orca-project": project.name, "orca-deploy-ticket": str(ticket)}
        reply = fetch(
            node.api, "POST", f"/v1/builds?tag={image}", body=archive.getvalue(), headers=headers, timeout_s=90
        )
        assert '{"image"' in reply.text, reply.text

    def submit(ticket):
        return node.post("/v1/deploys", {"specs": specs, "ticket": ticket}, timeout_s=90)

    older, newer, abandoned = (fetch(node.api, "POST", "/v1/deploy-tickets").json()["ticket"] for _ in range(3))
    for ticket in (newer, abandoned, older):
        build(ticket)
    assert (reply := submit(newer)).status == 202, reply.text
    assert submit(older).status == 409
    assert submit(0).json()["changes"][0]["action"] == "nothing", "a deploy without a build adopted another's"
    assert project.shell(node, "echo $TICKET") == [str(newer)]


def test_targets_of_one_context_wait_for_its_migration_and_roll_back_as_hinted(node, project):
    def releases():
        return [node.cli("exec", f"{project.name}/{name}", "--", "cat", f"/{name}").good().out for name in names]

    names = ("app", "worker")
    worker = "  worker: {build: {context: ., target: worker}, command: [sleep, '600'], stop_grace_period: 100ms}\n"
    project.compose("{context: ., target: app}", service="x-orca: {deploy: {before: grep 1 /app}}", top=worker)
    dockerfile = "".join(f"FROM {WEB_IMAGE} AS {name}\nCOPY release /{name}\n" for name in names)
    project.write({"Dockerfile": dockerfile, "release": "1"})
    project.deploy(node).good()
    before = node.containers(service=f"{project.name}/worker")

    project.write({"release": "2"})
    failed = project.deploy(node)
    assert (failed.code, releases()) == (1, ["1", "1"]), failed
    assert set(re.findall(r"orca rollback ([\w/-]+)", failed.err)) == {f"{project.name}/"}, failed

    assert node.cli("rollback", project.name, "--to", "1").code == 2
    node.cli("rollback", f"{project.name}/").good()
    assert node.containers(service=f"{project.name}/worker") == before
