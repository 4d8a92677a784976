"""Late pins, and the rights that pins give a node."""

import pytest

from consensus.state.commands import PinImage
from node.cluster.secrets.peer_rpc import SecretRequest, authorize_peer
from node.services.request_to_command import template_for
from node.workloads.images.retention import may_fetch
from orca.errors import ForbiddenError
from orca.model.images.pins import ImagePin, pin_of, with_pin
from orca.model.images.registry_credentials import login_secret
from orca.model.spec.service import ImageOrigin, template_hash
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World

PIN = ImagePin(digest="content:a", volumes=("/data",), origin=ImageOrigin(fingerprint="a"))
OTHER = ImagePin(digest="content:b", origin=ImageOrigin(fingerprint="b"))
SPEC = make_spec(image="registry.example/web:2")


@pytest.fixture
def world():
    made = World()
    made.state.schema = 2
    made.put(make_spec(image="registry.example/web:1"))
    made.put(SPEC)
    made.think_all()
    return made


def pin(world, image):
    return world.apply(PinImage(service=SPEC.id, template=world.record().current.template, pin=image, at_ms=1))


def test_first_pin_wins_and_replaces_nothing(world):
    before = world.record().current
    pin(world, PIN)
    pin(world, OTHER)
    earlier, current = world.record().revisions
    assert (current.revision, current.template, pin_of(current.spec)) == (before.revision, before.template, PIN)
    assert pin_of(earlier.spec) == ImagePin(volumes=PIN.volumes), "a rollback keeps the data attached"
    assert template_for(world.record(), with_pin(SPEC, PIN)) == before.template
    assert template_for(world.record(), with_pin(SPEC, OTHER)) == template_hash(with_pin(SPEC, OTHER))


def test_worker_gets_only_the_image_and_logins_of_what_it_runs(world):
    pin(world, PIN)
    (allocation,) = world.copies()
    world.state.nodes.clear()
    assert may_fetch(world.state, allocation.node, PIN)
    assert not may_fetch(world.state, "idle", PIN)
    assert not may_fetch(world.state, allocation.node, ImagePin(digest=PIN.digest, origin=OTHER.origin))

    def ask(node, project):
        authorize_peer(world.state, node, SecretRequest(secrets=(login_secret("registry.example", project),)))

    ask(allocation.node, "default")
    ask("idle", None)
    for node, project in ((allocation.node, "bank"), ("idle", "default")):
        with pytest.raises(ForbiddenError):
            ask(node, project)
