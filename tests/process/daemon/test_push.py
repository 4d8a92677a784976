"""Deploys with the real `git push`: what is deployed, who may push, and the errors."""

import os
import secrets
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.process.daemon.repository import Repository, add_helper, address_of
from tests.support.daemon import Node, running_node
from tests.support.images import WEB_IMAGE, docker, ensure_image
from tests.support.service_files import HELLO_WAT, module
from tests.support.waiting import until

pytestmark = pytest.mark.long

BROKEN_WAT = '(module (memory (export "memory") 1) (func (export "_start") unreachable))'
PACK_BYTES_MAX = 300_000
SERVICE = module(more='health = "/hello"')


@pytest.fixture(scope="module")
def small_push_node() -> Iterator[Node]:
    """A node with a small push size limit."""
    with running_node(needs_docker=False, config=f"[api]\npush_bytes_max = {PACK_BYTES_MAX}\n") as made:
        yield made


@pytest.fixture
def node(small_push_node: Node) -> Iterator[Node]:
    """The same node, with its services removed after each test."""
    yield small_push_node
    services = [one["id"] for one in small_push_node.get("/v1/services").json()["services"]]
    if services:
        small_push_node.cli("rm", "--yes", *services).good()


@pytest.fixture
def repository(tmp_path: Path) -> Repository:
    """A repository whose service responds with `module`."""
    made = Repository(tmp_path / "work")
    made.commit({"service.toml": SERVICE, "hello.wat": HELLO_WAT}, "the first one")
    return made


def response(node: Node) -> str:
    return node.through_proxy("/hello").text.strip()


def token(node: Node, *args: str) -> str:
    made: str = (
        node.cli("token", "create", "--api", f"t-{secrets.token_hex(4)}", *args, "--json").good().json()["token"]
    )
    return made


@pytest.mark.medium
def test_every_push_is_deployed(node: Node, repository: Repository) -> None:
    output = repository.push(node).good()
    assert "remote: deploying" in output
    assert "the first one" in output
    assert "remote: shop/hello is healthy, 1/1 ready" in output
    assert response(node) == "module"
    assert "the first one" in node.cli("history", "shop/hello").good().out

    first = repository.git("rev-parse", "HEAD")
    repository.commit({"hello.wat": HELLO_WAT.replace("nmodule", "nsecond")}, "the second one")
    repository.push(node).good()
    assert response(node) == "second"

    # Pushing an older commit needs no force, and pushing the same commit restores a removed service.
    repository.push(node, "HEAD~1:main").good()
    assert response(node) == "module"
    node.cli("rm", "--yes", "shop/hello").good()
    repository.push(node, f"{first}:refs/heads/main").good()
    assert response(node) == "module"
    assert [one.name for one in (node.data / "git").iterdir() if one.name.startswith("push-")] == []


def test_second_push_transfers_only_new_objects(node: Node, repository: Repository) -> None:
    repository.commit({f"assets/{number}": str(number) for number in range(50)})
    repository.push(node).good()
    repository.commit({"note": "small"})
    output = repository.push(node, "--progress").good()
    assert "Writing objects: 100% (3/3)" in output


def test_invalid_file_rejects_the_push_and_names_the_line(node: Node, repository: Repository) -> None:
    repository.push(node).good()
    repository.commit({"service.toml": SERVICE + "replica = 2\n"})
    output = repository.push(node).rejected()
    assert "remote rejected" in output
    assert "service.toml:" in output
    assert "replica" in output
    assert node.service("shop/hello")["revision"] == 1
    repository.git("rm", "--quiet", "service.toml")
    repository.commit({})
    assert "this directory has no service file" in repository.push(node).rejected()


def test_unhealthy_replicas_reject_the_push_and_old_ones_keep_serving(node: Node, repository: Repository) -> None:
    repository.push(node).good()
    repository.commit({"hello.wat": BROKEN_WAT, "service.toml": SERVICE + '[service.deploy]\ndeadline = "5s"\n'})
    output = repository.push(node).rejected()
    assert "remote: error: shop/hello" in output
    assert "remote:   revision 1 keeps serving" in output
    assert response(node) == "module"


