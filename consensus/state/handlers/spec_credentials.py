"""Store credential keys, and encrypt existing revisions without replacing their replicas."""

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands import EncryptedEntry
from consensus.state.commands.spec_credentials import AddCredentialKey, EncryptRevisions, key_secret
from consensus.state.handlers.results_and_validation import NOTHING, HandlerResult, touch, touch_plans
from consensus.state.handlers.secret_versions import check_entry
from consensus.state.records.secrets import SecretRecord
from consensus.state.records.services import RevisionRecord
from orca.model.ids import StateRevision, split_service_id
from orca.model.images.pins import pin_of, with_pin


def add_credential_key(state: ClusterState, at: StateRevision, command: AddCredentialKey) -> HandlerResult:
    """Apply `AddCredentialKey`. A key is never replaced, because specs may already be encrypted with it."""
    secret = key_secret(command.version)
    if secret not in state.secrets:
        check_entry(state, EncryptedEntry(secret=secret, key_version=command.version, ciphertext=command.ciphertext))
        state.secrets[secret] = SecretRecord(
            id=secret,
            version=at,
            key_version=command.version,
            ciphertext=command.ciphertext,
            created_at_ms=command.at_ms,
            updated_at_ms=command.at_ms,
            updated_by="",
        )
        touch(state, at)
    return NOTHING


def encrypt_revisions(state: ClusterState, at: StateRevision, command: EncryptRevisions) -> HandlerResult:
    """Apply `EncryptRevisions`. A revision that is gone is ignored."""
    specs = {(new.spec.id, new.revision, new.created_at_ms, new.template): new.spec for new in command.revisions}

    def encrypted(old: RevisionRecord) -> RevisionRecord:
        spec = specs.get((old.spec.id, old.revision, old.at_ms, old.template))
        if spec is None:
            return old
        # These two also change in place, possibly since the proposer read the spec.
        return replace(old, spec=with_pin(replace(spec, replicas=old.spec.replicas), pin_of(old.spec)))

    if (record := state.services.get(command.service)) is not None:
        state.services[command.service] = replace(record, revisions=tuple(map(encrypted, record.revisions)))
    if (removed := state.removed.get(command.service)) is not None:
        state.removed[command.service] = replace(removed, revisions=tuple(map(encrypted, removed.revisions)))
    project = split_service_id(command.service)[0]
    if project in state.former_services:
        state.former_services[project] = tuple(
            replace(former, revisions=tuple(map(encrypted, former.revisions)))
            for former in state.former_services[project]
        )
    if (record, removed) != (state.services.get(command.service), state.removed.get(command.service)):
        touch_plans(state, at)
    return NOTHING
