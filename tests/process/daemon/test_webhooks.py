"""Git webhooks: a signed request or a poll deploys the branch."""

import base64
import hashlib
import hmac
import json
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.services.git.webhook_payloads import KEPT_BYTES_MAX
from tests.process.daemon.git_host import GitHost, git_host
from tests.process.daemon.repository import Repository
from tests.process.daemon.test_push import BROKEN_WAT
from tests.support.daemon import Node
from tests.support.http_client import Reply, fetch
from tests.support.service_files import HELLO_WAT, module
from tests.support.waiting import until

pytestmark = pytest.mark.long

DOMAIN = "shop.localhost"
SERVICE = module(more=f'domain = "{DOMAIN}"\nhealth = "/hello"')


@pytest.fixture
def repository(tmp_path: Path) -> Repository:
    made = Repository(tmp_path / "shop")
    made.commit({"service.toml": SERVICE, "hello.wat": HELLO_WAT})
    return made


@pytest.fixture
def host(repository: Repository) -> Iterator[GitHost]:
    with git_host(repository.path.parent) as made:
        yield made


class Hook:
    """A webhook as the git server sees it."""

    def __init__(self, node: Node, address: str, secret: str) -> None:
        self.node = node
        self.path = address.removeprefix(f"https://{DOMAIN}")
        self.secret = secret.encode()

    def call(self, ref: str = "refs/heads/main", *, secret: bytes | None = None, **named: str) -> Reply:
        body = json.dumps({"ref": ref, "after": "whatever"}).encode()
        signature = hmac.new(self.secret if secret is None else secret, body, hashlib.sha256).hexdigest()
        given = {
            "x-github-event": "push",
            "x-hub-signature-256": f"sha256={signature}",
            **{name.replace("_", "-"): value for name, value in named.items()},
        }
        headers = {"host": DOMAIN, "content-type": "application/json", **given}
        return fetch(self.node.ingress, "POST", self.path, body=body, headers=headers)


@pytest.fixture
def hook(wasm_node: Node, host: GitHost) -> Iterator[Hook]:
    """A webhook of a private repository; its domain is served by a service that was deployed by hand."""
    host.password = "s3cret"
    wasm_node.file("hello.wat", HELLO_WAT)
    wasm_node.cli("deploy", "--project", "shop", wasm_node.file("service.toml", SERVICE)).good()
    wasm_node.cli("secrets", "set", "shop/git", stdin=b"s3cret").good()
    args = ("--domain", DOMAIN, "--project", "shop", "--credentials", "git")
    made = wasm_node.cli("webhook", "create", host.address("shop/.git"), *args, "--json").good().json()
    yield Hook(wasm_node, made["webhook"]["address"], made["secret"])
    wasm_node.cli("webhook", "rm", "shop").good()
    wasm_node.cli("rm", "--yes", "shop/hello").good()
    wasm_node.cli("secrets", "rm", "shop/git").good()


def events(node: Node, kind: str) -> list[str]:
    return [one["message"] for one in node.events() if one["kind"] == kind]


def response(node: Node) -> str:
    return node.through_proxy("/hello", host=DOMAIN).text.strip()


def outcome_of(node: Node, action) -> str:
    """Return the event of the deploy that `action` causes."""

    def outcomes():
        return [event["message"] for event in node.events() if event["kind"].startswith("webhook.")]

    before = len(outcomes())
    action()
    (message,) = until(lambda: outcomes()[before:], "the deploy has ended")
    return message


def test_only_a_change_of_the_projects_files_undoes_a_rollback(hook: Hook, repository: Repository) -> None:
    node = hook.node
    commit = repository.commit({"hello.wat": HELLO_WAT.replace("nmodule", "nsecond")})
    assert commit[:12] in outcome_of(node, hook.call)
    assert response(node) == "second"
    assert commit[:12] in node.cli("webhook").good().out
    assert "webhook:shop" in node.cli("audit").good().out

    node.cli("rollback", "shop/hello").good()
    assert hook.call().status == 202
    assert hook.call("refs/heads/" + "x" * KEPT_BYTES_MAX).status == 202
    unrelated = repository.commit({"README.md": "notes", "docs/hello.wat": BROKEN_WAT})
    assert hook.call().status == 202
    until(lambda: unrelated[:12] in node.cli("webhook").good().out, "the node has looked at the commit")
    assert response(node) == "module"

    outcome_of(node, lambda: node.cli("webhook", "run", "shop").good())
    assert response(node) == "second"
    node.cli("rollback", "shop/hello").good()
    repository.commit({"hello.wat": HELLO_WAT.replace("nmodule", "nthird!")})
    outcome_of(node, hook.call)
    assert response(node) == "third!"


