"""A revision is one exact image: real Docker and a real registry."""

import hashlib
import json
from unittest import mock

import pytest

from node.runtime.docker.image.inventory import ImageInventory
from tests.process.daemon.repository import Repository
from tests.support.daemon import running_node
from tests.support.http_client import fetch
from tests.support.image_app import App, list_images
from tests.support.images import WEB_IMAGE, docker, ensure_image
from tests.support.loopback_registry import needs_registry, running_registries, self_signed_registry, watched_registry
from tests.support.waiting import pause, until

pytestmark = [pytest.mark.docker, pytest.mark.long]
BUILD = 'build = "./src"'
QUICK_COLLECTION = "[store]\nunused_images_kept_s = 3.0\n"


@pytest.fixture
def app(tmp_path, node):
    made = App(tmp_path / "app")
    yield made
    node.cli("rm", "-y", made.id)
    made.clean()


@pytest.fixture(scope="module")
def registry():
    with running_registries() as made:
        yield made.open


def versions(node, app):
    """What each replica that is meant to run has in /version."""
    labels = [f"label=orca.allocation={one['id']}" for one in node.copies(app.id)]
    return [docker("exec", docker("ps", "-qf", label).strip(), "cat", "/version") for label in labels]


def digest(node, app):
    return node.service(app.id)["image_digest"]


def test_preview_of_a_running_project_gets_its_image_although_the_tag_has_moved(node, app):
    app.source("one")
    app.build(app.image)
    app.service(f'image = "{app.image}"', 'pull = "never"')
    node.cli(*app.args()).good()
    app.source("two")
    app.build(app.image)

    # A sealed preview would wait for firewall rules, which a node that shares its host may be unable to set.
    preview = App(app.path)
    reply = node.post(f"/v1/projects/{app.project}/previews", {"name": preview.project, "allows": ["outgoing"]})
    assert reply.status == 202, reply.text
    node.wait_ready(preview.id)
    assert versions(node, preview) == ["one"]
    node.cli("down", preview.project, "--volumes", "--yes").good()


def test_changed_source_is_deployed_and_unchanged_source_is_not(node, app):
    repository = Repository(app.path)
    app.source("one")
    app.service(BUILD)
    node.cli(*app.args()).good()
    first = digest(node, app)
    assert first[:20] in node.cli(*app.args("plan"), "--exit-code").good().out
    assert "unchanged" in node.cli(*app.args()).good().err

    (app.path / "src/notes").write_text("not copied into the image")
    assert "unchanged" in node.cli(*app.args()).good().err
    node.cli(*app.args("plan"), "--exit-code").good()

    app.source("two")
    plan = node.cli(*app.args("plan"), "--exit-code")
    assert (plan.code, "to be built" in plan.out) == (10, True), plan
    node.cli(*app.args()).good()
    assert versions(node, app) == ["two"]
    history = node.cli("history", app.id).good().out
    assert first[:20] in history
    assert digest(node, app)[:20] in history

    repository.commit({})
    assert "unchanged" in repository.push(node, project=app.project).good()
    repository.commit({"src/version": "three"})
    repository.push(node, project=app.project).good()
    assert versions(node, app) == ["three"]

    node.cli("rollback", app.id).good()
    spec = node.get(f"/v1/services/{app.id}").json()["spec"]
    assert node.post("/v1/deploys", {"specs": [spec]}).json()["changes"][0]["action"] == "nothing"
    assert versions(node, app) == ["two"]


def test_changed_base_image_is_deployed(node, app):
    base = f"{app.project}-base:1"
    for word in ("old", "new"):
        app.source("base", more=f"ENV BASE={word}\n")
        app.build(base)
        app.source("one", base=base)
        app.service(BUILD)
        assert node.cli(*app.args("plan"), "--exit-code").code == 10
        node.cli(*app.args()).good()
    assert "BASE=new" in node.cli("exec", app.id, "--", "env").good().out


