"""Admission, certificates, labels, drains and removal of nodes."""

from typing import Final, assert_never

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.commands import (
    AdmitNode,
    CordonNode,
    DrainNode,
    LabelNode,
    LeaveNode,
    NodeCommand,
    RecordCertificate,
    RedeemJoinToken,
    RemoveNode,
    UndrainNode,
)
from consensus.state.handlers.access.tokens import spend_join_token
from consensus.state.handlers.backups.schedule import drop_backup_schedule
from consensus.state.handlers.network import retire_subnets
from consensus.state.handlers.plans import forget_removed
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    TEXT_MAX,
    CommandRejected,
    HandlerResult,
    check_capacity,
    check_text,
    check_time,
    touch,
    touch_plans,
)
from consensus.state.handlers.volume_moves import end_transfers
from consensus.state.handlers.volumes.locations import lose_volumes
from consensus.state.queries.volumes.locations import volumes_on
from consensus.state.records.nodes import CertificateRecord, DrainRecord, NodeRecord, RevokedNode
from consensus.state.schema_changes import SchemaChange
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.ids import NodeId, StateRevision
from orca.model.nodes.facts import NodeAvailability
from orca.model.replicas.allocation import DesiredStatus
from orca.model.units import WallMs

NODES_MAX: Final = 10_000
LABELS_MAX: Final = 64
CERTIFICATES_KEPT: Final = 8
"""Valid certificates per node: the current one, its successor, and those from interrupted renewals."""
SCHEMA_MAX: Final = 1_000_000
WRAP_KEY_BYTES: Final = 32


def apply_node(state: ClusterState, at: StateRevision, command: NodeCommand) -> HandlerResult:
    """Apply a node command."""
    match command:
        case AdmitNode():
            return _admit(state, at, command)
        case RedeemJoinToken():
            return _redeem(state, at, command)
        case RecordCertificate():
            return _record_certificate(state, at, command)
        case LabelNode():
            return _label(state, at, command)
        case CordonNode() | DrainNode() | UndrainNode():
            return _set_availability(state, at, command)
        case LeaveNode() | RemoveNode():
            return _remove(state, at, command)
        case _:
            assert_never(command)


def _existing(state: ClusterState, node: NodeId) -> NodeRecord:
    record = state.nodes.get(node)
    if record is None:
        _check_not_revoked(state, node)
        names = ", ".join(sorted(one.name for one in state.nodes.values())[:10]) or "none"
        raise CommandRejected("not_found", f"there is no node {node}; available: {names}")
    return record


def _check_not_revoked(state: ClusterState, node: NodeId) -> None:
    revoked = state.revoked.get(node)
    if revoked is not None:
        raise CommandRejected(
            "forbidden",
            f"node {revoked.name} ({node}) was permanently removed from this cluster by {revoked.actor}; start "
            "it with an empty data directory and join with a new token",
        )


def _check_admission(state: ClusterState, command: AdmitNode | RedeemJoinToken) -> None:
    """Validate a node's self-description, however it is being admitted."""
    check_text("the node's ID", command.node)
    check_text("the node's name", command.name)
    check_text("the node's key", command.key, may_be_empty=isinstance(command, AdmitNode))
    check_text("the node's release", command.release, may_be_empty=True)
    if len(command.wrap_key) not in {0, WRAP_KEY_BYTES}:
        raise CommandRejected(
            "invalid_request", f"the wrap key has {len(command.wrap_key)} bytes; an X25519 key has {WRAP_KEY_BYTES}"
        )
    _check_not_revoked(state, command.node)
    for addresses in [] if command.addresses is None else [command.addresses]:
        for kind in ("mesh", "gossip", "api"):
            check_text(f"the {kind} address", getattr(addresses, kind), may_be_empty=True)
    if command.certificate is not None:
        _check_certificate(command.certificate)
    for other in state.nodes.values():
        if other.name == command.name and other.id != command.node:
            raise CommandRejected(
                "conflict",
                f"another node is already named {command.name} ({other.id}); start this one with a different name",
            )
    known = state.nodes.get(command.node)
    if known is None:
        check_capacity("nodes", len(state.nodes), NODES_MAX, "remove unused ones")
    elif _differs(command.key, known.key) or _differs(command.wrap_key, known.wrap_key):
        raise CommandRejected(
            "forbidden", f"{command.node} was admitted with a different key; check its data directory"
        )
    schema = command.schema
    if isinstance(command, AdmitNode) and not schema:
        schema = 1 if known is None else known.schema
    if not state.schema <= schema <= SCHEMA_MAX:
        raise CommandRejected(
            "conflict",
            f"this cluster runs schema {state.schema}, but {command.name} supports only {schema}; install a "
            f"newer release on {command.name}",
        )


