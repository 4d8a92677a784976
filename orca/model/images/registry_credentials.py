"""Registry credentials, and the IDs of the secrets that store them."""

from typing import Final

import msgspec

from orca.model.ids import ProjectName, SecretId

LOGIN_PREFIX: Final = "@registry/"
"""Not a valid project name, so no service can reference these secrets."""
BUILD_LOGINS_HEADER: Final = "orca-registry-logins"
"""Credentials for a build's base images: base64 of a JSON object of `RegistryCredentials` by registry."""


class RegistryCredentials(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """A user name and password, or the OAuth refresh token that some registries issue on login."""

    username: str = ""
    password: str = ""
    identity_token: str = ""

    def __repr__(self) -> str:
        return f"RegistryCredentials({self.username!r})"


def login_secret(registry: str, project: ProjectName | None) -> SecretId:
    """Return the secret that holds a project's login, or the cluster's if `project` is None."""
    return SecretId(f"{LOGIN_PREFIX}{project or ''}@{registry}")


def split_login_secret(secret: SecretId) -> tuple[str, ProjectName | None] | None:
    """Return the registry and project of a login; None for any other secret."""
    if not secret.startswith(LOGIN_PREFIX):
        return None
    project, _, registry = secret.removeprefix(LOGIN_PREFIX).partition("@")
    return registry, ProjectName(project) if project else None
