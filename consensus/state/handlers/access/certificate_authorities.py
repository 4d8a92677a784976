"""Add, activate and drop the cluster's certificate authorities. Their private keys arrive encrypted."""

import hashlib
from typing import Final, assert_never

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.commands import (
    AuthorityCommand,
    DropAuthority,
    PutAuthority,
    PutIngressAuthority,
    SetSigningAuthority,
)
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    CommandRejected,
    HandlerResult,
    check_capacity,
    touch,
)
from consensus.state.records.access import AuthorityRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.access.roles_and_ca_states import AuthorityState
from orca.model.ids import StateRevision
from orca.model.units import WallMs

AUTHORITIES_MAX: Final = 4
"""The current CA, its successor, and those left by an interrupted rotation."""
CERTIFICATE_BYTES_MAX: Final = 4_096
ENCRYPTED_BYTES_MIN: Final = 12 + 16 + 1
ENCRYPTED_BYTES_MAX: Final = 4_096


def apply_authority(state: ClusterState, at: StateRevision, command: AuthorityCommand) -> HandlerResult:
    """Apply a CA command."""
    match command:
        case PutAuthority():
            _put(state, command)
        case PutIngressAuthority():
            _put_for_ingress(state, command)
        case SetSigningAuthority():
            _set_signing(state, command)
        case DropAuthority():
            _drop(state, command)
        case _:
            assert_never(command)
    touch(state, at)
    return NOTHING


def _existing(state: ClusterState, fingerprint: str) -> AuthorityRecord:
    record = state.authorities.get(fingerprint)
    if record is None:
        present = ", ".join(one[:12] for one in state.authorities) or "none"
        raise CommandRejected("not_found", f"there is no CA {fingerprint:.12}; available: {present}")
    return record


def _check_size(what: str, content: bytes) -> None:
    if len(content) > CERTIFICATE_BYTES_MAX:
        raise CommandRejected(
            "invalid_request", f"the CA's {what} has {len(content)} bytes; the limit is {CERTIFICATE_BYTES_MAX}"
        )


def _check(state: ClusterState, command: PutAuthority | PutIngressAuthority) -> None:
    _check_size("certificate", command.certificate)
    if hashlib.sha256(command.certificate).hexdigest() != command.authority:
        raise CommandRejected("invalid_request", "a CA's fingerprint must be the hex SHA-256 of its certificate")
    if not ENCRYPTED_BYTES_MIN <= len(command.sealed_key) <= ENCRYPTED_BYTES_MAX:
        raise CommandRejected(
            "invalid_request",
            f"the CA's encrypted key has {len(command.sealed_key)} bytes; must be {ENCRYPTED_BYTES_MIN} to "
            f"{ENCRYPTED_BYTES_MAX}",
        )
    if command.key_version not in state.data_keys:
        present = ", ".join(str(one) for one in state.data_keys) or "none"
        raise CommandRejected("not_found", f"there is no data key {command.key_version}; available: {present}")


def _reencrypted(known: AuthorityRecord, command: PutAuthority | PutIngressAuthority) -> AuthorityRecord:
    if command.key_version < known.key_version:
        raise CommandRejected(
            "conflict", f"the CA's key is already encrypted with the newer data key {known.key_version}"
        )
    return msgspec.structs.replace(known, sealed_key=command.sealed_key, key_version=command.key_version)


def _put_for_ingress(state: ClusterState, command: PutIngressAuthority) -> None:
    _check(state, command)
    known = state.ingress_authority
    if known is not None and known.fingerprint == command.replaces:
        known = None
    if known is not None and known.fingerprint != command.authority:
        raise CommandRejected("conflict", f"CA {known.fingerprint:.12} is already the ingress CA")
    state.ingress_authority = (
        _reencrypted(known, command)
        if known is not None
        else AuthorityRecord(
            fingerprint=command.authority,
            certificate=command.certificate,
            sealed_key=command.sealed_key,
            key_version=command.key_version,
            created_at_ms=command.at_ms,
            state=AuthorityState.SIGNING,
        )
    )


def _put(state: ClusterState, command: PutAuthority) -> None:
    _check_size("cross certificate", command.cross)
    _check(state, command)
    known = state.authorities.get(command.authority)
    if known is not None:
        changed = _reencrypted(known, command)
    else:
        check_capacity("authorities", len(state.authorities), AUTHORITIES_MAX, "wait until older ones are dropped")
        created_at_ms = command.at_ms
        if state.schema >= SchemaChange.FUTURE_TIMES:  # a rotation moves to the CA with the latest date
            for older in state.authorities.values():
                created_at_ms = max(created_at_ms, WallMs(older.created_at_ms + 1))
        changed = AuthorityRecord(
            fingerprint=command.authority,
            certificate=command.certificate,
            sealed_key=command.sealed_key,
            key_version=command.key_version,
            created_at_ms=created_at_ms,
            state=AuthorityState.TRUSTED if state.authorities else AuthorityState.SIGNING,
            cross=command.cross,
        )
    state.authorities[command.authority] = changed


def _set_signing(state: ClusterState, command: SetSigningAuthority) -> None:
    chosen = _existing(state, command.authority)
    for fingerprint, record in state.authorities.items():
        wanted = AuthorityState.SIGNING if record is chosen else AuthorityState.TRUSTED
        state.authorities[fingerprint] = msgspec.structs.replace(record, state=wanted)


def _drop(state: ClusterState, command: DropAuthority) -> None:
    record = _existing(state, command.authority)
    if record.state is AuthorityState.SIGNING:
        raise CommandRejected("conflict", f"CA {record.fingerprint:.12} is the signing CA; activate another one first")
    kept = {
        node: tuple(one for one in known.certificates if one.authority != record.fingerprint)
        for node, known in state.nodes.items()
    }
    without = sorted(
        state.nodes[node].name for node, rest in kept.items() if state.nodes[node].certificates and not rest
    )
    if without and not command.is_forced:
        raise CommandRejected(
            "conflict",
            f"{', '.join(without[:10])} would be locked out: they have no certificate from another CA yet; start "
            "them, or remove those that will not return",
        )
    for node, rest in kept.items():
        if rest != state.nodes[node].certificates:
            state.nodes[node] = msgspec.structs.replace(state.nodes[node], certificates=rest)
    del state.authorities[record.fingerprint]