def _differs(key: str | bytes, known: str | bytes) -> bool:
    return bool(key and known and key != known)


def _admit(state: ClusterState, at: StateRevision, command: AdmitNode) -> HandlerResult:
    _check_admission(state, command)
    known = state.nodes.get(command.node)
    present = known or NodeRecord(id=command.node, name=command.name, admitted_at_ms=command.at_ms)
    record = msgspec.structs.replace(
        present,
        name=command.name,
        addresses=command.addresses or present.addresses,
        key=command.key or present.key,
        wrap_key=command.wrap_key or present.wrap_key,
        certificates=_with_certificate(present, command.certificate, command.at_ms),
        schema=command.schema or present.schema,
        release=command.release or present.release,
    )
    if command.is_witness is not None and command.is_witness != record.is_witness:
        record = _with_role(state, record, is_witness=command.is_witness)
    if record != known:
        state.nodes[record.id] = record
        touch_plans(state, at)
    return NOTHING


def witness_obstacle(state: ClusterState, record: NodeRecord) -> str:
    """Return why a node cannot become a witness now, and what to do; empty if it can or is one."""
    node = record.id
    if record.is_witness:
        return ""

    counts_for_pool = any(node in {group.owner, *group.guarantors} for group in state.failover.values())
    counts_for_database = any(node in {group.primary, *group.guarantors.values()} for group in state.postgres.values())
    if counts_for_pool or counts_for_database or unfinished_replicas(state, node) or volumes_on(state, node):
        return f"it has replicas or data that no other server has taken; run `orca drain {record.name} --with-volumes`"

    # This comes last, because removing a node that still has data would lose it.
    if record.role is not NodeRole.MEMBER:
        return "it joined as a worker, which does not vote; remove it, and join with a member's token"
    return ""


def _with_role(state: ClusterState, record: NodeRecord, *, is_witness: bool) -> NodeRecord:
    if not is_witness:
        return msgspec.structs.replace(record, is_witness=False)
    if obstacle := witness_obstacle(state, record):
        raise CommandRejected("conflict", f"{record.name} cannot become a witness: {obstacle}")
    # The drain has done its job. If it stayed, the node would take no work when it becomes a full node again.
    return msgspec.structs.replace(record, is_witness=True, availability=NodeAvailability.ACTIVE, drain=None)


def _redeem(state: ClusterState, at: StateRevision, command: RedeemJoinToken) -> HandlerResult:
    token = spend_join_token(state, command)
    _check_admission(state, command)
    known = state.nodes.get(command.node)
    if known is not None and not known.key:
        # No key is on record, so there is no way to verify that this is the same node.
        raise CommandRejected(
            "forbidden", f"{command.node} is already a node of this cluster and did not join with a token"
        )
    state.join_tokens[token.id] = token
    present = known or NodeRecord(id=command.node, name=command.name, admitted_at_ms=command.at_ms, role=token.role)
    state.nodes[command.node] = msgspec.structs.replace(
        present,
        name=command.name,
        key=command.key,
        wrap_key=command.wrap_key or present.wrap_key,
        addresses=command.addresses,
        certificates=_with_certificate(present, command.certificate, command.at_ms),
        schema=command.schema,
        release=command.release or present.release,
    )
    touch_plans(state, at)
    return NOTHING


def _check_certificate(certificate: CertificateRecord) -> None:
    check_text("the certificate's serial", certificate.serial)
    check_text("the certificate's fingerprint", certificate.fingerprint)
    check_text("the certificate's CA", certificate.authority, may_be_empty=True)
    check_time("the certificate's expiry", certificate.not_after_ms)


def _with_certificate(
    record: NodeRecord, new: CertificateRecord | None, at_ms: WallMs
) -> tuple[CertificateRecord, ...]:
    if new is None:
        return record.certificates
    kept = tuple(one for one in record.certificates if one.serial != new.serial and one.not_after_ms > at_ms)
    return (*kept, new)[-CERTIFICATES_KEPT:]


def _record_certificate(state: ClusterState, at: StateRevision, command: RecordCertificate) -> HandlerResult:
    record = _existing(state, command.node)
    _check_certificate(command.certificate)
    certificates: tuple[CertificateRecord, ...] = (command.certificate,)
    if not command.retires_others:
        certificates = _with_certificate(record, command.certificate, command.at_ms)
    state.nodes[record.id] = msgspec.structs.replace(record, certificates=certificates)
    touch(state, at)
    return NOTHING


