"""A project's code and files, sent with a limited token, reach nothing else on the node and cannot exhaust it."""

import base64
import re
import resource
from pathlib import Path

import pytest

from orca.model.images.registry_credentials import BUILD_LOGINS_HEADER
from tests.process.daemon.repository import Repository
from tests.support.daemon import fetch, running_node
from tests.support.images import WEB_IMAGE, ensure_image
from tests.support.service_files import module, worker
from tests.support.waiting import until

SWAPPING_WAT = """(module
  (import "wasi_snapshot_preview1" "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "path_rename" (func $rename (param i32 i32 i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "path_symlink" (func $symlink (param i32 i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "\\9a\\00\\00\\00\\06\\00\\00\\00\\80\\00\\00\\00\\20\\00\\00\\00")
  (data (i32.const 32) "file inner moved ../marker")
  (data (i32.const 128) "content-type: text/plain\\n\\n")
  (func (export "_start")
    (drop (call $open (i32.const 4) (i32.const 0) (i32.const 32) (i32.const 4) (i32.const 0)
      (i64.const 2) (i64.const 0) (i32.const 0) (i32.const 16)))
    (drop (call $read (i32.load (i32.const 16)) (i32.const 0) (i32.const 1) (i32.const 20)))
    (drop (call $rename (i32.const 3) (i32.const 37) (i32.const 5) (i32.const 3) (i32.const 43) (i32.const 5)))
    (drop (call $symlink (i32.const 49) (i32.const 9) (i32.const 3) (i32.const 37) (i32.const 5)))
    (drop (call $write (i32.const 1) (i32.const 8) (i32.const 1) (i32.const 20)))))
"""
"""Responds with `file` of its second mount, and replaces `inner` in its first mount with a link to `../marker`."""
WEB = f"services:\n  web:\n    image: {WEB_IMAGE}\n"
LONG_ALIASES = f"x-0: &a0 $${'x' * 25_000}\n" + "".join(
    f"x-{n + 1}: &a{n + 1} [{', '.join([f'*a{n}'] * 10)}]\n" for n in range(5)
)
DEEP_ALIASES = "x-0: &a0 [x]\n" + "".join(f"x-{n + 1}: &a{n + 1} {'[' * 30}*a{n}{']' * 30}\n" for n in range(30))


@pytest.fixture(scope="module")
def node():
    ensure_image()
    with running_node(env={"NODE_ONLY": "marker"}) as made:
        yield made


@pytest.fixture(scope="module")
def token(node):
    made = node.cli("token", "create", "--api", "ci", "--role", "deployer", "--project", "shop", "--json")
    return made.good().json()["token"]


@pytest.fixture
def outer(tmp_path):
    """A directory with another one inside, reached through an operator's link."""
    for name, text in (("outer/inner", "inside"), ("marker", "marker")):
        (tmp_path / "real" / name).mkdir(parents=True)
        (tmp_path / "real" / name / "file").write_text(text)
    (tmp_path / "alias").symlink_to("real")
    return tmp_path / "alias/outer"


def send(node, token, path, body, media="application/json", **headers):
    headers |= {"authorization": f"Bearer {token}", "content-type": media}
    return fetch(node.api, "POST", path, body=body.encode(), headers=headers)


def is_blocked(node, name):
    return any("leads out of" in str(one) for one in node.copies(name))


def test_guest_that_swaps_its_inner_bind_for_a_link_stays_inside(node, token, outer):
    node.file("swap.wat", SWAPPING_WAT)
    text = module("swap", path="swap.wat", more=f'readiness = false\nvolumes = ["{outer}:/a", "{outer}/inner:/b:ro"]')
    node.cli("deploy", "--project", "shop", "--detach", node.file("swap.toml", text)).good()
    node.wait_ready("shop/swap")
    until(lambda: node.through_proxy("/swap").status == 200, "the route")
    assert (outer / "inner").is_symlink()
    assert node.through_proxy("/swap").text == "inside"

    assert send(node, token, "/v1/services/shop/swap/restart", "{}").status < 300
    until(lambda: is_blocked(node, "shop/swap"), "the new replica to be blocked")


def test_link_that_a_removed_container_planted_redirects_no_other_service(node, token, outer):
    planter = worker("planter", "exec sleep 600", more=f'volumes = ["{outer}:/a"]')
    assert node.deploy_text(planter, "shop").status < 300
    node.wait_ready("shop/planter")
    node.cli("--token", token, "exec", "shop/planter", "--", "busybox", "ln", "-s", "../marker", "/a/link").good()
    assert fetch(node.api, "DELETE", "/v1/services/shop/planter").status < 300
    mount = f'volumes = ["{outer}/link:/b:ro"]'
    node.file("swap.wat", SWAPPING_WAT)
    text = worker("box", "exec sleep 600", more=mount) + module("guest", path="swap.wat", more=mount)
    node.cli("deploy", "--project", "blog", "--detach", node.file("blog.toml", text)).good()
    until(lambda: is_blocked(node, "blog/box") and is_blocked(node, "blog/guest"), "both replicas to be blocked")


@pytest.fixture
def memory_cap(node):
    """Let the daemon map 2 GiB more. The Wasm runtime has already mapped several, which it does not touch."""
    mapped_kib = int(re.search(r"VmData:\s+(\d+)", Path(f"/proc/{node.pid}/status").read_text())[1])
    before = resource.prlimit(node.pid, resource.RLIMIT_DATA)
    resource.prlimit(node.pid, resource.RLIMIT_DATA, (mapped_kib * 2**10 + 2 * 2**30, before[1]))
    yield
    resource.prlimit(node.pid, resource.RLIMIT_DATA, before)


@pytest.mark.parametrize(
    ("text", "reason"), [(LONG_ALIASES, "too large"), (DEEP_ALIASES, "nested too deeply")], ids=["size", "depth"]
)
def test_aliases_sent_to_the_api_are_rejected_with_their_line(node, token, memory_cap, text, reason):
    reply = send(node, token, "/v1/deploys?project=shop", text + WEB, "application/yaml")
    assert reply.status == 422
    (problem,) = reply.json()["error"]["problems"]
    assert reason in problem["message"]
    assert problem["line"] > 1


def test_deeply_nested_json_is_a_bad_request(node, token, memory_cap):
    nested = '{"a":{"b":' + "[" * 5000 + "]" * 5000 + "}}"
    assert send(node, token, "/v1/deploys", nested).status == 400
    logins = {BUILD_LOGINS_HEADER: base64.b64encode(nested.encode()).decode()}
    assert send(node, token, "/v1/builds?tag=shop-web", "", "application/x-tar", **logins).status == 400


def test_push_of_doubling_variables_is_rejected_and_sees_none_of_the_node(node, token, memory_cap, tmp_path):
    repository = Repository(tmp_path / "work")
    repository.commit({"compose.yaml": WEB + "    hostname: ${NODE_ONLY:?}\n"})
    assert "NODE_ONLY is not set" in repository.push(node, token=token).rejected()
    doubling = "A0=0123456789\n" + "".join(f"A{n + 1}=${{A{n}}}${{A{n}}}\n" for n in range(17))
    text = "services:\n" + "".join(f"  s{n}: {{image: {WEB_IMAGE}, env_file: a.env}}\n" for n in range(1000))
    repository.commit({"compose.yaml": text, "a.env": doubling})
    assert "a.env:16: the input is too large" in repository.push(node, token=token).rejected()
