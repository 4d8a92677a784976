"""Handle encrypted secrets and their data keys. Plaintext never reaches this module."""

from typing import Final, assert_never

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.commands import (
    DeleteSecrets,
    DropDataKey,
    EncryptedEntry,
    MoveSecret,
    PutDataKey,
    PutSecrets,
    ReencryptSecrets,
    SecretCommand,
    WrapDataKey,
)
from consensus.state.handlers.deploys.order import set_marks, subjects_of
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    CommandRejected,
    HandlerResult,
    check_capacity,
    touch,
    touch_plans,
)
from consensus.state.handlers.secret_versions import (
    check_entries,
    check_entry,
    make_present,
    new_versions,
    require_data_key,
    rotate_without_rollout,
    unpin,
)
from consensus.state.handlers.services import roll_out_secret_users
from consensus.state.queries.secrets.own_secrets import movable, own_id, public_id
from consensus.state.queries.secrets.pins import users_of
from consensus.state.records.secrets import DataKeyRecord, SecretRecord
from consensus.state.records.services import SecretPin
from orca.model.ids import NodeId, SecretId, StateRevision, display_name
from orca.model.sources.variables import SECRET_SUFFIX

DATA_KEYS_MAX: Final = 16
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
        case MoveSecret():
            return _move_secret(state, at, command.entry)
        case _:
            assert_never(command)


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
    key = require_data_key(state, command.version)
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
    key = require_data_key(state, command.version)
    stored = (*state.secrets.values(), *state.secret_versions.values())
    users = [secret.id for secret in stored if secret.key_version == key.version]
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


def _put_secrets(state: ClusterState, at: StateRevision, command: PutSecrets) -> HandlerResult:
    make_present(state, new_versions(state, at, command.entries, command, is_deployed=False))
    touch_plans(state, at)
    names = tuple(entry.secret for entry in command.entries)

    # A deploy that has read the earlier variables would store them again.
    variables = [name for name in names if name.endswith(SECRET_SUFFIX)]
    set_marks(state, at, subjects_of((), secrets=variables), "change", command)

    rotate_without_rollout(state, names)
    changes = roll_out_secret_users(state, at, dict.fromkeys(names, at), command)
    return HandlerResult(changes=tuple(changes), secrets=names)


def _reencrypt_secrets(state: ClusterState, at: StateRevision, command: ReencryptSecrets) -> HandlerResult:
    earlier = {
        key: entry
        for entry in command.entries
        if entry.expected is not None
        and (key := SecretPin(secret=entry.secret, version=entry.expected).key) in state.secret_versions
    }
    present = [entry for entry in command.entries if entry not in earlier.values()]
    if present or not earlier:
        check_entries(state, present)
    for key, entry in earlier.items():
        check_entry(state, entry)
        _check_key_order(state.secret_versions[key], entry)
    for entry in present:
        known = state.secrets.get(entry.secret)
        if known is None or entry.expected is None:
            raise CommandRejected("conflict", f"{entry.secret} must exist at the version that was re-encrypted")
        _check_key_order(known, entry)
    for key, entry in earlier.items():
        state.secret_versions[key] = _reencrypted(state.secret_versions[key], entry)
    for entry in present:
        state.secrets[entry.secret] = _reencrypted(state.secrets[entry.secret], entry)
    touch(state, at)
    return HandlerResult(secrets=tuple(dict.fromkeys(entry.secret for entry in command.entries)))


def _check_key_order(known: SecretRecord, entry: EncryptedEntry) -> None:
    if entry.key_version < known.key_version:
        raise CommandRejected(
            "conflict", f"{entry.secret} is already encrypted with the newer data key {known.key_version}"
        )


def _reencrypted(record: SecretRecord, entry: EncryptedEntry) -> SecretRecord:
    return msgspec.structs.replace(record, key_version=entry.key_version, ciphertext=entry.ciphertext)


def _delete_secrets(state: ClusterState, at: StateRevision, command: DeleteSecrets) -> HandlerResult:
    names: tuple[SecretId, ...] = tuple(dict.fromkeys(command.secrets))
    if not names:
        raise CommandRejected("invalid_request", "no secret specified")
    for name in names:
        if name not in state.secrets:
            raise CommandRejected("not_found", f"there is no secret {name}")
        users, shown = users_of(state, name), public_id(name)
        if users:
            raise CommandRejected(
                "conflict",
                f"the secret {name} is used by {', '.join(map(display_name, users[:5]))}; "
                "deploy them without it first, or remove them",
            )
        told = [channel.name for channel in state.channels.values() if channel.secret == name]
        if told:
            raise CommandRejected(
                "conflict", f"the secret {shown} is the URL of the channel {min(told)}; remove that first"
            )
        hooks = [hook.id for hook in state.webhooks.values() if name in {hook.secret, hook.credentials}]
        if hooks:
            raise CommandRejected("conflict", f"the webhook {min(hooks)} needs the secret {shown}; remove that first")
        if state.issuer is not None and state.issuer.binding_secret == name:
            raise CommandRejected(
                "conflict", f"the secret {shown} authenticates the public CA account; replace it first"
            )
    for name in names:
        del state.secrets[name]
    unpin(state, names)
    touch_plans(state, at)
    return HandlerResult(secrets=names)


def _move_secret(state: ClusterState, at: StateRevision, entry: EncryptedEntry) -> HandlerResult:
    """No revision changes its template, so replicas that already have the value keep running."""
    old, new, replace = entry.secret, own_id(entry.secret), msgspec.structs.replace
    check_entries(state, (entry,))
    if entry.expected is None or old not in movable(state):
        raise CommandRejected("conflict", f"{old} is not one of Orca's own secrets, or was already moved")
    _check_key_order(state.secrets[old], entry)
    state.secrets[new] = replace(_reencrypted(state.secrets.pop(old), entry), id=new, is_deployed=False)
    unpin(state, (old,))
    for channel in [one for one in state.channels.values() if one.secret == old]:
        state.channels[channel.name] = replace(channel, secret=new)
    for hook in [one for one in state.webhooks.values() if one.secret == old]:
        state.webhooks[hook.id] = replace(hook, secret=new)
    if state.issuer is not None and state.issuer.binding_secret == old:
        state.issuer = replace(state.issuer, binding_secret=new)
    touch_plans(state, at)
    return HandlerResult(secrets=(old,))