def test_client_disconnect_ends_its_push(node: Node, repository: Repository) -> None:
    repository.commit({"hello.wat": BROKEN_WAT})
    with repository.begin_push(node) as left:
        assert left.stderr is not None
        assert any(b"not ready" in line for line in left.stderr)
        os.killpg(left.pid, signal.SIGINT)
    until(lambda: not list((node.data / "git").glob("push-*")), "the push has ended")
    repository.commit({"hello.wat": HELLO_WAT})
    repository.push(node).good()
    assert response(node) == "module"
    assert not list((node.data / "git" / "shop.git" / "objects").glob("tmp*"))


def test_later_push_supersedes_one_that_waits_for_its_rollout(node: Node, repository: Repository) -> None:
    repository.commit({"hello.wat": BROKEN_WAT})
    with repository.begin_push(node) as older:
        assert any(b"not ready" in line for line in older.stderr)
        repository.commit({"hello.wat": HELLO_WAT})
        repository.push(node).good()
        assert b"superseded" in older.stderr.read()
        assert older.wait() != 0
    assert response(node) == "module"


def test_push_works_after_the_repository_cache_is_lost(node: Node, repository: Repository) -> None:
    """The same happens on a first push to another node."""
    repository.push(node).good()
    shutil.rmtree(node.data / "git")
    repository.commit({"hello.wat": HELLO_WAT.replace("nmodule", "nsecond")})
    repository.push(node).good()
    assert response(node) == "second"


@pytest.mark.medium
def test_unauthorized_push_is_rejected_with_the_reason(node: Node, repository: Repository) -> None:
    viewer, other = token(node, "--role", "viewer"), token(node, "--role", "deployer", "--project", "blog")
    assert "could not read Username" in repository.push(node, token="orca-api-abcd-" + "a" * 52).rejected()
    assert "is a viewer, but this requires a deployer" in repository.push(node, token=viewer).rejected()
    assert "has no access to project 'shop'" in repository.push(node, token=other).rejected()
    repository.commit({"service.toml": 'project = "shop"\n' + SERVICE})
    assert "belongs to project shop" in repository.push(node, project="blog", token=other).rejected()
    assert node.get("/v1/services").json()["services"] == []
    repository.commit({"service.toml": SERVICE})
    repository.push(node, project="blog", token=other).good()
    audit = node.cli("audit", "--json").good().json()["records"]
    assert {(one["actor"].partition(":")[0], one["action"], one["result"]) for one in audit} >= {
        ("token", "push", "forbidden"),
        ("token", "put_services", "ok"),
    }


def test_only_main_and_master_are_deployed(node: Node, repository: Repository) -> None:
    repository.git("branch", "feature")
    output = repository.push(node, "feature").rejected()
    assert "cannot deploy branch feature: only main or master" in output
    assert "git push REMOTE feature:main" in output
    repository.commit({"hello.wat": HELLO_WAT.replace("nmodule", "nsecond")})
    repository.git("tag", "--annotate", "v1", "--message", "one")
    assert "only main is deployed" in repository.push(node, "feature:master", "main", "feature", "v1").good()
    assert response(node) == "second"
    repository.git("tag", "--annotate", "v0", "--message", "zero", "feature")
    repository.push(node, "v0:main").good()
    assert response(node) == "module"
    assert "received no branch" in repository.push(node, ":main").rejected()
    assert "received no branch" in repository.push(node, "v1").rejected()


@pytest.mark.medium
def test_oversized_push_is_rejected(node: Node, repository: Repository) -> None:
    repository.commit({"large": os.urandom(PACK_BYTES_MAX)})
    output = repository.push(node).rejected()
    assert "pack exceeds maximum allowed size" in output


@pytest.mark.medium
def test_files_of_the_node_are_out_of_reach(node: Node, repository: Repository) -> None:
    secret = node.file("secret.wat", HELLO_WAT)
    repository.commit({"service.toml": SERVICE.replace("hello.wat", secret)})
    assert "points outside the pushed files" in repository.push(node).rejected()
    (repository.path / "link.wat").symlink_to(secret)
    repository.commit({"service.toml": SERVICE.replace("hello.wat", "link.wat")})
    assert "points outside the pushed files" in repository.push(node).rejected()
    (repository.path / "service.toml").unlink()
    (repository.path / "service.toml").symlink_to(node.file("outside.toml", SERVICE))
    repository.commit({})
    assert "points outside the pushed files" in repository.push(node).rejected()