def _label(state: ClusterState, at: StateRevision, command: LabelNode) -> HandlerResult:
    record = _existing(state, command.node)
    for key, value in command.labels.items():
        check_text("a label's key", key)
        check_text(f"the label {key}", value, may_be_empty=True)
    for key in command.remove:
        if key not in record.labels:
            present = ", ".join(sorted(record.labels)) or "none"
            raise CommandRejected("not_found", f"{record.name} has no label {key}; available: {present}")
    kept = {key: value for key, value in record.labels.items() if key not in command.remove}
    labels = dict(sorted({**kept, **command.labels}.items()))
    check_capacity(f"labels on {record.name}", len(labels) - 1, LABELS_MAX, "remove some")
    if labels != record.labels:
        state.nodes[record.id] = msgspec.structs.replace(record, labels=labels)
        touch_plans(state, at)
    return NOTHING


def _set_availability(
    state: ClusterState, at: StateRevision, command: CordonNode | DrainNode | UndrainNode
) -> HandlerResult:
    record = _existing(state, command.node)
    if isinstance(command, UndrainNode):
        changed = msgspec.structs.replace(record, availability=NodeAvailability.ACTIVE, drain=None)
    else:
        check_text("the reason", command.reason, length_max=TEXT_MAX, may_be_empty=True)
        is_drain = isinstance(command, DrainNode)
        deadline = command.deadline_at_ms if isinstance(command, DrainNode) else None
        if deadline is not None:
            check_time("the drain's deadline", deadline)
        changed = msgspec.structs.replace(
            record,
            availability=NodeAvailability.DRAINING if is_drain else NodeAvailability.CORDONED,
            drain=DrainRecord(
                since_ms=command.at_ms,
                actor=command.actor,
                reason=command.reason,
                deadline_at_ms=deadline,
                with_volumes=isinstance(command, DrainNode) and command.with_volumes,
            ),
        )
    if changed != record:
        state.nodes[record.id] = changed
        touch_plans(state, at)
    return NOTHING


def unfinished_replicas(state: ClusterState, node: NodeId) -> int:
    """Return the number of replicas because of which the removal of `node` must be forced."""
    count = 0
    for replica in state.allocation_table.of_node(node).values():
        if replica.desired is DesiredStatus.RUNNING:
            has_finished = any(result.allocation == replica.id for result in state.services[replica.service].results)
            if not has_finished or state.schema < SchemaChange.FINISHED_REPLICAS:
                count += 1
    return count


def _remove(state: ClusterState, at: StateRevision, command: LeaveNode | RemoveNode) -> HandlerResult:
    record = _existing(state, command.node)
    if isinstance(command, RemoveNode):
        check_text("the reason", command.reason, length_max=TEXT_MAX, may_be_empty=True)
    replicas = list(state.allocation_table.of_node(record.id).values())
    wanted = unfinished_replicas(state, record.id)
    if wanted and not command.is_forced:
        raise CommandRejected(
            "conflict",
            f"{record.name} still has {wanted} replicas; drain it first, with --with-volumes to move its data. Force "
            "the removal only if it is permanently gone, because that gives up its volumes",
        )
    keys = {version: key for version, key in state.data_keys.items() if record.id in key.wrapped}
    for version, key in keys.items():
        if len(key.wrapped) == 1:
            raise CommandRejected(
                "conflict",
                f"{record.name} is the only node that can unwrap data key {version}, so its secrets would be "
                "lost; give another node access first",
            )
    for version, key in keys.items():
        wrapped = {node: value for node, value in key.wrapped.items() if node != record.id}
        is_exposed = key.is_exposed or isinstance(command, RemoveNode)
        state.data_keys[version] = msgspec.structs.replace(key, wrapped=wrapped, is_exposed=is_exposed)
    # The removed node can never report these as terminated.
    for one in replicas:
        del state.allocations[one.id]
    forget_removed(state)
    end_transfers(state, record.id, command.at_ms)
    lose_volumes(state, record.id, command.at_ms)
    drop_backup_schedule(state, record.id)
    retire_subnets(state, record)
    del state.nodes[record.id]
    if isinstance(command, RemoveNode):
        state.revoked[record.id] = RevokedNode(
            id=record.id,
            name=record.name,
            at_ms=command.at_ms,
            actor=command.actor,
            reason=command.reason,
            key=record.key,
            certificates=record.certificates,
        )
    touch_plans(state, at)
    return NOTHING
