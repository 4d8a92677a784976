"""Queries about Orca's own secrets: channel addresses, the ACME account-binding key and webhook secrets.

They are stored under a prefix that no project can have, so no reference in a spec resolves to them. Users still set,
list and remove them by their *public* ID, without the prefix.

After an upgrade from schema 2 or older, and after a user has named an existing secret for such a purpose, one is
still under its public ID. A member then moves it (`MoveSecret`); meanwhile nodes withhold it from services.
"""

from typing import Final

from consensus.state.cluster import ClusterState
from consensus.state.queries.secrets.pins import secret_names, users_of
from orca.model.ids import ProjectName, SecretId
from orca.model.secrets.references import find_secret, secret_id, split_secret_id
from orca.model.spec.service import ServiceSpec

OWN_PREFIX: Final = "@orca/"


def own_id(secret: SecretId) -> SecretId:
    """Return the ID that `secret` has once it is moved."""
    return SecretId(OWN_PREFIX + secret)


def public_id(secret: SecretId) -> SecretId:
    """Return the ID by which users know a stored secret."""
    return SecretId(secret.removeprefix(OWN_PREFIX))


def stored_id(state: ClusterState, secret: SecretId) -> SecretId:
    """Return where the secret with this public ID is stored, or would be."""
    return own_id(secret) if secret not in state.secrets and own_id(secret) in state.secrets else secret


def withheld(state: ClusterState) -> set[SecretId]:
    """Return the own secrets that every project could still refer to."""
    used = [one.secret for one in state.channels.values()]
    if state.issuer is not None and state.issuer.binding_secret is not None:
        used.append(state.issuer.binding_secret)
    return {one for one in used if split_secret_id(one)[0] is None}


def movable(state: ClusterState) -> list[SecretId]:
    """Return the secrets to move now. A webhook's secret stays while a service of its own project uses it."""
    signing = {one.secret for one in state.webhooks.values() if not one.secret.startswith(OWN_PREFIX)}
    signing -= {one.credentials for one in state.webhooks.values()}
    found = withheld(state) | {one for one in signing if not users_of(state, one)}
    return sorted(one for one in found if own_id(one) not in state.secrets)


def is_own_name(state: ClusterState, project: ProjectName, name: str) -> bool:
    """Return whether a reference to `name` in `project` means one of Orca's own secrets."""
    found = find_secret(project, name, state.secrets.__contains__)
    if found is not None:
        return found in withheld(state)
    return any(own_id(secret_id(one, name)) in state.secrets for one in (project, None))


def own_names_in(state: ClusterState, spec: ServiceSpec) -> list[str]:
    """Return the references of `spec` to Orca's own secrets."""
    return [name for name in dict.fromkeys(secret_names(spec)) if is_own_name(state, spec.project, name)]


def own_secret_message(user: str, name: str) -> str:
    """Return the error message for such a reference."""
    return (
        f"{user} uses the secret {name}, which Orca keeps for a notification channel, a webhook or the ACME account "
        "and gives to no service; remove the reference, or use a secret with another name"
    )
