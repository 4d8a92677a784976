"""Identify an image by its content. No I/O.

An image ID will not do: the classic store uses the digest of the configuration, the containerd store that of the
manifest. The fingerprint covers what both report, and what a registry has too: the platform, the uncompressed layers
and the settings that a container inherits.

The containerd store does not download a layer that it has in another compression, and then inspects the image as empty.
Such an image has no content to hash. Its ID takes the fingerprint's place, so it equals no other image.
"""

import hashlib
import posixpath
import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from orca.model.images.pins import ImagePin
from orca.model.spec.healthcheck import Healthcheck, command_of_test

# Fingerprints are stored in revisions: these lists must never change.
_SETTINGS: Final = (
    *("Cmd", "Entrypoint", "Env", "ExposedPorts", "Labels", "OnBuild", "Shell", "StopSignal", "User", "Volumes"),
    "WorkingDir",
)
_HEALTH_SETTINGS: Final = ("Test", "Interval", "Timeout", "Retries", "StartPeriod")

_VERSION_LABELS: Final = ("org.opencontainers.image.version", "org.label-schema.version", "version")
_VERSION: Final = re.compile(r"\w[\w .:+~/-]{0,63}", re.ASCII)
_UBUNTU_VERSION: Final = re.compile(r"\d\d\.(04|10)")


class LocalImage(msgspec.Struct, frozen=True, kw_only=True):
    """An image on this node's engine. `digests` are `repository@digest` names."""

    id: str
    fingerprint: str
    platform: str
    volumes: tuple[str, ...] = ()
    version: str = ""
    tags: tuple[str, ...] = ()
    digests: tuple[str, ...] = ()
    layers: tuple[str, ...] = ()
    parent: str = ""
    created_at_ms: int = 0
    tagged_at_ms: int = 0
    healthcheck: Healthcheck = Healthcheck()
    entrypoint: tuple[str, ...] = ()
    command: tuple[str, ...] = ()

    @property
    def is_opaque(self) -> bool:
        """Whether the engine reports nothing but the image's names. `volumes` and `healthcheck` may be incomplete."""
        return self.fingerprint == fingerprint_of_id(self.id)

    def matches(self, pin: ImagePin) -> bool:
        """Return whether this is the pinned image, or the pinned manifest list's image for this platform."""
        has_digest = any(one.endswith(f"@{pin.digest}") for one in self.digests)
        return has_digest or pin.fingerprint in {self.fingerprint, fingerprint_of_id(self.id)}


def fingerprint_of_id(image_id: str) -> str:
    """Return what stands in for the fingerprint of an image that inspects as empty."""
    return image_id.rpartition(":")[2]


def fingerprint(platform: str, layers: Sequence[str], config: Mapping[str, Any]) -> str:
    """Hash an image; the result is empty if there is nothing to hash.

    Engines differ in whether they report empty settings, so those are left out.
    """
    health = config.get("Healthcheck") or {}
    settings = {key: config[key] for key in _SETTINGS if config.get(key)}
    checks = {key: health[key] for key in _HEALTH_SETTINGS if health.get(key)}
    if not (layers or settings):
        return ""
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


def declared_version(labels: Mapping[str, Any] | None) -> str:
    """Return the version in an image's labels or annotations; empty if they have none that is fit to be shown."""
    labels = labels or {}
    is_on_ubuntu = any(
        str(labels.get(f"org.opencontainers.image.{name}")).lower() == "ubuntu" for name in ("ref.name", "title")
    )
    for name in _VERSION_LABELS:
        version = str(labels.get(name) or "").strip()
        is_of_base_image = is_on_ubuntu and _UBUNTU_VERSION.fullmatch(version)  # labels are inherited
        if _VERSION.fullmatch(version) and not is_of_base_image:
            return version
    return ""


def declared_volumes(config: Mapping[str, Any]) -> tuple[str, ...]:
    """Return an image's `VOLUME` paths: absolute, normalised and sorted."""
    return tuple(sorted({posixpath.normpath("/" + path.lstrip("/")) for path in config.get("Volumes") or ()}))
