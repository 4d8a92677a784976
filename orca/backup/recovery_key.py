"""Recovery keys: age identities whose public key the cluster stores."""

import re

import pyrage

from orca.errors import InvalidRequestError

_SECRET = re.compile(r"AGE-SECRET-KEY-1[02-9AC-HJ-NP-Z]{58}")


def make_recovery_key() -> tuple[str, str]:
    """Generate a key and return its private and public parts."""
    made = pyrage.x25519.Identity.generate()
    return str(made), str(made.to_public())


def recipient_of(text: str) -> str:
    """Return the public key for the recovery key in `text`, which may be an age key file with comments.

    Raises InvalidRequestError without quoting `text`.
    """
    return str(identity_in(text).to_public())


def identity_in(text: str) -> "pyrage.x25519.Identity":
    """Parse the private key in `text`. Raises InvalidRequestError."""
    found = _SECRET.findall(text.upper())
    if len(found) != 1:
        what = "several keys" if found else "no key"
        raise InvalidRequestError(
            f"invalid recovery key: found {what}; expected one line that starts with AGE-SECRET-KEY-1",
            hint="the key was printed by `orca backup key --new`",
        )
    try:
        return pyrage.x25519.Identity.from_str(found[0])
    except pyrage.IdentityError as error:
        raise InvalidRequestError(f"the recovery key contains a wrong character: {error}") from error


def check_recipient(text: str) -> None:
    """Raise InvalidRequestError unless `text` is an age public key."""
    try:
        pyrage.x25519.Recipient.from_str(text)
    except pyrage.RecipientError as error:
        raise InvalidRequestError(f"invalid public key {text[:80]!r} (expected age1…): {error}") from error