def test_every_later_start_runs_the_pinned_image_after_its_tag_moved(node, app):
    app.source("one")
    app.build(app.image)
    app.service(f'image = "{app.image}"', 'pull = "never"')
    node.cli(*app.args()).good()
    app.source("two")
    app.build(app.image)

    (removed,) = node.containers(service=app.id)
    docker("rm", "-f", removed)
    until(lambda: node.containers(service=app.id), "the replica is healed")
    assert versions(node, app) == ["one"]
    node.cli("restart", app.id).good()
    node.cli("scale", f"{app.id}=2").good()
    assert versions(node, app) == ["one", "one"]
    assert node.cli("run", app.id, "--", "grep", "", "/version").good().out.strip() == "one"

    node.cli(*app.args()).good()
    assert versions(node, app) == ["two"]


def test_api_hides_pins_in_specs_and_ignores_those_of_clients(node, app):
    app.source("one", more='VOLUME ["/b/", "/a//c"]\n')
    app.build(app.image)
    app.service(f'image = "{app.image}"', 'pull = "never"', "replicas = 0")
    node.cli(*app.args()).good()
    reply = node.get(f"/v1/services/{app.id}").json()
    assert reply["service"]["image_volumes"] == ["/a/c", "/b"]
    assert not {"digest", "volumes", "origin"} & set(reply["spec"]["source"])
    stale = reply["service"]["image_digest"]
    reply["spec"]["source"] |= {"image": WEB_IMAGE, "digest": stale, "volumes": ["/x"]}
    assert node.post("/v1/deploys", {"specs": [reply["spec"]]}).status < 300
    assert digest(node, app) not in ("", stale)
    assert node.service(app.id)["image_volumes"] == []


def test_image_that_appears_after_the_deploy_is_pinned_in_place(node, app):
    app.source("one")
    lines = (f'image = "{app.image}"', 'pull = "never"')
    app.service(*lines)
    assert "cannot resolve image" in node.cli(*app.args(), "-d").good().err
    app.build(app.image)
    node.wait_rollout(app.id, "completed")
    until(lambda: digest(node, app), "the revision is pinned")
    (container,) = node.containers(service=app.id)
    assert node.service(app.id)["revision"] == 1
    assert "unchanged" in node.cli(*app.args()).good().err
    app.service(*lines, "replicas = 2")
    node.cli(*app.args()).good()
    assert container in node.containers(service=app.id)
    assert len(node.containers(service=app.id)) == 2


@needs_registry
def test_repushed_tag_is_deployed_and_rollback_pulls_the_old_digest(node, app):
    with running_registries() as registries:
        tag = f"{registries.open}/{app.project}:latest"
        app.source("one")
        first = app.publish(tag)
        app.service(f'image = "{tag}"', 'pull = "always"')
        assert first in node.cli(*app.args("plan")).good().out
        assert not app.images(), "a plan pulls nothing"
        node.cli(*app.args()).good()
        (old,) = app.images()
        assert "unchanged" in node.cli(*app.args()).good().err
        app.source("two")
        second = app.publish(tag)
        node.cli(*app.args()).good()
        assert (versions(node, app), digest(node, app)) == (["two"], second)
        until(lambda: len(node.containers(service=app.id, every=True)) == 1, "the old container is removed")
        docker("rmi", "-f", old)
        node.cli("rollback", app.id).good()
        assert (versions(node, app), digest(node, app)) == (["one"], first)
    failed = node.cli(*app.args())
    assert (failed.code, "cannot check whether image" in failed.err) == (1, True), failed
    node.cli("restart", app.id).good()
    assert versions(node, app) == ["one"]


