"""Credential keys, and revisions that are encrypted after their deploy."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import AdmitNode, PinImage
from consensus.state.commands.spec_credentials import AddCredentialKey, EncryptedRevision, EncryptRevisions, key_secret
from consensus.state.records.secrets import DataKeyRecord
from node.services.request_to_command import template_for
from orca.model.images.pins import ImagePin, with_pin
from orca.model.secrets.references import is_internal
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World

PLAIN = make_spec(env={"PASSWORD": "hunter2"})
ENCRYPTED = replace(PLAIN, env={"PASSWORD": "\x001.ciphertext\x00"})


@pytest.fixture
def world():
    made = World()
    made.put(PLAIN)
    made.think_all()
    return made


def encrypt(world, **changes):
    old = world.record().current
    new = EncryptedRevision(revision=old.revision, created_at_ms=old.at_ms, template=old.template, spec=ENCRYPTED)
    return world.apply(EncryptRevisions(at_ms=1, service=PLAIN.id, revisions=(replace(new, **changes),)))


def test_encrypted_revision_keeps_its_replicas_and_template(world):
    before, replicas = world.record().current, world.copies()
    encrypt(world)
    world.think_all()
    assert (world.record().current, world.copies()) == (replace(before, spec=ENCRYPTED), replicas)
    assert template_for(world.record(), replace(ENCRYPTED, replicas=5)) == before.template


def test_encryption_keeps_a_pin_and_replica_count_that_changed_meanwhile(world):
    pin = ImagePin(digest="content:a")
    world.apply(PinImage(at_ms=1, service=PLAIN.id, template=world.record().current.template, pin=pin))
    encrypt(world, spec=replace(ENCRYPTED, replicas=7))
    assert world.record().spec == with_pin(ENCRYPTED, pin)


def test_revision_of_a_recreated_service_is_not_overwritten(world):
    encrypt(world, created_at_ms=world.record().current.at_ms + 1)
    assert world.record().spec == PLAIN


def test_credential_key_is_never_replaced(world):
    world.apply(AdmitNode(node="n-9", name="nine", at_ms=1))
    world.state.data_keys[1] = DataKeyRecord(version=1, created_at_ms=0, wrapped={"n-9": b"key"})
    for content in (b"a", b"b"):
        assert not world.apply(AddCredentialKey(at_ms=1, version=1, ciphertext=content * 60)).error
    assert world.state.secrets[key_secret(1)].ciphertext == b"a" * 60
    assert is_internal(key_secret(1))
