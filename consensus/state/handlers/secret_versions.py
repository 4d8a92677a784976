"""Store the versions of secrets, keep them while a revision pins them, and restore them on a rollback.

A value that came with a deploy belongs to its revision, so a rollback brings it back. A value from `orca secrets set`
replaces the earlier ones for good, since they may be revoked or leaked, but only once the service has proved healthy
with it. Until then a mistyped value can be rolled back like any other change. Only a restore goes back further,
because a database gets its earlier password back with its data.
"""

from collections.abc import Callable, Collection, Sequence
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands import Command, CommitPlan, EncryptedEntry
from consensus.state.commands.base import Change
from consensus.state.handlers.results_and_validation import CommandRejected, check_capacity, check_text
from consensus.state.queries.restores.former_services import is_restorable
from consensus.state.queries.secrets.own_secrets import stored_id
from consensus.state.queries.secrets.pins import Pins, find_version, pins_of, present_pins, replica_pins
from consensus.state.records.secrets import DataKeyRecord, SecretRecord
from consensus.state.records.services import RevisionRecord, SecretPin, ServiceRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import SecretId, StateRevision
from orca.model.replicas.allocation import DesiredStatus
from orca.model.secrets.references import secrets_of, split_secret_id
from orca.model.services.views import RolloutState
from orca.model.sources.variables import SECRET_SUFFIX, STORED_BYTES_MAX
from orca.model.spec.job_derivation import is_run

SECRETS_MAX: Final = 10_000
CIPHERTEXT_BYTES_MIN: Final = 12 + 16
"""The AES-GCM nonce and tag of an empty value. Anything shorter cannot be encrypted data."""
CIPHERTEXT_BYTES_MAX: Final = 256 * 1024


def require_data_key(state: ClusterState, version: int) -> DataKeyRecord:
    """Return a data key, or reject the command."""
    key = state.data_keys.get(version)
    if key is None:
        present = ", ".join(str(one) for one in state.data_keys) or "none"
        raise CommandRejected("not_found", f"there is no data key {version}; available: {present}")
    return key


def check_entries(state: ClusterState, entries: Sequence[EncryptedEntry]) -> None:
    """Reject malformed entries, and those that expect another version than the present one."""
    if not entries:
        raise CommandRejected("invalid_request", "no secret specified")
    if len({entry.secret for entry in entries}) != len(entries):
        raise CommandRejected("invalid_request", "the request names the same secret twice")
    for entry in entries:
        check_entry(state, entry)
        known = state.secrets.get(entry.secret)
        version = 0 if known is None else known.version
        if entry.expected is not None and entry.expected != version:
            raise CommandRejected(
                "conflict",
                f"{entry.secret} is at version {version}, expected {entry.expected}; read it and try again",
            )


def check_entry(state: ClusterState, entry: EncryptedEntry) -> None:
    """Reject a malformed entry."""
    project, slash, name = entry.secret.partition("/")
    check_text("a secret's name", name)
    check_text("a secret's project", project, may_be_empty=True)
    if not slash:
        raise CommandRejected("invalid_request", f"invalid secret ID {entry.secret}: expected <project>/<name>")
    require_data_key(state, entry.key_version)
    bytes_max = CIPHERTEXT_BYTES_MAX
    if state.schema >= SchemaChange.REMEMBERED_INPUTS and entry.secret.endswith(SECRET_SUFFIX):
        bytes_max = STORED_BYTES_MAX + CIPHERTEXT_BYTES_MIN
    if not CIPHERTEXT_BYTES_MIN <= len(entry.ciphertext) <= bytes_max:
        raise CommandRejected(
            "invalid_request",
            f"{entry.secret} has {len(entry.ciphertext)} encrypted bytes; must be {CIPHERTEXT_BYTES_MIN} to "
            f"{bytes_max}",
        )