def test_push_may_prune_and_an_unknown_option_is_rejected(node: Node, repository: Repository) -> None:
    repository.commit({"service.toml": SERVICE + module("other")})
    repository.push(node).good()
    repository.commit({"service.toml": SERVICE.replace("replicas = 1", "replicas = 2")})
    repository.push(node, "--push-option=note=by hand").good()
    assert "by hand" in node.cli("history", "shop/hello").good().out
    assert node.service("shop/other")
    repository.push(node, "--push-option=prune").good()
    assert node.get("/v1/services/shop/other").status == 404
    assert "unknown push option 'force'" in repository.push(node, "--push-option=force").rejected()


@pytest.mark.medium
def test_pruning_push_keeps_the_services_of_a_file_that_it_does_not_read(node: Node, repository: Repository) -> None:
    kept, old = (f"  {name}: {{x-orca: {{module: hello.wat, path: /{name}}}}}\n" for name in ("kept", "old"))
    repository.git("rm", "service.toml")
    repository.commit({"compose.yaml": f"services:\n{kept}{old}"})
    repository.push(node).good()
    repository.commit({"compose.yaml": f"services:\n{kept}", "service.toml": SERVICE})
    output = repository.push(node, "--push-option=prune").good()
    assert "compose.yaml: not read" in output
    assert "shop/kept is not pruned" in output
    assert {one["name"] for one in node.get("/v1/services").json()["services"]} == {"hello", "kept"}
    assert node.through_proxy("/kept").status == 200


@pytest.mark.parametrize("option", ["lock-id", "under"])
def test_push_to_a_locked_project_needs_the_lock_id(node: Node, repository: Repository, option: str) -> None:
    (lock,) = node.cli("--json", "lock", "acquire", "shop").good().json()["locks"]
    try:
        assert "orca lock release shop" in repository.push(node).rejected()
        repository.push(node, f"--push-option={option}=wrong").rejected()
        assert node.get("/v1/services").json()["services"] == []

        repository.push(node, f"--push-option={option}={lock['id']}").good()
        assert response(node) == "module"
    finally:
        node.cli("lock", "release", "shop").good()


def test_shallow_clone_can_be_pushed(node: Node, repository: Repository, tmp_path: Path) -> None:
    repository.commit({"hello.wat": HELLO_WAT.replace("nmodule", "nsecond")}, "only in the shallow clone")
    repository.git("clone", "--quiet", "--depth=1", f"file://{repository.path}", str(tmp_path / "ci"))
    shallow = Repository(tmp_path / "ci", is_new=False)
    shallow.git("checkout", "--quiet", "--detach")
    shallow.push(node, "HEAD:main", project="ci").good()
    assert response(node) == "second"

    # The node has never received this commit, although it has deployed its child.
    repository.push(node, "HEAD~1:main", project="ci").good()
    assert response(node) == "module"


def test_push_deploys_a_directory_unless_it_needs_submodules_or_lfs_files(node, repository, tmp_path):
    theme = Repository(tmp_path / "theme")
    theme.commit({})
    repository.add_submodule("theme", "../theme", theme)
    (repository.path / "outside").symlink_to(repository.path)
    pointer = f"version https://git-lfs.github.com/spec/v1\noid sha256:{'a' * 64}\nsize 5\n"
    second = HELLO_WAT.replace("nmodule", "nsecond")
    repository.commit({"app/service.toml": SERVICE, "app/hello.wat": second, "app/logo.png": pointer})
    output = repository.push(node, "--push-option=directory=app/").good()
    assert "warning: theme is a submodule" in output
    assert "only pointers: app/logo.png" in output
    assert response(node) == "second"
    assert "has no directory 'outside'" in repository.push(node, "--push-option=directory=outside").rejected()

    needs = {
        "the Git LFS file app/logo.png": "image: web, volumes: ['./logo.png:/logo.png:ro']",
        "the submodule theme": "build: {context: .., dockerfile_inline: FROM scratch}",
    }
    repository.git("rm", "app/service.toml", "outside")
    for name, settings in needs.items():
        repository.commit({"app/compose.yaml": f"services: {{web: {{{settings}}}}}", ".dockerignore": "app"})
        assert f"the deploy needs {name}" in repository.push(node, "--push-option=directory=app").rejected()
    assert response(node) == "second"


