"""Recovery keys: age identities whose public key the cluster stores."""

import hashlib
import re
from collections.abc import Mapping, Sequence

import pyrage

from orca.backups.repository_address import check_access, credential_names, parse_repository
from orca.errors import InvalidRequestError
from orca.model.backups.repository import RepositoryAccess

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


def identity_in(text: str) -> pyrage.x25519.Identity:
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


def repository_password(key: str) -> str:
    """Derive restic's password, which does not reveal the key. The manual documents this, so it must not change."""
    return hashlib.sha256(f"orca-restic:{identity_in(key)}".encode()).hexdigest()


def repository_access(url: str, key: str, environ: Mapping[str, str], options: Sequence[str] = ()) -> RepositoryAccess:
    """Combine a repository with the recovery key and the credentials in `environ`. Raises InvalidRequestError.

    `options` are the values of `--option`, of which an empty one asks for none.
    """
    url = parse_repository(url).url
    credentials = {name: value for name in credential_names(url) if (value := environ.get(name, "").strip())}
    access = RepositoryAccess(
        url=url,
        password=repository_password(key),
        recipient=recipient_of(key),
        credentials=credentials,
        options=tuple(filter(None, options)) if options else None,
    )
    check_access(access)
    return access
