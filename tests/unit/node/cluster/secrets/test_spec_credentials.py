"""Stored specs are revealed for another deploy together with the list of their credentials."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from node.cluster.secrets.spec_credentials import SpecCredentials
from orca.errors import NotAvailableError
from orca.model.deploys.requests import DeployRequest
from orca.model.images.pins import ImagePin, with_pin
from tests.support.consensus.desired_state import make_spec


def credentials_with(load):
    return SpecCredentials(ClusterState, SimpleNamespace(load=load, get=lambda _version: bytes(32)))


async def test_deploy_has_the_specs_as_written_and_lists_each_credential_once():
    async def load(_versions):
        pass

    credentials = credentials_with(load)
    ciphertext = credentials.encrypt("default", "hunter22", 1)
    web = make_spec("web", env={"URL": f"db://ann:{ciphertext}@db"})
    db = make_spec("db", env={"PHRASE": ciphertext})
    stored = [with_pin(web, ImagePin(digest="sha256:0")), replace(db, holds_calls=True)]

    deploy = await credentials.reveal_for_deploy("default", stored)

    written = (make_spec("web", env={"URL": "db://ann:hunter22@db"}), make_spec("db", env={"PHRASE": "hunter22"}))
    assert deploy == DeployRequest(specs=written, credentials=("hunter22",), keep_images=True)
    assert "hunter22" not in repr(deploy)


async def test_node_without_the_key_makes_no_deploy():
    async def load(_versions):
        raise NotAvailableError("no voter responds")

    credentials = credentials_with(load)
    stored = make_spec(env={"PHRASE": credentials.encrypt("default", "hunter22", 1)})

    with pytest.raises(NotAvailableError):
        await credentials.reveal_for_deploy("default", [stored])
