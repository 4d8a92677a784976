"""Handle encrypted secrets and their data keys. Plaintext never reaches this module."""

from typing import Final, assert_never

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.commands import (
    DeleteSecrets,
    DropDataKey,
    EncryptedEntry,
    PutDataKey,
    PutSecrets,
    ReencryptSecrets,
    SecretCommand,
    WrapDataKey,
)
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    CommandRejected,
    HandlerResult,
    check_capacity,
    check_text,
    touch,
    touch_plans,
)
from consensus.state.handlers.services import roll_out_secret_users, users_of
from consensus.state.records import DataKeyRecord, SecretRecord
from orca.model.ids import NodeId, SecretId, StateRevision, display_name

SECRETS_MAX: Final = 10_000
DATA_KEYS_MAX: Final = 16
CIPHERTEXT_BYTES_MIN: Final = 12 + 16
"""The AES-GCM nonce and tag of an empty value. Anything shorter cannot be encrypted data."""
CIPHERTEXT_BYTES_MAX: Final = 256 * 1024
WRAPPED_BYTES_MAX: Final = 4_096


def apply_secret(state: ClusterState, at: StateRevision, command: SecretCommand) -> HandlerResult:
    """Apply a secret or data key command."""
    match command:
        case PutDataKey():
            return _put_data_key(state, at, command)
        case WrapDataKey():
            return _wrap_data_key(state, at, command)
        case DropDataKey():
            return _drop_data_key(state, at, command)
        case PutSecrets():
            return _put_secrets(state, at, command)
        case ReencryptSecrets():
            return _reencrypt_secrets(state, at, command)
        case DeleteSecrets():
            return _delete_secrets(state, at, command)
        case _:
            assert_never(command)


def _data_key(state: ClusterState, version: int) -> DataKeyRecord:
    key = state.data_keys.get(version)
    if key is None:
        present = ", ".join(str(one) for one in state.data_keys) or "none"
        raise CommandRejected("not_found", f"there is no data key {version}; available: {present}")
    return key


def _check_wrapped(state: ClusterState, wrapped: dict[NodeId, bytes]) -> None:
    for node, content in wrapped.items():
        if node not in state.nodes:
            raise CommandRejected(
                "not_found", f"the data key is wrapped for {node}, which is not a node of this cluster"
            )
        if not 0 < len(content) <= WRAPPED_BYTES_MAX:
            raise CommandRejected(
                "invalid_request", f"a wrapped key has {len(content)} bytes; must be 1 to {WRAPPED_BYTES_MAX}"
            )


def _put_data_key(state: ClusterState, at: StateRevision, command: PutDataKey) -> HandlerResult:
    newest = max(state.data_keys, default=0)
    if command.version != newest + 1:
        raise CommandRejected(
            "conflict", f"the latest data key is {newest}, so the next must be {newest + 1}; try again"
        )
    check_capacity("data keys", len(state.data_keys), DATA_KEYS_MAX, "re-encrypt secrets and drop the old keys")
    if not command.wrapped:
        raise CommandRejected("invalid_request", "the data key is not wrapped for any node, so it would be unusable")
    _check_wrapped(state, command.wrapped)
    wrapped = dict(sorted(command.wrapped.items()))
    state.data_keys[command.version] = DataKeyRecord(
        version=command.version, created_at_ms=command.at_ms, wrapped=wrapped
    )
    touch(state, at)
    return NOTHING


def _wrap_data_key(state: ClusterState, at: StateRevision, command: WrapDataKey) -> HandlerResult:
    key = _data_key(state, command.version)
    _check_wrapped(state, command.wrapped)
    kept = {node: content for node, content in key.wrapped.items() if node not in command.unwrap}
    wrapped = dict(sorted({**kept, **command.wrapped}.items()))
    if not wrapped:
        raise CommandRejected(
            "conflict", f"no node could unwrap data key {key.version}; give another node access first"
        )
    if wrapped != key.wrapped:
        state.data_keys[key.version] = msgspec.structs.replace(key, wrapped=wrapped)
        touch(state, at)
    return NOTHING


def _drop_data_key(state: ClusterState, at: StateRevision, command: DropDataKey) -> HandlerResult:
    key = _data_key(state, command.version)
    users = [secret.id for secret in state.secrets.values() if secret.key_version == key.version]
    if users:
        raise CommandRejected(
            "conflict",
            f"data key {key.version} encrypts {len(users)} secrets, such as {min(users)}; re-encrypt them first",
        )
    served = () if state.ingress_authority is None else (state.ingress_authority,)
    if any(authority.key_version == key.version for authority in (*state.authorities.values(), *served)):
        raise CommandRejected(
            "conflict", f"data key {key.version} encrypts the private key of a CA; re-encrypt that first"
        )
    if key.version == max(state.data_keys):
        # Its version would be reused for a different key.
        raise CommandRejected("conflict", f"data key {key.version} is the latest; add a newer one first")
    del state.data_keys[key.version]
    touch(state, at)
    return NOTHING


