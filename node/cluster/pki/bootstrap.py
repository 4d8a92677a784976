"""Cluster bootstrap: the first node generates and stores the keys, then commits them to the state with retries."""

import os
from typing import Final

import structlog
import trio
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from consensus.driver import ReplicaDriver
from consensus.state.commands import AdmitNode, Command, PutDataKey
from node.cluster.pki.certificate_issuer import certificate_record
from node.cluster.pki.cluster_ca import (
    Authority,
    encode_key,
    fingerprint_of,
    key_fingerprint,
    make_authority,
    make_request,
    sign_request,
)
from node.cluster.pki.data_keys import DataKeys
from node.cluster.pki.envelope_encryption import DATA_KEY_BYTES
from node.cluster.pki.local_key_store import BootstrapKeys, KeyStore, NodeKeys, OwnTrust
from orca.errors import OrcaError
from orca.model.ids import ClusterId, RequestId
from orca.timing.clock_rng_ids import Clock

_log = structlog.get_logger("orca.trust")
RETRY_S: Final = 1.0
FOUNDER: Final = "founder"


def bootstrap_locally(
    kept: KeyStore, cluster: ClusterId, keys: NodeKeys, clock: Clock, names: tuple[str, ...] = ()
) -> OwnTrust:
    """Generate and store the CA, the data key and this node's certificate. Blocks. Existing ones are kept."""
    at_ms = clock.wall()
    key = encode_key(ec.generate_private_key(ec.SECP256R1()))
    authority = make_authority(cluster, key, serial=x509.random_serial_number(), at_ms=at_ms)
    request = make_request(cluster, keys.node, keys.tls_key)
    certificate = sign_request(
        authority, keys.node, request, serial=x509.random_serial_number(), at_ms=at_ms, names=names
    )
    own = OwnTrust(
        certificate=certificate, authorities=(authority.certificate,), gossip_key_version=1, identifies_local_users=True
    )
    made = BootstrapKeys(authority_key=key, data_key=os.urandom(DATA_KEY_BYTES), made_at_ms=at_ms)
    kept.start_founding(made, own)
    found = kept.own()
    assert found is not None, "it was just stored"
    return found


async def commit_bootstrap(
    kept: KeyStore,
    own: OwnTrust,
    keys: NodeKeys,
    data_keys: DataKeys,
    replica: ReplicaDriver,
    clock: Clock,
    introduction: AdmitNode,
) -> None:
    """Commit the bootstrap data that the state still lacks. `introduction` is this node's registration."""
    founding = kept.founding()
    if founding is None:
        return
    cluster = data_keys.cluster
    authority = Authority(cluster=cluster, certificate=own.authorities[0], key=founding.authority_key)
    while True:
        command = _next_step(replica, own, keys, data_keys, founding, authority, introduction)
        if command is None:
            break
        try:
            outcome = await replica.propose(command)
            if outcome.error:
                _log.warning("bootstrap step rejected", reason=outcome.message)
                await trio.sleep(RETRY_S)
        except OrcaError as error:
            _log.debug("bootstrap step failed; retrying", reason=error.message)
            await trio.sleep(RETRY_S)
    await kept.forget_founding()
    _log.info("cluster CA created", fingerprint=fingerprint_of(own.authorities[0]), cluster=cluster)


def _next_step(
    replica: ReplicaDriver,
    own: OwnTrust,
    keys: NodeKeys,
    data_keys: DataKeys,
    founding: BootstrapKeys,
    authority: Authority,
    introduction: AdmitNode,
) -> Command | None:
    """Return the next bootstrap command; None when the state is complete."""
    state = replica.state
    record = state.nodes.get(keys.node)
    listing = certificate_record(own.certificate, authority.fingerprint)
    if record is None or not record.key or not record.certificates:
        return AdmitNode(
            node=keys.node,
            name=introduction.name,
            at_ms=introduction.at_ms,
            addresses=introduction.addresses,
            schema=introduction.schema,
            release=introduction.release,
            key=key_fingerprint(keys.tls_key),
            wrap_key=keys.wrap_public,
            certificate=listing,
        )
    if not state.data_keys:
        wrapped = data_keys.wrap(founding.data_key, keys.wrap_public, keys.node, 1)
        return PutDataKey(
            request_id=RequestId(f"found/{keys.node}/data-key"),
            at_ms=founding.made_at_ms,
            actor=FOUNDER,
            version=1,
            wrapped={keys.node: wrapped},
        )
    if not state.authorities:
        request_id = RequestId(f"found/{keys.node}/authority")
        return data_keys.put_authority(
            authority, at_ms=founding.made_at_ms, actor=FOUNDER, request_id=request_id, founding=founding
        )
    return None