@pytest.mark.medium
def test_push_that_does_harm_needs_its_option(node, repository):
    repository.commit({"service.toml": f'{SERVICE}domain = "one.test"\n'})
    repository.push(node, "--push-option=yes").good()
    repository.commit({"service.toml": f'{SERVICE}domain = "two.test"\n'})
    assert "push with `-o yes`" in repository.push(node).rejected()
    assert node.through_proxy("/hello", host="one.test").status == 200
    repository.commit({"service.toml": SERVICE})
    repository.push(node).good()


def test_git_remote_helper_connects_to_the_same_node_as_the_cli(
    node: Node, repository: Repository, tmp_path: Path
) -> None:
    found = add_helper(tmp_path / "bin") | {"ORCA_NODE": f"unix:{node.data / 'api.sock'}"}
    repository.git("remote", "add", "orca", "orca::shop")
    output = repository.run("push", "orca", "main", more=found).good()
    assert "remote: shop/hello is healthy" in output

    newer = Repository(tmp_path / "newer", object_format="sha256")
    newer.git("lfs", "install", "--local")
    newer.git("lfs", "track", "*.png")
    newer.commit({"service.toml": SERVICE, "hello.wat": HELLO_WAT.replace("nmodule", "nsecond"), "logo.png": "1"})
    assert "repeat it with --no-verify" in newer.run("push", "orca::shop", "main", more=found).rejected()
    assert "only pointers: logo.png" in newer.run("push", "--no-verify", "orca::shop", "main", more=found).good()
    assert response(node) == "second"

    viewer = found | {"ORCA_TOKEN": token(node, "--role", "viewer")}
    repository.commit({"more": "1"})
    assert "is a viewer, but this requires a deployer" in repository.run("push", "orca", "main", more=viewer).rejected()
    unreachable = found | {"ORCA_NODE": "127.0.0.1:1"}
    assert (
        "cannot connect to a node at http://127.0.0.1:1"
        in repository.run("push", "orca", "main", more=unreachable).rejected()
    )


def test_git_fetch_is_rejected(node: Node, repository: Repository) -> None:
    assert "fetching is not supported" in repository.run("ls-remote", address_of(node)).rejected()


@pytest.mark.docker
def test_image_is_built_from_the_pushed_source(tmp_path: Path) -> None:
    ensure_image()
    compose = """
services:
  web:
    image: orca-test-pushed:1
    build: ./web
    ports: ["8080"]
    labels: {orca.path: /built}
    stop_grace_period: 1s
"""
    dockerfile = f'FROM {WEB_IMAGE}\nCOPY page /www/built/index.html\nCMD ["httpd", "-f", "-p", "8080", "-h", "/www"]\n'
    repository = Repository(tmp_path / "work")
    repository.commit({"compose.yaml": compose, "web/Dockerfile": dockerfile, "web/page": "built\n"})
    try:
        with running_node() as node:
            output = repository.push(node).good()
            assert "building orca-test-pushed:1 from web" in output
            assert node.through_proxy("/built/").text == "built\n"
            repository.commit({"compose.yaml": compose.replace("./web", "/etc")})
            assert "points outside the pushed files" in repository.push(node).rejected()
    finally:
        docker("rmi", "-f", "orca-test-pushed:1")


def test_rehearsed_push_is_an_update(node: Node, repository: Repository) -> None:
    repository.push(node).good()
    repository.commit({"service.toml": SERVICE.replace("replicas = 1", "replicas = 2")})
    assert "rehearsed on a copy" in repository.push(node, "--push-option=rehearse").good()
    assert "the update is applied" in node.cli("events").good().out