def new_versions(
    state: ClusterState, at: StateRevision, entries: Sequence[EncryptedEntry], command: Change, *, is_deployed: bool
) -> list[SecretRecord]:
    """Validate `entries` and return their records, without storing them."""
    check_entries(state, entries)
    for entry in entries:  # it may have moved since the proposer looked, and its new value must not land in the open
        if stored_id(state, entry.secret) != entry.secret:
            raise CommandRejected("conflict", f"{entry.secret} is one of Orca's own secrets; use `orca secrets set`")
    # Users cannot delete the variables of a project as a whole, so those must not use up the limit.
    after = state.secrets.keys() | {entry.secret for entry in entries}
    if len(after) > SECRETS_MAX:
        count = sum(not secret.endswith(SECRET_SUFFIX) for secret in sorted(after))
        check_capacity("secrets", count - 1, SECRETS_MAX, "delete some")
    return [
        SecretRecord(
            id=entry.secret,
            version=at,
            key_version=entry.key_version,
            ciphertext=entry.ciphertext,
            created_at_ms=known.created_at_ms if (known := state.secrets.get(entry.secret)) else command.at_ms,
            updated_at_ms=command.at_ms,
            updated_by=command.actor,
            is_deployed=is_deployed,
        )
        for entry in entries
    ]


def make_present(state: ClusterState, versions: Sequence[SecretRecord]) -> None:
    """Make `versions` the present ones. No existing revision changes its values."""
    if state.schema >= SchemaChange.SECRET_PINS and versions:
        for record in _services_with_access(state, [one.id for one in versions]):
            _repin(state, record, lambda one: pins_of(state, one))
    for one in versions:
        if state.schema >= SchemaChange.SECRET_PINS and (outgoing := state.secrets.get(one.id)) is not None:
            state.secret_versions[outgoing.pin.key] = outgoing
        state.secret_versions.pop(one.pin.key, None)
        state.secrets[one.id] = one


def rotate_without_rollout(state: ClusterState, secrets: Collection[SecretId]) -> None:
    """Apply values from `orca secrets set` to every revision of runs and of the ingress, which get no new revision."""

    def rotated(revision: RevisionRecord) -> Pins:
        rolled_out = () if is_run(revision.spec) else secrets_of(revision.spec)
        present = present_pins(state, revision.spec).items()
        return revision.secrets | {
            name: pin for name, pin in present if pin.secret in secrets and name not in rolled_out
        }

    for record in _services_with_access(state, secrets) if state.schema >= SchemaChange.SECRET_PINS else ():
        _repin(state, record, rotated)


def restore_versions(state: ClusterState, abandoned: RevisionRecord, restored: RevisionRecord) -> None:
    """After a rollback, undo what the abandoned deploy did to the project's secrets, unless another service has it."""
    for name, pin in restored.secrets.items():
        present, earlier = state.secrets[pin.secret], state.secret_versions.get(pin.key)
        is_own = split_secret_id(pin.secret)[0] is not None
        if earlier is None or not is_own or not present.is_deployed or abandoned.secrets.get(name) != present.pin:
            continue
        users = (one for one in _services_with_access(state, (pin.secret,)) if not is_run(one.spec))
        if all(present.pin not in one.current.secrets.values() for one in users):
            make_present(state, (earlier,))


def restore_present_versions(state: ClusterState, running: Sequence[ServiceRecord]) -> None:
    """After a restore, make the versions that its `running` services use the present ones of their project.

    The next deploy would otherwise give them a later password than the one in the restored database. Other projects
    may use a cluster-wide secret, so that keeps its value.
    """
    latest: dict[SecretId, SecretPin] = {}
    for record in running:
        for pin in replica_pins(record.spec, pins_of(state, record.current)).values():
            is_own = split_secret_id(pin.secret)[0] is not None
            if is_own and (pin.secret not in latest or latest[pin.secret].version < pin.version):
                latest[pin.secret] = pin

    earlier = [state.secret_versions[pin.key] for pin in latest.values() if pin.key in state.secret_versions]
    make_present(state, earlier)


