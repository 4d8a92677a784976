"""Explain why no rule admits a user. No I/O."""

from collections.abc import Collection
from typing import Final

from node.cluster.sso.identity import Identity, MissingGroups, has_rule_for
from orca.errors import ForbiddenError
from orca.model.access.sso import SsoSettings

GROUPS_SHOWN: Final = 10
CLAIMS_SHOWN: Final = 3


def no_access_error(identity: Identity, settings: SsoSettings, rule_principals: Collection[str]) -> ForbiddenError:
    """Say what the provider has reported, which is what an admin needs to write a rule."""
    address = "a verified address" if identity.email else "no verified address"
    groups = f"no groups in the claim {settings.groups_claim!r}"
    if identity.groups:
        groups = "membership of " + ", ".join(map(repr, identity.groups[:GROUPS_SHOWN]))
    if len(identity.groups) > GROUPS_SHOWN:
        groups += ", among others"

    # Strangers read this too, so it depends only on the kinds of rules, and not on whom they name.
    remedies = []
    if identity.missing_groups is not None and has_rule_for("group", rule_principals):
        remedies.append(_groups_remedy(identity.missing_groups, settings))
    if not identity.email and has_rule_for("email", rule_principals):
        remedies.append(
            "an `email:` rule needs the claim `email_verified`: verify the address at the provider, "
            "or have an admin use a `group:` rule"
        )
    if not remedies:
        remedies.append("an admin can add a rule with `orca sso allow`")

    return ForbiddenError(
        f"no rule gives {identity.name} access to this cluster: the provider reports {address} and {groups}",
        hint="; ".join(remedies),
    )


def overage_error(identity: Identity) -> ForbiddenError:
    """Explain a token that has left out its user's groups."""
    return ForbiddenError(
        f"cannot apply the rules to {identity.name}: the provider left out the groups, as too many for a token",
        hint="an admin can have the provider send only the groups that are assigned to this client, "
        "or assign roles there, add rules for them and pass `--groups-claim roles` to `orca sso set`",
    )


def _groups_remedy(missing: MissingGroups, settings: SsoSettings) -> str:
    """Name the option that would bring the groups."""
    unused = [scope for scope in missing.scopes if scope not in settings.scopes]
    if unused:
        options = " ".join(f"--scope {scope}" for scope in (*settings.scopes, unused[0]))
        return (
            f"the provider may send groups only for the scope {unused[0]!r}: "
            f"an admin can allow it for this client, and then pass `{options}` to `orca sso set`"
        )

    # Many providers omit an empty claim, so the settings may be right. A new claim would then lock everyone else out.
    remedy = "check the user's groups at the provider; if nobody's groups arrive, an admin can "
    if missing.other_claims:
        options = " or ".join(f"`--groups-claim {claim}`" for claim in missing.other_claims[:CLAIMS_SHOWN])
        return remedy + f"pass {options} to `orca sso set`, provided that users cannot edit that claim"
    return remedy + "add the claim there, and check `--groups-claim` and `--scope` of `orca sso set`"
