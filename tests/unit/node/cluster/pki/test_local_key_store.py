"""A node's local keys and certificates: created once, stored atomically and reused after an interruption."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec
import pytest

from node.cluster.membership.gossip_state_store import GossipStore
from node.cluster.pki.join_client import _persist
from node.cluster.pki.local_key_store import KeyStore
from node.cluster.pki.messages import JoinResponse, PeerAddress
from node.cluster.pki.setup import StartupTrust
from node.store.data_directory import DataDirectory
from node.store.lmdb_environment import Environment
from node.store.node_identity import read_identity
from node.store.transaction import Database
from orca.config import GossipSection, NodeConfig
from orca.errors import ForbiddenError, StoreCorruptError
from orca.model.ids import ClusterId, NodeId
from tests.support.consensus.desired_state import CountingIds
from tests.support.node.cluster.pki.cluster import SetClock

CONFIG = NodeConfig(gossip=GossipSection(host="127.0.0.1"))


@contextmanager
def store(path: Path) -> Iterator[Environment]:
    with DataDirectory.open(path / "data") as directory, Environment.open(directory) as environment:
        yield environment


def start(environment: Environment) -> StartupTrust:
    return StartupTrust(CONFIG, environment, SetClock(), CountingIds(), "one")


def test_founder_generates_its_keys_once(tmp_path: Path) -> None:
    with store(tmp_path) as environment:
        first = start(environment)
        keys, founding = GossipStore(environment).keys(), first.kept.founding()
    with store(tmp_path) as environment:
        again = start(environment)
        assert again.own == first.own
        assert again.keys == first.keys
        assert again.identity.cluster == first.identity.cluster
        assert again.keys.node == again.identity.node
        assert GossipStore(environment).keys() == keys
        assert len(keys) == 1
        assert again.kept.founding() == founding


async def test_founder_keys_are_dropped_locally_once_replicated(tmp_path: Path) -> None:
    with store(tmp_path) as environment:
        kept = start(environment).kept
        founding = kept.founding()
        assert founding is not None
        await kept.forget_founding()
        assert kept.founding() is None
        assert start(environment).kept.founding() is None, "it is not founded twice"


def answer(cluster: str = "c-1") -> JoinResponse:
    return JoinResponse(
        cluster=ClusterId(cluster),
        certificate=b"certificate",
        authorities=(b"ca",),
        gossip_keys=(b"g" * 32,),
        gossip_key_version=3,
        peers=(PeerAddress(node=NodeId("n-9"), mesh="10.0.0.9:6881", gossip="10.0.0.9:7946"),),
    )


def test_join_keeps_identity_certificate_keys_and_peers_together(tmp_path: Path) -> None:
    with store(tmp_path) as environment:
        kept = KeyStore(environment)
        keys = kept.load_or_create_keys(CountingIds())
        _persist(environment, kept, keys.node, answer())
    with store(tmp_path) as environment:
        started = start(environment)
        assert (started.identity.node, started.identity.cluster) == (keys.node, "c-1")
        assert not started.identity.is_founder
        assert started.own.gossip_key_version == 3
        assert started.seeds == ("10.0.0.9:7946",)
        assert GossipStore(environment).keys() == (b"g" * 32,)


def test_keys_from_an_interrupted_join_are_reused(tmp_path: Path) -> None:
    with store(tmp_path) as environment:
        first = KeyStore(environment).load_or_create_keys(CountingIds())
        assert read_identity(environment) is None
    with store(tmp_path) as environment:
        assert KeyStore(environment).load_or_create_keys(CountingIds()) == first


async def test_departed_node_does_not_start_and_explains_how_to_rejoin(tmp_path: Path) -> None:
    with store(tmp_path) as environment:
        started = start(environment)
        await started.kept.save_own(msgspec.structs.replace(started.own, has_left=True))
        with pytest.raises(ForbiddenError, match="has left it") as caught:
            start(environment)
        assert "orca token create" in caught.value.hint


def test_corrupt_record_is_not_treated_as_missing(tmp_path: Path) -> None:
    with store(tmp_path) as environment:
        start(environment)
        environment.write_blocking(lambda view: view.put(Database.LOCAL, b"trust/keys", b"damaged"))
        with pytest.raises(StoreCorruptError, match="is corrupt: checksum mismatch"):
            start(environment)


def test_repr_hides_keys(tmp_path: Path) -> None:
    with store(tmp_path) as environment:
        started = start(environment)
        shown = repr(started.keys) + repr(started.kept.founding())
        assert "key=" not in shown
