"""Record a rotated gossip key in the cluster state, and look up the primary key."""

import base64
from typing import Protocol

import msgspec

from gossip.membership_interface import KeyOperation
from gossip.membership_interface import Membership as Members
from gossip.serf import RotationEnded
from node.cluster.membership.keyring import GossipKeyring
from orca.errors import ConflictError, InvalidRequestError, NotAvailableError, OrcaError


class KeyLedger(Protocol):
    """Distributes the key to nodes that gossip does not reach; see `node.cluster.pki.gossip_key_distribution`."""

    @property
    def version(self) -> int:
        """The version of the current key."""
        ...

    async def rotated(self, key: bytes, since: int) -> None:
        """Record that all gossip members replaced key version `since` with `key`.

        Raises ConflictError if another key was installed meanwhile. After any other error it retries in the background.
        """
        ...


async def record_key(ledger: KeyLedger, key: bytes, since: int, end: RotationEnded) -> RotationEnded:
    """Record a finished rotation in `ledger` and return the result to show to the user."""
    try:
        await ledger.rotated(key, since)
    except ConflictError as error:
        return msgspec.structs.replace(end, is_done=False, reason=error.message)
    except OrcaError as error:
        waiting = "nodes that are offline or use a Serf agent get the key once the cluster accepts writes again"
        return msgspec.structs.replace(end, reason=f"{waiting}: {error.message}")
    return end


async def primary_key(members: Members, ring: GossipKeyring, *, is_beside: bool) -> str:
    """Return the primary gossip key in base64: this node's, or that of the sidecar agents.

    Raises InvalidRequestError if gossip is not encrypted, NotAvailableError if no agent reports a key.
    """
    if is_beside:
        report = await members.change_keys(KeyOperation.LIST)
        counts = report.primary_keys or report.keys
        if not counts:
            raise NotAvailableError("the Serf agents did not report their keys", hint="try again")
        return max(counts, key=lambda key: (counts[key], key))
    if ring.codec_ring is None:
        raise InvalidRequestError(
            "there is no key: gossip is not encrypted", hint="gossip.encrypt is off in this node's configuration"
        )
    return base64.b64encode(ring.codec_ring.primary).decode()
