"""Secrets over a real mesh: a worker gets what its own replicas use, and nothing else."""

import random
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

from consensus.state.commands import (
    ClaimOrder,
    CreateWebhook,
    EncryptedEntry,
    IssuedCertificate,
    PutIssuer,
    SettleOrder,
)
from node.cluster.secrets import SecretSharing, SecretValues
from node.mesh.driver import Mesh, MeshAddress
from node.mesh.stream_purpose import Purpose
from orca.errors import ForbiddenError, NotAvailableError
from orca.model.ids import NodeId, SecretId
from orca.model.secrets.references import ACME_PROJECT, certificate_secret, secret_id
from orca.model.units import WallMs
from tests.support.consensus.state.command_builders import done
from tests.support.node.cluster.secrets.vault import HERE, Group, OneKeyVault
from tests.support.node.mesh.credentials import TrustedCluster
from tests.unit.node.cluster.secrets.test_resolver import DB, REPLICA, SHARED, SPEC, placed, sealed

MEMBER, WORKER = NodeId("n-member"), NodeId("n-worker")


@pytest.fixture
def cluster() -> Iterator[TrustedCluster]:
    made = TrustedCluster()
    yield made
    made.close()


@asynccontextmanager
async def worker_of(cluster: TrustedCluster, group: Group, vault: OneKeyVault) -> AsyncIterator[SecretValues]:
    """What a worker without a key has of a member with `vault`; both follow the state of `group`."""
    places: dict[NodeId, MeshAddress] = {}
    made: dict[NodeId, SecretValues] = {}
    async with trio.open_nursery() as nursery:
        for node, own in ((MEMBER, vault), (WORKER, OneKeyVault(is_shut=True))):
            mesh = Mesh(node, random.Random(1), address_of=places.get, credentials=cluster.credentials(node))
            sharing = SecretSharing(lambda: group.state, mesh, members=lambda: [MEMBER], values=partial(made.get, node))
            made[node] = SecretValues(lambda: group.state, own, sharing)
            places[node] = await nursery.start(partial(mesh.run, {Purpose.SECRETS: sharing.serve}, "127.0.0.1", 0))
        yield made[WORKER]
        nursery.cancel_scope.cancel()


async def test_worker_gets_the_secrets_of_its_assigned_replica(cluster: TrustedCluster) -> None:
    vault = OneKeyVault()
    group = sealed(vault, {DB: b"x", SHARED: b"\x00y"})
    placed(group, node=WORKER)
    async with worker_of(cluster, group, vault) as values:
        assert await values.of(REPLICA, SPEC) == {"db": b"x", "key": b"\x00y"}


async def test_worker_without_the_replica_is_denied_with_a_reason(cluster: TrustedCluster) -> None:
    vault = OneKeyVault()
    group = sealed(vault, {DB: b"x", SHARED: b"y"})
    placed(group, node=MEMBER)
    async with worker_of(cluster, group, vault) as values:
        with pytest.raises(NotAvailableError, match=r"n-worker .* not assigned"):
            await values.of(REPLICA, SPEC)


async def test_no_request_gets_more_than_the_spec_of_its_replica_uses(cluster: TrustedCluster) -> None:
    vault = OneKeyVault()
    other = SecretId("shop/other")
    group = sealed(vault, {DB: b"x", SHARED: b"y", other: b"z"})
    placed(group, node=WORKER)
    async with worker_of(cluster, group, vault) as values:
        asked = values._peers.ask(REPLICA, (DB, other))
        with pytest.raises((ForbiddenError, NotAvailableError), match=r"shop/other: .* does not use"):
            await asked


async def test_worker_gets_public_certificates_but_not_the_acme_account(
    cluster: TrustedCluster,
) -> None:
    vault = OneKeyVault()
    account, shop = secret_id(ACME_PROJECT, "account-1"), certificate_secret("shop.example")
    group = sealed(vault, {account: b"the key"})
    done(group.cluster, PutIssuer, directory="https://ca.example/dir")
    key_version, ciphertext = vault.seal(shop, b"a chain")
    entry = EncryptedEntry(secret=shop, key_version=key_version, ciphertext=ciphertext)
    at_ms = WallMs(group.cluster.at_ms)
    issued = IssuedCertificate(sealed=entry, issuer="CA", until_ms=at_ms)
    for command in (
        ClaimOrder(domain="shop.example", node=HERE, at_ms=at_ms),
        SettleOrder(domain="shop.example", node=HERE, next_at_ms=at_ms, issued=issued, at_ms=at_ms),
    ):
        assert not group.cluster.apply(command).error
    async with worker_of(cluster, group, vault) as values:
        assert await values.of_own(shop) == b"a chain"
        with pytest.raises(NotAvailableError, match="not a certificate"):
            await values.of_own(account)


async def test_worker_gets_webhook_signing_secrets(cluster: TrustedCluster) -> None:
    """Git hosts may call it as any node."""
    vault = OneKeyVault()
    group = sealed(vault, {DB: b"the proof", SHARED: b"y"})
    hook = {"webhook": "shop", "project": "shop", "repository": "https://git.example/shop", "branch": "main"}
    async with worker_of(cluster, group, vault) as values:
        with pytest.raises(NotAvailableError, match="webhook secret"):
            await values.of_own(DB)
        done(group.cluster, CreateWebhook, **hook, domain="example.com", secret=DB)
        assert await values.of_own(DB) == b"the proof"
