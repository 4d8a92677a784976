"""Read a user's name, address and groups from the provider's claims. No I/O."""

import hashlib
import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final, NamedTuple

from orca.model.access.sso import EMAIL

NESTING_MAX: Final = 3
_GROUPS_CLAIM_NAME: Final = re.compile(r"(\w[\w.:/-]{0,100})?(groups|roles)", re.ASCII | re.IGNORECASE)
"""The claims that a hint may suggest. It has no character that a shell would interpret."""


class MissingGroups(NamedTuple):
    """Where the groups may be, if the provider did not send their claim.

    It offers `scopes` that may add the claim, and it sent `other_claims` whose names suggest groups.
    """

    scopes: tuple[str, ...]
    other_claims: tuple[str, ...]


class Identity(NamedTuple):
    """An authenticated user. `email` is empty unless the provider has verified it."""

    name: str
    email: str
    groups: tuple[str, ...]
    subject: str
    missing_groups: MissingGroups | None = None

    @property
    def principals(self) -> list[str]:
        """The names by which a rule can match the user."""
        addresses = [f"email:{self.email}"] if self.email else []
        return addresses + [f"group:{group}" for group in self.groups]


def identity_of(
    id_token: Mapping[str, Any], userinfo: Mapping[str, Any], groups_claim: str, offered_scopes: Collection[str] = ()
) -> Identity:
    """Return the user that a validated ID token describes. `userinfo` fills in what it lacks."""
    claims = {**userinfo, **id_token}
    # Both claims come from one source, or the verification of one address could vouch for another.
    email = _verified_email(id_token if "email_verified" in id_token else userinfo)
    name = email or _unique_name(claims)

    for source in (id_token, userinfo):
        groups = groups_in(source, groups_claim)
        if groups is not None:
            return Identity(name=name, email=email, groups=groups, subject=id_token["sub"])

    scopes = tuple(scope for scope in (groups_claim, "groups") if scope in offered_scopes)
    missing = MissingGroups(scopes, other_claims=tuple(_likely_groups_claims(claims)))
    return Identity(name=name, email=email, groups=(), subject=id_token["sub"], missing_groups=missing)


def groups_in(claims: Mapping[str, Any], path: str) -> tuple[str, ...] | None:
    """Return the groups in the claim at `path`, or None if there is no such claim.

    Dots lead into objects, as in `realm_access.roles`. A name may have dots of its own, as a URL does.
    """
    if path in claims:
        return _group_names(claims[path])

    for name, value in claims.items():
        if isinstance(value, dict) and path.startswith(f"{name}."):
            groups = groups_in(value, path.removeprefix(f"{name}."))
            if groups is not None:
                return groups
    return None


def has_groups_overage(id_token: Mapping[str, Any], groups_claim: str) -> bool:
    """Return whether the token says that its user has groups which it leaves out."""
    distributed = id_token.get("_claim_names")  # OpenID Connect Core §5.6.2
    if isinstance(distributed, dict) and groups_claim in distributed:
        return True
    return groups_claim == "groups" and id_token.get("hasgroups") in (True, "true")


def has_rule_for(kind: str, rule_principals: Collection[str]) -> bool:
    """Return whether any rule is for a principal of `kind`, which is `group` or `email`."""
    return any(principal.startswith(f"{kind}:") for principal in rule_principals)


def _verified_email(claims: Mapping[str, Any]) -> str:
    email = claims.get("email")
    is_verified = claims.get("email_verified") in (True, "true")  # some providers send a string
    if is_verified and isinstance(email, str) and EMAIL.fullmatch(email):
        return email.lower()
    return ""


def _unique_name(claims: Mapping[str, Any]) -> str:
    """Return the username with a hash of the subject, because a user may be able to choose someone else's name."""
    chosen = claims.get("preferred_username") or claims.get("email") or claims.get("name") or "user"
    readable = re.sub(r"[^\w.@+-]", "_", str(chosen)[:64])
    digest = hashlib.sha256(claims["sub"].encode(errors="surrogatepass")).hexdigest()
    return f"{readable.lower()}~{digest[:12]}"


def _group_names(claim: object) -> tuple[str, ...]:
    """Return the names in a claim, which is a list, a single name, or an object with names as its keys."""
    if isinstance(claim, dict):
        values = [name for name, grant in claim.items() if _is_granted(grant)]
    elif isinstance(claim, list):
        values = claim
    else:
        values = [claim]

    names = [value for value in values if isinstance(value, str) and value.isprintable()]
    return tuple(dict.fromkeys(names))


def _is_granted(grant: object) -> bool:
    """Return whether a role's value says that the user has it. `{"admin": "no"}` must not make an admin."""
    return grant is True or (isinstance(grant, dict) and bool(grant))


def _likely_groups_claims(claims: Mapping[str, Any], parents: tuple[str, ...] = ()) -> Iterator[str]:
    """Yield the paths of the claims that seem to have groups.

    The claim's name decides, and not a value that matches a rule. Otherwise a user with the nickname `ops` could have
    Orca advise an admin to trust nicknames.
    """
    for name, value in claims.items():
        names = (*parents, name)
        path = ".".join(names)
        if _GROUPS_CLAIM_NAME.fullmatch(path) and _group_names(value):
            yield path
        elif isinstance(value, dict) and len(names) < NESTING_MAX and not name.startswith("_claim_"):
            yield from _likely_groups_claims(value, names)