def test_commit_that_met_an_obstacle_is_tried_again_and_the_alert_names_it(hook, repository, host):
    node = hook.node
    repository.commit({"hello.wat": HELLO_WAT.replace("nmodule", "nsecond")})
    host.password = "rotated"
    assert "and will try again" in outcome_of(node, hook.call)
    assert "orca secrets set shop/git" in node.cli("webhook").good().err
    assert "the git host rejected the credentials" in node.cli("alerts").good().out

    node.cli("lock", "acquire", "shop").good()
    host.password = "s3cret"
    until(lambda: "in the way" in events(node, "webhook.failed")[-1], "the lock is named")
    node.cli("lock", "release", "shop").good()
    until(lambda: response(node) == "second", "the commit is deployed without another call")
    until(lambda: node.cli("webhook").good().err == "", "the error is gone")


@pytest.mark.medium
def test_commit_that_does_harm_waits_for_a_run_with_consent(hook, repository):
    node = hook.node
    repository.commit({"service.toml": SERVICE.replace(DOMAIN, "moved.localhost")})
    failure = outcome_of(node, hook.call)
    assert f"stops serving {DOMAIN}" in failure
    assert "run `orca webhook run shop --yes`" in failure
    assert "failed to deploy" in outcome_of(node, lambda: node.cli("webhook", "run", "shop").good())
    assert response(node) == "module"

    assert "deployed main" in outcome_of(node, lambda: node.cli("webhook", "run", "shop", "--yes").good())
    assert node.through_proxy("/hello", host="moved.localhost").status == 200


def test_reset_to_the_last_good_commit_deploys_it(hook: Hook, repository: Repository) -> None:
    node = hook.node
    outcome_of(node, hook.call)
    bad = repository.commit({"hello.wat": BROKEN_WAT, "service.toml": SERVICE + '[service.deploy]\ndeadline = "1s"\n'})
    assert "failed to deploy" in outcome_of(node, hook.call)
    assert f"shop: failed to deploy {bad[:12]}: " in node.cli("webhook").good().err

    repository.git("reset", "--hard", "HEAD~1")
    assert "deployed main" in outcome_of(node, hook.call)
    assert node.cli("webhook").good().err == ""
    assert response(node) == "module"


def test_poll_deploys_a_directory_with_submodules_and_lfs_files(hook, repository, host, tmp_path):
    node, modules = hook.node, Repository(tmp_path / "modules")
    modules.commit({"hello.wat": host.store(HELLO_WAT.replace("nmodule", "npolled").encode())})
    repository.add_submodule("apps/shop/lib", "../../modules", modules)
    service = SERVICE.replace("hello.wat", "lib/hello.wat")
    repository.commit({"apps/shop/service.toml": service})
    create = ("webhook", "create", host.address("shop/.git"), "--name", "poll", "--project", "shop")
    assert "invalid directory" in node.cli(*create, "--poll", "5s", "--directory", "../x").err
    assert "invalid poll interval" in node.cli(*create, "--poll", "1s").err

    options = ("--poll", "5s", "--directory", "apps/shop", "--credentials", "git")
    assert "poll: deployed" in outcome_of(node, lambda: node.cli(*create, *options).good())
    assert response(node) == "polled"
    assert fetch(node.ingress, "POST", "/.well-known/orca/poll", headers={"host": "other.localhost"}).status == 404

    repository.git("rm", "apps/shop/service.toml")
    compose = "services:\n  other: {x-orca: {module: lib/hello.wat}, environment: [A=$UNSET]}\n"
    message = outcome_of(node, lambda: repository.commit({"apps/shop/compose.yaml": compose}))
    assert "poll: deployed" in message
    assert "UNSET" in message.partition("; warning: ")[2]
    assert "UNSET" in node.cli("webhook").good().err.partition("poll: warning: ")[2]
    node.cli("webhook", "rm", "poll").good()
    node.cli("rm", "--yes", "shop/other").good()


