"""Tell when the cluster's CAs expire. Unlike a node's certificate, a CA is replaced only on command. No I/O."""

from functools import lru_cache
from typing import NamedTuple

from consensus.state.cluster import ClusterState
from node.cluster.pki.cluster_ca import lifetime_of, load_certificate
from node.cluster.pki.rotation_policy import signing_authority
from orca.model.units import WallMs


class CaEnds(NamedTuple):
    """The expiry of the signing cluster CA and of the ingress CA; None for one that does not exist yet."""

    cluster_ms: WallMs | None
    ingress_ms: WallMs | None


def ca_ends(state: ClusterState) -> CaEnds:
    """Return when the CAs in `state` expire."""
    records = (signing_authority(state), state.ingress_authority)
    return CaEnds(*(None if record is None else _ends_at_ms(record.certificate) for record in records))


@lru_cache(maxsize=4)
def _ends_at_ms(certificate: bytes) -> WallMs:
    return lifetime_of(load_certificate(certificate))[1]
