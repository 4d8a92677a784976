"""Notification channels and delivery state: claimed by one node at a time, settled and cleaned up."""

from typing import Any

import pytest

from consensus.state.cluster import Outcome
from consensus.state.commands import (
    AdmitNode,
    ClaimNotifications,
    DeleteSecrets,
    EncryptedEntry,
    NotificationEntry,
    PutChannel,
    PutDataKey,
    PutSecrets,
    RemoveChannel,
    SettleNotifications,
)
from consensus.state.handlers.alerts.notifications import CLAIM_MS
from consensus.state.records.alerts import NotificationRecord, notification_key
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from orca.model.events import Severity
from orca.model.ids import ChannelName, NodeId, SecretId
from orca.model.units import WallMs
from tests.support.consensus.desired_state import Cluster

OPS, N1, N2 = ChannelName("ops"), NodeId("n-1"), NodeId("n-2")
URL = SecretId("/notify.ops")
LOOP = "crash-loop:default/web"


class Told(Cluster):
    """A cluster of two nodes with a channel and its address."""

    def __init__(self) -> None:
        super().__init__()
        for node in (N1, N2):
            self.apply(AdmitNode(node=node, name=node, at_ms=WallMs(1)))
        self.apply(PutDataKey(version=1, wrapped={N1: b"w"}, **self._stamp()))
        sealed = EncryptedEntry(secret=URL, key_version=1, ciphertext=b"x" * 40)
        assert not self.apply(PutSecrets(entries=(sealed,), **self._stamp())).error
        assert not self.put_channel().error

    def put_channel(self, name: str = "ops", **fields: Any) -> Outcome:
        return self.apply(PutChannel(channel=ChannelName(name), **{"secret": URL, **self._stamp(), **fields}))

    def claim(self, node: NodeId = N1, *, alert: str = LOOP, is_firing: bool = True) -> str:
        entry = NotificationEntry(alert=alert, is_firing=is_firing, severity=Severity.ERROR, since_ms=WallMs(5))
        command = ClaimNotifications(channel=OPS, node=node, entries=(entry,), at_ms=WallMs(self.at_ms))
        return self.apply(command).error

    def settle(self, node: NodeId = N1, alert: str = LOOP) -> None:
        self.apply(SettleNotifications(channel=OPS, node=node, alerts=(alert,), at_ms=WallMs(self.at_ms)))

    def notice(self) -> NotificationRecord | None:
        return self.state.notices.get(notification_key(OPS, LOOP))


def test_notification_claim_is_exclusive_until_it_expires() -> None:
    cluster = Told()
    assert not cluster.claim(N1)
    assert cluster.claim(N2) == "conflict"
    assert not cluster.claim(N1), "its own it may repeat"
    cluster.at_ms += CLAIM_MS
    assert not cluster.claim(N2)
    cluster.settle(N1)
    assert (lost := cluster.notice()) is not None
    assert lost.told is None, "it lost its claim"
    cluster.settle(N2)
    assert (settled := cluster.notice()) is not None
    assert settled.told is not None
    assert settled.claim is None


def test_notified_resolution_leaves_no_state() -> None:
    cluster = Told()
    cluster.claim()
    cluster.settle()
    revision = cluster.state.revision
    cluster.claim(is_firing=False)
    assert (waiting := cluster.notice()) is not None
    assert waiting.told is not None, "until it is settled it counts as told that it fires"
    cluster.settle()
    assert cluster.notice() is None
    assert cluster.state.revision == revision, "nobody has to act on that"


def test_removed_channel_drops_its_delivery_state() -> None:
    cluster = Told()
    cluster.claim()
    assert decode_snapshot(encode_snapshot(cluster.state)).notices == cluster.state.notices
    assert not cluster.apply(RemoveChannel(channel=OPS, **cluster._stamp())).error
    assert not cluster.state.notices
    assert cluster.claim() == "not_found"
    assert [one.subject for one in cluster.state.audit.values()][-1] == "channel ops"


def test_address_stays_as_long_as_a_channel_needs_it() -> None:
    cluster = Told()
    kept = cluster.apply(DeleteSecrets(secrets=(URL,), **cluster._stamp()))
    assert kept.error == "conflict"
    assert "the channel ops" in kept.message
    cluster.apply(RemoveChannel(channel=OPS, **cluster._stamp()))
    assert not cluster.apply(DeleteSecrets(secrets=(URL,), **cluster._stamp())).error


def test_updated_channel_keeps_its_creator_and_delivery_state() -> None:
    cluster = Told()
    cluster.claim()
    assert not cluster.put_channel(severity=Severity.ERROR, actor="bob").error
    assert cluster.state.channels[OPS].created_by != "bob"
    assert cluster.state.channels[OPS].severity is Severity.ERROR
    assert cluster.notice() is not None


@pytest.mark.parametrize(
    ("name", "fields", "error"),
    [
        ("a b", {}, "invalid_request"),
        ("", {}, "invalid_request"),
        ("x" * 65, {}, "invalid_request"),
        ("web", {"secret": SecretId("/nothing")}, "not_found"),
    ],
)
def test_invalid_channel_is_rejected(name: str, fields: dict[str, Any], error: str) -> None:
    assert Told().put_channel(name, **fields).error == error


def test_unknown_node_cannot_claim_notifications() -> None:
    assert Told().claim(NodeId("n-9")) == "forbidden"