def _check_entries(state: ClusterState, entries: tuple[EncryptedEntry, ...]) -> None:
    if not entries:
        raise CommandRejected("invalid_request", "no secret specified")
    if len({entry.secret for entry in entries}) != len(entries):
        raise CommandRejected("invalid_request", "the request names the same secret twice")
    for entry in entries:
        project, slash, name = entry.secret.partition("/")
        check_text("a secret's name", name)
        check_text("a secret's project", project, may_be_empty=True)
        if not slash:
            raise CommandRejected("invalid_request", f"invalid secret ID {entry.secret}: expected <project>/<name>")
        _data_key(state, entry.key_version)
        if not CIPHERTEXT_BYTES_MIN <= len(entry.ciphertext) <= CIPHERTEXT_BYTES_MAX:
            raise CommandRejected(
                "invalid_request",
                f"{entry.secret} has {len(entry.ciphertext)} encrypted bytes; must be {CIPHERTEXT_BYTES_MIN} to "
                f"{CIPHERTEXT_BYTES_MAX}",
            )
        known = state.secrets.get(entry.secret)
        version = 0 if known is None else known.version
        if entry.expected is not None and entry.expected != version:
            raise CommandRejected(
                "conflict",
                f"{entry.secret} is at version {version}, expected {entry.expected}; read it and try again",
            )


def _put_secrets(state: ClusterState, at: StateRevision, command: PutSecrets) -> HandlerResult:
    _check_entries(state, command.entries)
    new = sum(entry.secret not in state.secrets for entry in command.entries)
    check_capacity("secrets", len(state.secrets) + new - 1, SECRETS_MAX, "delete some")
    for entry in command.entries:
        known = state.secrets.get(entry.secret)
        state.secrets[entry.secret] = SecretRecord(
            id=entry.secret,
            version=at,
            key_version=entry.key_version,
            ciphertext=entry.ciphertext,
            created_at_ms=command.at_ms if known is None else known.created_at_ms,
            updated_at_ms=command.at_ms,
            updated_by=command.actor,
        )
    touch_plans(state, at)
    names = tuple(entry.secret for entry in command.entries)
    return msgspec.structs.replace(roll_out_secret_users(state, at, names, command), secrets=names)


def _reencrypt_secrets(state: ClusterState, at: StateRevision, command: ReencryptSecrets) -> HandlerResult:
    _check_entries(state, command.entries)
    for entry in command.entries:
        known = state.secrets.get(entry.secret)
        if known is None or entry.expected is None:
            raise CommandRejected("conflict", f"{entry.secret} must exist at the version that was re-encrypted")
        if entry.key_version < known.key_version:
            raise CommandRejected(
                "conflict", f"{entry.secret} is already encrypted with the newer data key {known.key_version}"
            )
    for entry in command.entries:
        state.secrets[entry.secret] = msgspec.structs.replace(
            state.secrets[entry.secret], key_version=entry.key_version, ciphertext=entry.ciphertext
        )
    touch(state, at)
    return HandlerResult(secrets=tuple(entry.secret for entry in command.entries))


def _delete_secrets(state: ClusterState, at: StateRevision, command: DeleteSecrets) -> HandlerResult:
    names: tuple[SecretId, ...] = tuple(dict.fromkeys(command.secrets))
    if not names:
        raise CommandRejected("invalid_request", "no secret specified")
    for name in names:
        if name not in state.secrets:
            raise CommandRejected("not_found", f"there is no secret {name}")
        users = users_of(state, name)
        if users:
            raise CommandRejected(
                "conflict",
                f"the secret {name} is used by {', '.join(map(display_name, users[:5]))}; "
                "deploy them without it first, or remove them",
            )
        told = [channel.name for channel in state.channels.values() if channel.secret == name]
        if told:
            raise CommandRejected(
                "conflict", f"the secret {name} is the URL of the channel {min(told)}; remove that first"
            )
        hooks = [hook.id for hook in state.webhooks.values() if name in {hook.secret, hook.credentials}]
        if hooks:
            raise CommandRejected("conflict", f"the webhook {min(hooks)} needs the secret {name}; remove that first")
        if state.issuer is not None and state.issuer.binding_secret == name:
            raise CommandRejected(
                "conflict", f"the secret {name} authenticates the public CA account; replace it first"
            )
    for name in names:
        del state.secrets[name]
    touch_plans(state, at)
    return HandlerResult(secrets=names)
