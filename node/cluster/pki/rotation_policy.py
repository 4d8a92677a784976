"""Derive pending data key and CA work from the cluster state. No I/O."""

from collections.abc import Mapping

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.records.access import AuthorityRecord
from orca.model.access.roles_and_ca_states import AuthorityState, NodeRole
from orca.model.ids import NodeId


def signing_authority(state: ClusterState) -> AuthorityRecord | None:
    """Return the CA that currently signs."""
    return next((one for one in state.authorities.values() if one.state is AuthorityState.SIGNING), None)


class Wrapping(msgspec.Struct, frozen=True, kw_only=True):
    """The nodes that must gain or lose access to data key `version`."""

    version: int
    wrap_for: Mapping[NodeId, bytes]
    unwrap: tuple[NodeId, ...] = ()


def wrappings_due(state: ClusterState) -> list[Wrapping]:
    """Return the changes that give all members with a wrap key, and no other node, access to every data key."""
    due = []
    members = {node: one.wrap_key for node, one in state.nodes.items() if one.role is NodeRole.MEMBER and one.wrap_key}
    for version, key in sorted(state.data_keys.items()):
        missing = {node: wrap_key for node, wrap_key in members.items() if node not in key.wrapped}
        surplus = tuple(
            node for node in key.wrapped if node in state.nodes and state.nodes[node].role is not NodeRole.MEMBER
        )
        if missing or surplus:
            due.append(Wrapping(version=version, wrap_for=missing, unwrap=surplus))
    return due


def is_wrapper(
    state: ClusterState, version: int, node: NodeId, leader: NodeId | None, alive: frozenset[NodeId]
) -> bool:
    """Return whether `node` should wrap a data key: the leader if it has the key, else the first live node that has."""
    able = state.data_keys[version].wrapped
    if node not in able:
        return False
    if leader in able:
        return node == leader
    return node == min((one for one in able if one == node or one in alive), default=node)


class CaRotation(msgspec.Struct, frozen=True, kw_only=True):
    """Progress of a CA rotation.

    `follow`: the newest CA, which should start signing. `drop`: CAs that are no longer needed. `waiting`: names of the
    nodes without a certificate from the signing CA.
    """

    follow: str = ""
    drop: tuple[str, ...] = ()
    waiting: tuple[str, ...] = ()


def ca_rotation_of(state: ClusterState) -> CaRotation:
    """Return the remaining steps of a CA rotation."""
    signing = signing_authority(state)
    if signing is None or len(state.authorities) < 2:
        return CaRotation()
    newest = max(state.authorities.values(), key=lambda one: (one.created_at_ms, one.fingerprint))
    waiting = tuple(
        sorted(
            one.name
            for one in state.nodes.values()
            if not any(certificate.authority == signing.fingerprint for certificate in one.certificates)
        )
    )
    if newest.fingerprint != signing.fingerprint:
        return CaRotation(follow=newest.fingerprint, waiting=waiting)
    older = tuple(sorted(one for one in state.authorities if one != signing.fingerprint))
    return CaRotation(drop=() if waiting else older, waiting=waiting)
