"""Read a user's name, address and groups from the provider's claims. No I/O."""

import hashlib
import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from orca.model.sso import EMAIL


class Identity(NamedTuple):
    """An authenticated user. `email` is empty unless the provider has verified it."""

    name: str
    email: str
    groups: tuple[str, ...]
    subject: str

    @property
    def principals(self) -> list[str]:
        """The names by which a rule can match the user."""
        addresses = [f"email:{self.email}"] if self.email else []
        return addresses + [f"group:{group}" for group in self.groups]


def identity_of(id_token: Mapping[str, Any], userinfo: Mapping[str, Any], groups_claim: str) -> Identity:
    """Return the user that a validated ID token describes. `userinfo` fills in what it lacks."""
    claims = {**userinfo, **id_token}
    # Both claims come from one source, or the verification of one address could vouch for another.
    email = _verified_email(id_token if "email_verified" in id_token else userinfo)
    groups = _groups(claims.get(groups_claim))
    return Identity(name=email or _unique_name(claims), email=email, groups=groups, subject=id_token["sub"])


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


def _groups(claim: object) -> tuple[str, ...]:
    """Return the names in a claim, which is a list or a single name."""
    values = claim if isinstance(claim, list) else [claim]
    names = [value for value in values if isinstance(value, str) and value.isprintable()]
    return tuple(dict.fromkeys(names))
