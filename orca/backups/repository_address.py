"""The address of a backup repository, and the credentials and options that each kind takes."""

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
_OPTION: Final = re.compile(r"(?P<backend>[a-z0-9]+)\.(?P<name>[a-z0-9-]+)=[\w.:/+-]*", re.ASCII)
"""restic reads an option as a line of CSV, so a comma or a quote in a value could add another."""
_SFTP_OPTIONS: Final = ("connections", "layout")
"""The others say how to run `ssh`, which would be a shell on every node that has the credentials, even a witness."""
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


def _check_option(url: str, option: str) -> None:
    backend = "local" if url.startswith("/") else url.partition(":")[0]
    key = option.partition("=")[0][:80]
    found = _OPTION.fullmatch(option)
    if backend == "sftp" and key.startswith("sftp.") and key.removeprefix("sftp.") not in _SFTP_OPTIONS:
        raise InvalidRequestError(
            f"restic's option {key!r} is not allowed: of the sftp options, only `connections` and `layout` are",
            hint="put the port in the URL and the key in $ORCA_SFTP_KEY, or use the nodes' own SSH configuration",
        )
    if found is None:
        raise InvalidRequestError(
            f"invalid option {key!r} for restic: expected KEY=VALUE without spaces, commas or quotes",
            hint="for example s3.bucket-lookup=dns; `restic options` lists them",
        )
    if found["backend"] != backend:
        raise InvalidRequestError(f"restic's option {key!r} is not for {url}, whose options begin with `{backend}.`")


def check_access(access: RepositoryAccess) -> None:
    """Raise InvalidRequestError. Without keys, restic would look for the credentials of its host."""
    url = parse_repository(access.url).url
    for option in access.options or ():
        _check_option(url, option)
    if unknown := access.credentials.keys() - set(credential_names(access.url)):
        raise InvalidRequestError(f"{min(unknown)[:80]!r} is not a credential of {access.url}")
    if not access.password or "\0" in "".join((access.password, *access.credentials.values())):
        raise InvalidRequestError("the repository's password is empty, or a credential is not text")
    if access.url.startswith("s3:") and not all(map(access.credentials.get, _S3_KEYS)):
        raise InvalidRequestError(f"missing credentials for {access.url}: set ${' and $'.join(_S3_KEYS)}")
