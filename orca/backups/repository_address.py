"""The address of a backup repository, and the credentials that each kind takes."""

import posixpath
import re
from typing import Final, NamedTuple

from orca.errors import InvalidRequestError
from orca.model.backups.repository import RepositoryAccess

_S3_KEYS: Final = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_VARIABLES: Final = {
    "s3": (*_S3_KEYS, "AWS_SESSION_TOKEN", "AWS_DEFAULT_REGION"),
    "sftp": ("ORCA_SFTP_KEY", "ORCA_SFTP_KNOWN_HOSTS"),
}
_HOST: Final = r"(?P<host>\w[\w.-]*|\[[0-9a-fA-F:]+\])"
_USER: Final = r"(?:(?P<user>\w[\w.-]*)@)?"
_PORT: Final = r"(?::(?P<port>\d{1,5}))?"
_FORMS: Final = (
    rf"s3:(?:https?://)?{_HOST}{_PORT}/[^/@\s][^@\s]*",
    rf"sftp://{_USER}{_HOST}{_PORT}/[^@]+",
    rf"sftp:{_USER}{_HOST}:[^@]+",
)


class RepositoryAddress(NamedTuple):
    """A parsed repository. `host` is empty for a directory."""

    url: str
    host: str = ""
    port: str = ""
    user: str = ""


def parse_repository(text: str) -> RepositoryAddress:
    """Raises InvalidRequestError, which does not quote `text`: it may contain a password."""
    if text.isprintable() and len(text) <= 500:
        if (path := text.removeprefix("local:")).startswith("/"):
            return RepositoryAddress(posixpath.normpath(path))
        for form in _FORMS:
            if found := re.fullmatch(form, text.rstrip("/"), re.ASCII):
                parts = found.groupdict("")
                return RepositoryAddress(
                    found[0], parts["host"].strip("[]"), parts.get("port", ""), parts.get("user", "")
                )
    raise InvalidRequestError(
        "invalid repository: expected s3:HOST/BUCKET, sftp:USER@HOST:PATH or an absolute path, without a password",
        hint="for example s3:s3.us-east-1.amazonaws.com/acme/orca or sftp://backup@nas:2222//srv/orca",
    )


def credential_names(url: str) -> tuple[str, ...]:
    """Return the environment variables that hold the credentials for this kind of storage."""
    return _VARIABLES.get(url.partition(":")[0], ())


def check_access(access: RepositoryAccess) -> None:
    """Raise InvalidRequestError. Without keys, restic would look for the credentials of its host."""
    parse_repository(access.url)
    if unknown := access.credentials.keys() - set(credential_names(access.url)):
        raise InvalidRequestError(f"{min(unknown)[:80]!r} is not a credential of {access.url}")
    if not access.password or "\0" in "".join((access.password, *access.credentials.values())):
        raise InvalidRequestError("the repository's password is empty, or a credential is not text")
    if access.url.startswith("s3:") and not all(map(access.credentials.get, _S3_KEYS)):
        raise InvalidRequestError(f"missing credentials for {access.url}: set ${' and $'.join(_S3_KEYS)}")
