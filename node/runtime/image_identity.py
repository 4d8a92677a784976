"""Identify an image by its content. No I/O.

An image ID will not do: the classic store uses the digest of the configuration, the containerd store that of the
manifest. The fingerprint covers what both report, and what a registry has too: the platform, the uncompressed layers
and the settings that a container inherits.
"""

import hashlib
import posixpath
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from orca.model.healthcheck import Healthcheck, command_of_test
from orca.model.image_pin import ImagePin

# Fingerprints are stored in revisions: these lists must never change.
_SETTINGS: Final = (
    *("Cmd", "Entrypoint", "Env", "ExposedPorts", "Labels", "OnBuild", "Shell", "StopSignal", "User", "Volumes"),
    "WorkingDir",
)
_HEALTH_SETTINGS: Final = ("Test", "Interval", "Timeout", "Retries", "StartPeriod")


class LocalImage(msgspec.Struct, frozen=True, kw_only=True):
    """An image on this node's engine. `digests` are `repository@digest` names."""

    id: str
    fingerprint: str
    platform: str
    volumes: tuple[str, ...] = ()
    tags: tuple[str, ...] = ()
    digests: tuple[str, ...] = ()
    layers: tuple[str, ...] = ()
    parent: str = ""
    created_at_ms: int = 0
    tagged_at_ms: int = 0
    healthcheck: Healthcheck = Healthcheck()

    def matches(self, pin: ImagePin) -> bool:
        """Return whether this is the pinned image, or the pinned manifest list's image for this platform."""
        return self.fingerprint == pin.fingerprint or any(one.endswith(f"@{pin.digest}") for one in self.digests)


def fingerprint(platform: str, layers: Sequence[str], config: Mapping[str, Any]) -> str:
    """Hash an image. Engines differ in whether they report empty settings, so those are left out."""
    health = config.get("Healthcheck") or {}
    settings = {key: config[key] for key in _SETTINGS if config.get(key)}
    checks = {key: health[key] for key in _HEALTH_SETTINGS if health.get(key)}
    return hashlib.sha256(msgspec.json.encode((platform, layers, settings, checks), order="sorted")).hexdigest()


def declared_healthcheck(config: Mapping[str, Any]) -> Healthcheck:
    """Return an image's `HEALTHCHECK`; its command is empty if it has none."""
    health = config.get("Healthcheck") or {}

    def amount(key: str) -> int:
        return max(0, int(health.get(key) or 0))

    return Healthcheck(
        command=command_of_test(tuple(health.get("Test") or ())),
        interval_s=amount("Interval") / 1e9,
        timeout_s=amount("Timeout") / 1e9,
        retries=amount("Retries"),
        start_period_s=amount("StartPeriod") / 1e9,
        start_interval_s=amount("StartInterval") / 1e9,
    )


def declared_volumes(config: Mapping[str, Any]) -> tuple[str, ...]:
    """Return an image's `VOLUME` paths: absolute, normalised and sorted."""
    return tuple(sorted({posixpath.normpath("/" + path.lstrip("/")) for path in config.get("Volumes") or ()}))