@needs_registry
def test_multi_platform_image_is_pinned_to_its_manifest_list(node, app, registry, monkeypatch):
    monkeypatch.setenv("BUILDX_NO_DEFAULT_ATTESTATIONS", "1")  # or the containerd store pushes an index for each image
    port, media = int(registry.rpartition(":")[2]), "application/vnd.docker.distribution.manifest"
    own, entries = docker("version", "--format", "{{.Server.Arch}}").strip(), []
    accepted = f"{media}.v2+json, application/vnd.oci.image.manifest.v1+json"
    for architecture in ("mips64le", own):
        app.source(architecture, more=f"VOLUME /{architecture}\n")
        pushed = app.publish(f"{registry}/{app.project}:{architecture}")
        body = fetch(port, "GET", f"/v2/{app.project}/manifests/{pushed}", headers={"accept": accepted}).body
        platform = {"os": "linux", "architecture": architecture}
        entries.append(
            {"mediaType": json.loads(body)["mediaType"], "size": len(body), "digest": pushed, "platform": platform}
        )
    index = json.dumps({"schemaVersion": 2, "mediaType": f"{media}.list.v2+json", "manifests": entries}).encode()
    headers = {"content-type": f"{media}.list.v2+json"}
    assert fetch(port, "PUT", f"/v2/{app.project}/manifests/all", body=index, headers=headers).status == 201
    app.service(f'image = "{registry}/{app.project}:all"')
    node.cli(*app.args()).good()
    assert digest(node, app) == f"sha256:{hashlib.sha256(index).hexdigest()}"
    assert node.service(app.id)["image_volumes"] == [f"/{own}"]
    assert versions(node, app) == [own]

    entries[0]["platform"]["architecture"] = "s390x"
    index = json.dumps({"schemaVersion": 2, "mediaType": f"{media}.list.v2+json", "manifests": entries[:1]}).encode()
    assert fetch(port, "PUT", f"/v2/{app.project}/manifests/foreign", body=index, headers=headers).status == 201
    app.service(f'image = "{registry}/{app.project}:foreign"')
    rejected = node.cli(*app.args())
    assert rejected.code, rejected
    assert f"is {own}, but the image is only for s390x" in rejected.out + rejected.err
    assert versions(node, app) == [own]


@needs_registry
def test_collection_removes_only_orcas_images_that_no_cluster_needs(app, registry):
    pulled, users = f"{registry}/{app.project}:1", f"{app.project}-users:1"
    app.source("pulled")
    app.publish(pulled)
    app.source("the user's")
    app.build(users)
    before = app.images()
    with running_node(config=QUICK_COLLECTION) as first, running_node(config=QUICK_COLLECTION) as second:
        app.service(f'image = "{pulled}"')
        first.cli(*app.args()).good()
        shared = app.images() - before
        app.service(f'image = "{pulled}"', "replicas = 0")
        second.cli(*app.args()).good()
        app.source("built", base=users, more=f"ENV STAGE=1\nFROM {users}\nCOPY --from=0 /version /copy\nENV A=1\n")
        for line in (BUILD, f'image = "{users}"'):
            app.service(line, "replicas = 0")
            first.cli(*app.args()).good()
        docker("tag", ensure_image(), users)  # the user's image is now an untagged parent of Orca's
        retained = app.images()
        pause(5)
        assert app.images() == retained
        first.cli("rm", "-y", app.id).good()
        until(lambda: app.images() == before | shared, "the built image and its stages are collected")
        pause(2)
        assert app.images() == before | shared
        second.cli("rm", "-y", app.id).good()
        until(lambda: app.images() == before, "the pulled image is collected")
    docker("rmi", users)


def test_users_image_outlives_its_rebuilt_tag_and_the_service(app):
    with running_node(config=QUICK_COLLECTION) as node:
        app.source("one")
        first = app.build(app.image)
        app.service(f'image = "{app.image}"', 'pull = "never"')
        node.cli(*app.args()).good()
        app.source("two")
        second = app.build(app.image)
        node.cli("rm", "-y", app.id).good()
        until(lambda: not list_images("-q", f"orca.invalid/{node.cluster}/*"), "the node removes its tags")
        assert {first, second} <= app.images()


async def test_image_listing_that_races_with_a_deletion_is_repeated(autojump_clock):
    inventory = ImageInventory(None, None, "cluster", "node")
    with mock.patch.object(inventory, "_call", side_effect=[None, None, [{"Id": "sha256:1"}]]) as call:
        assert await inventory.ids() == {"sha256:1"}
    assert call.call_args.kwargs == {"tolerate": (404,)}


