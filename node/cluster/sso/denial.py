"""Explain why no rule admits a user. No I/O."""

from collections.abc import Collection
from typing import Final

from node.cluster.sso.identity import Identity
from orca.errors import ForbiddenError
from orca.model.sso import SsoSettings

GROUPS_SHOWN: Final = 10


def no_access_error(identity: Identity, settings: SsoSettings, rule_principals: Collection[str]) -> ForbiddenError:
    """Say what the provider has reported, which is what an admin needs to write a rule."""
    address = "a verified address" if identity.email else "no verified address"
    groups = f"no groups in the claim {settings.groups_claim!r}"
    if identity.groups:
        groups = "membership of " + ", ".join(map(repr, identity.groups[:GROUPS_SHOWN]))
    if len(identity.groups) > GROUPS_SHOWN:
        groups += ", among others"

    return ForbiddenError(
        f"no rule gives {identity.name} access to this cluster: the provider reports {address} and {groups}",
        hint="an admin can add a rule with `orca sso allow`",
    )
