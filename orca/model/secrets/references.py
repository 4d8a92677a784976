"""Secret references in specs, and their resolution.

Secrets are used as `${secrets.NAME}` in `env`, as files (`FileSpec.secret`), and for ingress certificates (`TlsSpec`).
`NAME` refers to the project's secret, or else to the cluster-wide one, whose project is empty.
"""

import re
from collections.abc import Callable, Mapping
from typing import Final

from orca.model.ids import ProjectName, SecretId, display_name
from orca.model.images.registry_credentials import LOGIN_PREFIX
from orca.model.sources.variables import SECRET_SUFFIX
from orca.model.spec.service import ServiceSpec

SECRET_NAME: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}")
SECRET_BYTES_MAX: Final = 128 * 1024
ACME_PROJECT: Final = ProjectName("@acme")
"""Reserved project for ACME keys and certificates. It is not a valid project name, so no service can read them."""
SSO_CLIENT_SECRET: Final = SecretId("@sso/client-secret")
_ZONE_PREFIX: Final = "@dns/"
_BACKUP_PREFIX: Final = "@backup/"
_CREDENTIAL_KEY_PREFIX: Final = "@credentials/"
_REFERENCE: Final = re.compile(r"\$\{secrets\.([^}]*)\}")


def secret_id(project: ProjectName | None, name: str) -> SecretId:
    """Return the ID of secret `name` in `project`, or of the cluster-wide secret for None."""
    return SecretId(f"{project or ''}/{name}")


def certificate_secret(domain: str) -> SecretId:
    """Return the secret that holds the ACME certificate and key of `domain`."""
    return secret_id(ACME_PROJECT, domain)


def zone_secret(zone: str) -> SecretId:
    """Return the secret that holds the account of a managed DNS zone."""
    return SecretId(_ZONE_PREFIX + zone)


def is_internal(secret: SecretId) -> bool:
    """Return whether `secret` is internal, so that users can neither list nor set it."""
    if secret == SSO_CLIENT_SECRET or secret.endswith(SECRET_SUFFIX):
        return True
    return secret.startswith((f"{ACME_PROJECT}/", LOGIN_PREFIX, _ZONE_PREFIX, _BACKUP_PREFIX, _CREDENTIAL_KEY_PREFIX))


def split_secret_id(secret: SecretId) -> tuple[ProjectName | None, str]:
    """Split a secret ID into its project (None if cluster-wide) and name."""
    project, _, name = secret.partition("/")
    return (ProjectName(project) if project else None), name


def referenced_secrets(text: str) -> tuple[str, ...]:
    """Return the secret names referenced in `text`, in order."""
    return tuple(_REFERENCE.findall(text, 0, text.rfind("}") + 1))  # or unclosed ones take quadratic time


def secrets_of(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the distinct secrets that the replicas of `spec` receive, in order."""
    names = [name for value in spec.env.values() for name in referenced_secrets(value)]
    names += [file.secret for file in spec.files if file.secret is not None]
    return tuple(dict.fromkeys(names))


def ingress_secrets_of(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the secrets that only the ingress needs for `spec`."""
    tls = spec.ingress.tls
    names = [] if tls is None else [tls.certificate, tls.key]
    names += [one.users for one in (spec.ingress.rules, *(route.rules for route in spec.routes)) if one and one.users]
    return tuple(dict.fromkeys(names))


def find_secret(project: ProjectName, name: str, exists: Callable[[SecretId], bool]) -> SecretId | None:
    """Resolve `name` in `project`, or return None if there is no such secret."""
    for found in (secret_id(project, name), secret_id(None, name)):
        if exists(found):
            return found
    return None


def fill_environment(spec: ServiceSpec, secrets: Mapping[str, bytes]) -> dict[str, str]:
    """Return the `env` of `spec` with secret references substituted. Values are not expanded again.

    `secrets` must contain every referenced name, with UTF-8 values for those in `env`.
    """
    if not secrets:
        return dict(spec.env)
    return {name: _REFERENCE.sub(lambda found: secrets[found[1]].decode(), value) for name, value in spec.env.items()}


def missing_secret(spec: ServiceSpec, name: str) -> str:
    """Return the error message for a reference to a missing secret."""
    return (
        f"{display_name(spec.id)} uses the secret {name}, but neither project {spec.project} nor the cluster has it; "
        f"set it with `orca secrets set {spec.project}/{name}`"
    )