@pytest.mark.parametrize("image", ["Not/Valid:1", "a/../b", "a@b", "a:b:c", "a/./b", "a/"])
def test_invalid_image_name_is_left_for_the_rollout_to_report(node, image):
    source = {"type": "container", "image": image, "pull": "never"}
    reply = node.post("/v1/plan", {"specs": [{"name": "odd", "source": source}]})
    assert "cannot resolve image" in reply.json()["warnings"][0]


@needs_registry
def test_registry_that_only_the_engine_can_reach_is_resolved_through_it(node, app, tmp_path):
    with self_signed_registry(tmp_path) as address:
        tag = f"{address}/{app.project}:1"
        app.source("one", more="VOLUME /data\n")
        pushed = app.publish(tag)
        app.service(f'image = "{tag}"', 'pull = "always"', "replicas = 0")
        assert pushed in node.cli(*app.args("plan")).good().out
        assert not app.images()
        node.cli(*app.args()).good()
        assert (digest(node, app), node.service(app.id)["image_volumes"]) == (pushed, ["/data"])
        assert "unchanged" in node.cli(*app.args()).good().err


def tag_manifest_list(registry, app, digests):
    """Point the tag `all` at a list of the published `digests`, by architecture."""
    port = int(registry.rpartition(":")[2])
    media = "application/vnd.docker.distribution.manifest"
    accepted = f"{media}.v2+json, application/vnd.oci.image.manifest.v1+json"
    entries = []
    for architecture, pushed in digests.items():
        body = fetch(port, "GET", f"/v2/{app.project}/manifests/{pushed}", headers={"accept": accepted}).body
        entry = {"mediaType": json.loads(body)["mediaType"], "size": len(body), "digest": pushed}
        entries.append(entry | {"platform": {"os": "linux", "architecture": architecture}})

    index = json.dumps({"schemaVersion": 2, "mediaType": f"{media}.list.v2+json", "manifests": entries}).encode()
    headers = {"content-type": f"{media}.list.v2+json"}
    assert fetch(port, "PUT", f"/v2/{app.project}/manifests/all", body=index, headers=headers).status == 201


@needs_registry
def test_followed_tag_costs_one_head_and_only_the_clusters_platform_counts(node, app, registry, monkeypatch):
    monkeypatch.setenv("BUILDX_NO_DEFAULT_ATTESTATIONS", "1")
    own = docker("version", "--format", "{{.Server.Arch}}").strip()
    app.source("one")
    one = app.publish(f"{registry}/{app.project}:1")
    app.source("two")
    two = app.publish(f"{registry}/{app.project}:2")

    def check():
        return node.post(f"/v1/projects/{app.project}/updates/check", {}).json()["images"][0]

    with watched_registry(registry) as watched:
        tag_manifest_list(registry, app, {own: one, "s390x": one})
        app.service(f'image = "{watched.address}/{app.project}:all"', 'pull = "always"', 'updates = "auto"')
        node.cli(*app.args()).good()
        until(lambda: node.get("/v1/updates").json()["images"][0]["checked_at_ms"], "the leader has checked the tag")
        containers = node.containers(service=app.id)

        tag_manifest_list(registry, app, {own: one, "s390x": two})
        assert check()["state"] == "unchanged"
        assert "unchanged" in node.cli(*app.args()).good().err
        watched.requests.clear()
        assert check()["state"] == "unchanged"
        assert watched.requests == [("HEAD", f"/v2/{app.project}/manifests/all")]

        watched.is_limited = True
        limited = check()
        assert limited["text"].startswith("not checked: ")
        assert "rate limit" in limited["text"]
        watched.is_limited = False

        watched.admits_only_docker = True
        assert check()["state"] == "unchanged"
        watched.admits_only_docker = False

        tag_manifest_list(registry, app, {own: two})
        assert "due at" in node.cli("updates", "check").good().out
        assert "refused: skipped by" in node.cli("updates", "skip", app.project).good().out
        assert "--retry" in node.cli(*app.args()).good().err
        assert node.containers(service=app.id) == containers