@pytest.mark.medium
def test_unsigned_webhook_does_nothing(hook: Hook, host: GitHost) -> None:
    fetched = host.fetched
    assert hook.call(secret=b"guessed").status == 401
    assert hook.call(x_hub_signature_256="").status == 401
    for host_name, status in ((DOMAIN, 401), ("other.localhost", 404)):
        unsigned = fetch(hook.node.ingress, "POST", hook.path, body=b"{}", headers={"host": host_name})
        assert unsigned.status == status
    assert hook.call("refs/heads/feature").status == 200
    assert hook.call(x_github_event="ping").status == 200
    assert host.fetched == fetched


def test_deploy_that_fails_is_an_event_and_an_alert(hook: Hook, repository: Repository, host: GitHost) -> None:
    repository.commit({"service.toml": SERVICE + "replica = 2\n"})
    failure = outcome_of(hook.node, hook.call)
    assert failure.startswith("shop: failed to deploy main of http://")
    assert "replica" in failure
    assert "webhook-failed" in hook.node.cli("alerts").good().out
    assert response(hook.node) == "module"

    repository.commit({"service.toml": SERVICE, "hello.wat": HELLO_WAT.replace("nmodule", "nsecond")})
    host.before_fetch = lambda: hook.node.post("/v1/services/shop/hello/stop")
    assert hook.call().status == 202
    until(lambda: "superseded by a stop" in events(hook.node, "webhook.failed")[-1], "the later change wins")
    assert hook.node.service("shop/hello")["is_stopped"]


@pytest.mark.medium
def test_gitlab_signs_with_its_own_token_and_revoking_the_creator_disables_the_webhook(hook, host):
    node, key, body = hook.node, bytes(range(32)), b'{"ref": "refs/heads/main"}'
    token = (
        node.cli("token", "create", "--api", "ci", "--role", "deployer", "--project", "shop", "--json")
        .good()
        .json()["token"]
    )
    options = ("--name", "lab", "--domain", DOMAIN, "--project", "shop", "--credentials", "git", "--token", token)
    node.cli("webhook", "create", host.address("shop/.git"), *options).good()

    def push():
        sent = str(int(time.time()))
        signature = base64.b64encode(hmac.digest(key, f"id-1.{sent}.".encode() + body, "sha256")).decode()
        signed = {"webhook-id": "id-1", "webhook-timestamp": sent, "webhook-signature": f"v1,{signature}"}
        headers = {"host": DOMAIN, "x-gitlab-event": "Push Hook", **signed}
        return fetch(node.ingress, "POST", "/.well-known/orca/lab", body=body, headers=headers)

    assert "signing token" in push().json()["error"]["hint"]
    node.cli("secrets", "set", "shop/webhook.lab", stdin=b"whsec_" + base64.b64encode(key) + b"\n").good()
    assert push().status == 202
    until(lambda: any(one.startswith("lab: ") for one in events(node, "webhook.deployed")), "the branch is deployed")

    (disabled,) = node.cli("token", "revoke", "ci", "--json").good().json()["webhooks"]
    assert (disabled["id"], disabled["is_disabled"]) == ("lab", True)
    node.cli("token", "create", "--api", "ci").good()
    for denied in (push(), fetch(node.api, "POST", "/v1/webhooks/lab/run")):
        assert denied.status == 403
        assert "revoked" in denied.json()["error"]["message"]
    states = {line.split()[0]: line.split()[-1] for line in node.cli("webhook").good().out.splitlines()}
    assert (states["lab"], states["shop"]) == ("disabled", "active")
    assert "disabled webhook lab" in node.cli("token", "revoke", "ci").good().out
    node.cli("webhook", "rm", "lab").good()