def unpin(state: ClusterState, secrets: Collection[SecretId]) -> None:
    """Remove all pins of deleted secrets."""

    def remaining(pins: Pins) -> Pins:
        return {name: pin for name, pin in pins.items() if pin.secret not in secrets}

    def without_pins(revision: RevisionRecord) -> RevisionRecord:
        if revision.variables is not None and revision.variables.secret in secrets:
            revision = replace(revision, variables=None)
        rotated = remaining(revision.rotated_secrets)
        return replace(revision, secrets=remaining(revision.secrets), rotated_secrets=rotated)

    def unpinned(revisions: Sequence[RevisionRecord]) -> tuple[RevisionRecord, ...]:
        return tuple(map(without_pins, revisions))

    for record in _services_with_access(state, secrets):
        if (revisions := unpinned(record.revisions)) != record.revisions:
            state.services[record.id] = replace(record, revisions=revisions)
    for removed in list(state.removed.values()):
        state.removed[removed.service] = replace(removed, revisions=unpinned(removed.revisions))
    for project, services in list(state.former_services.items()):
        state.former_services[project] = tuple(replace(one, revisions=unpinned(one.revisions)) for one in services)


def settle_secret_versions(state: ClusterState, at: StateRevision, command: Command) -> None:
    """After an accepted `command`, complete the rotations that have proved healthy and drop unused versions."""
    if isinstance(command, CommitPlan):
        for update in command.rollouts:
            record = state.services.get(update.service)
            if record is None or (record.is_stopped and state.schema >= SchemaChange.STOPPED_BASE):
                continue  # a stop is no proof that the new value works
            if record.current.secrets and record.rollout.state is RolloutState.COMPLETED:
                _complete_rotations(state, record)
    if state.secret_versions and state.plan_revision == at:  # revisions and secrets are inputs of the scheduler
        _drop_unpinned(state)


def _complete_rotations(state: ClusterState, record: ServiceRecord) -> None:
    versions = {name: find_version(state, pin) for name, pin in record.current.secrets.items()}
    rotated = {name: one.pin for name, one in versions.items() if one is not None and not one.is_deployed}
    replicas = state.allocation_table.of_service(record.id).values()
    running = {one.template for one in replicas if one.desired is DesiredStatus.RUNNING}

    def newer(name: str, pin: SecretPin) -> SecretPin:
        return rotated[name] if name in rotated and rotated[name].version > pin.version else pin

    def updated(revision: RevisionRecord) -> Pins:
        pins = revision.secrets
        return pins if revision.template in running else {name: newer(name, pin) for name, pin in pins.items()}

    if not is_restorable(state, record.spec.project):
        _repin(state, record, updated)
        return
    revisions = []
    for revision in record.revisions:
        pins = updated(revision)
        replaced = {name: pin for name, pin in revision.secrets.items() if pins[name] != pin}
        revisions.append(replace(revision, secrets=pins, rotated_secrets=replaced | revision.rotated_secrets))
    state.services[record.id] = replace(record, revisions=tuple(revisions))


def _drop_unpinned(state: ClusterState) -> None:
    records = _services_with_access(state, [one.id for one in state.secret_versions.values()])
    former = (service for services in state.former_services.values() for service in services)
    histories = (service.revisions for services in (records, state.removed.values(), former) for service in services)
    pinned = {pin.key for revisions in histories for revision in revisions for pin in revision.pins}
    for key in [key for key in state.secret_versions if key not in pinned]:
        del state.secret_versions[key]


def _services_with_access(state: ClusterState, secrets: Collection[SecretId]) -> list[ServiceRecord]:
    projects = {split_secret_id(one)[0] for one in secrets}
    return [one for one in state.services.values() if None in projects or one.spec.project in projects]


def _repin(state: ClusterState, record: ServiceRecord, pins: Callable[[RevisionRecord], Pins]) -> None:
    wanted = [pins(one) for one in record.revisions]
    if wanted != [one.secrets for one in record.revisions]:
        revisions = tuple(replace(one, secrets=own) for one, own in zip(record.revisions, wanted, strict=True))
        state.services[record.id] = replace(record, revisions=revisions)
