"""Which image a deploy chooses."""

import pytest

from node.runtime.docker.engine.response_parser import read_image
from node.workloads.images.pin_policy import (
    Candidate,
    Evidence,
    Previous,
    Verdict,
    compare,
    is_same_image,
    needs_registry_consent,
)
from orca.model.images.pins import ImagePin, with_pin
from orca.model.images.references import parse_reference
from orca.model.spec.service import ImageOrigin
from tests.support.consensus.desired_state import Cluster, make_spec

RELEASED_EMPTY = "e32a262115ba1592c5bd0d296d0793e88353880404d5271b180ad424a458b1d7"


def pin(content, node="n1", digest="", **origin):
    return ImagePin(digest=digest or f"content:{content}", origin=ImageOrigin(fingerprint=content, node=node, **origin))


@pytest.mark.parametrize(
    ("found", "evidence", "since_ms", "verdict"),
    [
        (pin("b", "n2"), Evidence.USER_TAG, 200, Verdict.SAME),
        (pin("b", digest="sha256:1"), Evidence.REGISTRY, 0, Verdict.SAME),
        (pin("c", "n2", source="s"), Evidence.BUILD, 200, Verdict.REBUILT),
        (pin("c", source="s", bases={"python": "new"}), Evidence.BUILD, 200, Verdict.NEWER),
        (pin("a", "n2", source="reverted"), Evidence.BUILD, 0, Verdict.NEWER),
        (pin("a"), Evidence.USER_TAG, 0, Verdict.NEWER),
        (pin("c", "n2"), Evidence.USER_TAG, 200, Verdict.NEWER),
        (pin("c", "n2"), Evidence.USER_TAG, 50, Verdict.OUTDATED),
        (pin("c", "n2"), Evidence.MOVED_TAG, 50, Verdict.NEWER),
        (pin("c", "n2"), Evidence.OWN_TAG, 50, Verdict.OUTDATED),
        (pin("a"), Evidence.OWN_TAG, 200, Verdict.OUTDATED),
        (pin("c", "n2"), Evidence.OWN_TAG, 200, Verdict.NEWER),
    ],
)
def test_only_a_newer_image_replaces_a_pin(found, evidence, since_ms, verdict):
    previous = Previous(pin=pin("b", source="s"), since_ms=100, history=frozenset("ab"))
    assert compare(previous, Candidate(pin=found, evidence=evidence, since_ms=since_ms)) is verdict


def test_manifest_list_that_changed_for_another_platform_is_newer():
    found = Candidate(pin=pin("a", digest="sha256:2"), evidence=Evidence.REGISTRY)
    assert compare(Previous(pin=pin("a", digest="sha256:1")), found) is Verdict.NEWER


def test_fingerprint_ignores_what_differs_between_image_stores():
    def inspected(image_id, layer="sha256:1", **config):
        reply = {"Id": image_id, "Os": "linux", "Architecture": "amd64", "RootFS": {"Layers": [layer]}}
        return read_image(reply | {"Config": {"Cmd": ["sh"], **config}}).fingerprint

    classic = inspected("config", Hostname="", Image="sha256:9", User="", Labels=None, Tty=False, OnBuild=[])
    assert classic == inspected("manifest", ArgsEscaped=True)
    assert classic not in (inspected("config", "sha256:2"), inspected("config", Env=["A=1"]))


def inspected_as_empty(digit):
    digest = f"sha256:{digit * 64}"
    reply = {"Id": digest, "RepoDigests": [f"app@{digest}"], "Os": "", "Architecture": "", "RootFS": {}}
    return read_image(reply | {"Config": {"Cmd": None, "Env": None, "User": ""}})


def test_images_that_inspect_as_empty_match_only_their_own_pins():
    one, other = inspected_as_empty("1"), inspected_as_empty("2")
    for own in (pin(one.fingerprint), pin(one.fingerprint, digest=one.id), pin(RELEASED_EMPTY, digest=one.id)):
        assert one.matches(own)
        assert not other.matches(own)
    assert not one.matches(pin(RELEASED_EMPTY))


def test_pins_with_the_released_fingerprint_of_empty_images_differ_by_digest():
    old, new = pin(RELEASED_EMPTY, digest="sha256:1"), pin(RELEASED_EMPTY, digest="sha256:2")
    assert not is_same_image(old, new)
    assert compare(Previous(pin=old), Candidate(pin=new, evidence=Evidence.USER_TAG)) is Verdict.NEWER


@pytest.mark.parametrize(
    ("image", "registry", "name"),
    [
        ("nginx", "docker.io", "nginx:latest"),
        ("docker.io/library/nginx:1", "docker.io", "nginx:1"),
        ("acme/web:2@sha256:ab", "docker.io", "acme/web@sha256:ab"),
        ("localhost/web", "localhost", "localhost/web:latest"),
        ("host:5000/a/b", "host:5000", "host:5000/a/b:latest"),
    ],
)
def test_names_are_read_as_docker_reads_them(image, registry, name):
    assert (parse_reference(image).registry, parse_reference(image).name) == (registry, name)


@pytest.mark.parametrize(
    ("image", "content", "is_denied"),
    [("shop-web", "a", True), ("shop-web:latest", "newer", True), ("copy", "a", True), ("postgres", "b", False)],
)
def test_image_that_another_project_built_is_closed_to_a_limited_token(image, content, is_denied):
    cluster = Cluster()
    cluster.state.schema = 2
    built = with_pin(make_spec("web", "shop-web", project="shop"), pin("a", source="s"))
    assert not cluster.put(built, with_pin(make_spec("db", "postgres", project="shop"), pin("b"))).error
    assert needs_registry_consent(cluster.state, ("blog",), image, pin(content)) == is_denied
    assert not needs_registry_consent(cluster.state, ("blog", "shop"), image, pin(content))
