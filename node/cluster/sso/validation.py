"""Check and normalize the settings and rules of single sign-on. Never blocks."""

import re
from typing import Final
from urllib.parse import urlsplit

from msgspec.structs import replace

from node.api.authentication import is_loopback
from orca.errors import InvalidRequestError
from orca.model.access.sso import EMAIL, SsoSettings

DISCOVERY_PATH: Final = "/.well-known/openid-configuration"
DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_VISIBLE_ASCII: Final = re.compile(r"[!-~]+")


def is_secure_url(url: str) -> bool:
    """Return whether `url` is well formed, and uses HTTPS or stays on this host."""
    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError:
        return False
    if not _VISIBLE_ASCII.fullmatch(url) or not parts.hostname or parts.username is not None or port == 0:
        return False

    is_local = parts.hostname == "localhost" or is_loopback(parts.hostname)
    return parts.scheme == "https" or (parts.scheme == "http" and is_local)


def checked_settings(settings: SsoSettings) -> SsoSettings:
    """Return `settings` in their standard form. Raises InvalidRequestError."""
    if not is_secure_url(settings.issuer):
        raise InvalidRequestError(f"invalid issuer {settings.issuer[:200]!r}: must be an https:// URL")

    origins = dict.fromkeys(_origin_of(url) for url in settings.dashboard_urls)
    return replace(settings, issuer=settings.issuer.removesuffix(DISCOVERY_PATH), dashboard_urls=tuple(origins))


def _origin_of(url: str) -> str:
    """Return the origin of a dashboard as browsers spell it."""
    if not is_secure_url(url) or urlsplit(url).path.rstrip("/") not in {"", "/ui"}:
        raise InvalidRequestError(
            f"invalid dashboard URL {url[:200]!r}: must be https://HOST[:PORT], or http:// on localhost"
        )

    parts = urlsplit(url)
    authority = parts.netloc.lower().removesuffix(f":{DEFAULT_PORTS[parts.scheme]}")
    return f"{parts.scheme}://{authority}"


def checked_principal(text: str) -> str:
    """Return a principal in its standard form. Raises InvalidRequestError."""
    kind, _, name = text.partition(":")
    if kind == "group" and name and name.isprintable() and name == name.strip():
        return text
    if kind == "email" and EMAIL.fullmatch(name):
        return text.lower()
    raise InvalidRequestError(
        f"{text[:80]!r} is neither a group nor an address", hint="write group:NAME or email:ADDRESS, without wildcards"
    )
