"""Pins: the fields of a spec that the cluster resolves from its image name."""

import re
from typing import Final

import msgspec

from orca.model.spec.service import ContainerImage, ImageOrigin, ServiceSpec

CONTENT_PREFIX: Final = "content:"
"""Starts the digest of an image that is in no registry; the image's fingerprint follows."""
UNBUILT: Final = "to be built"
"""Stands in for the digest of an image that a planned deploy would build from changed source."""
_EMPTY_IMAGE: Final = "e32a262115ba1592c5bd0d296d0793e88353880404d5271b180ad424a458b1d7"
"""Earlier releases stored this fingerprint for every image that inspected as empty, so it identifies none."""
_ALIAS_SUFFIX: Final = re.compile(r"-orca-[0-9a-f]{16}$|@sha256:[0-9a-f]{64}$")


class ImagePin(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """One exact image. The fields are those of `ContainerImage`; an empty `digest` means unresolved."""

    digest: str = ""
    volumes: tuple[str, ...] = ()
    origin: ImageOrigin | None = None

    @property
    def fingerprint(self) -> str:
        """Hash of the image's layers and configuration; empty until a node has seen them."""
        return "" if self.origin is None or self.origin.fingerprint == _EMPTY_IMAGE else self.origin.fingerprint

    @property
    def is_local(self) -> bool:
        """Whether only nodes, and no registry, have the image."""
        return self.digest.startswith(CONTENT_PREFIX)

    @property
    def architectures(self) -> tuple[str, ...]:
        """The architectures for which the image exists; empty if they are unknown."""
        return () if self.origin is None else self.origin.architectures

    @property
    def version(self) -> str:
        """The version that the image declares; empty if it is unknown."""
        return "" if self.origin is None else self.origin.version

    def with_architectures(self, architectures: tuple[str, ...]) -> ImagePin:
        """Return the pin with other architectures, or unchanged if no node has described its image."""
        if self.origin is None:
            return self
        origin = msgspec.structs.replace(self.origin, architectures=architectures)
        return msgspec.structs.replace(self, origin=origin)


def pin_of(spec: ServiceSpec) -> ImagePin:
    """Return the pin of `spec`, which is empty for a Wasm module."""
    source = spec.source
    if not isinstance(source, ContainerImage):
        return ImagePin()
    return ImagePin(digest=source.digest, volumes=source.volumes, origin=source.origin)


def with_pin(spec: ServiceSpec, pin: ImagePin) -> ServiceSpec:
    """Replace the pin of `spec`."""
    if not isinstance(spec.source, ContainerImage):
        return spec
    source = msgspec.structs.replace(spec.source, digest=pin.digest, volumes=pin.volumes, origin=pin.origin)
    return msgspec.structs.replace(spec, source=source)


def without_pin(spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` as its author wrote it."""
    if not isinstance(spec.source, ContainerImage):
        return spec
    source = msgspec.structs.replace(spec.source, digest="", volumes=(), origin=None, data_path="")
    return msgspec.structs.replace(spec, source=source)


def image_of(spec: ServiceSpec) -> str:
    """Return the image name of `spec`, which is empty for a Wasm module."""
    return spec.source.image if isinstance(spec.source, ContainerImage) else ""


def with_image(spec: ServiceSpec, image: str) -> ServiceSpec:
    """Replace the image name of a container service."""
    assert isinstance(spec.source, ContainerImage), "a Wasm module has no image"
    return msgspec.structs.replace(spec, source=msgspec.structs.replace(spec.source, image=image))


def without_alias(image: str) -> str:
    """Remove the suffix that makes an image's name unique in a spec that an earlier release stored."""
    name = _ALIAS_SUFFIX.sub("", image)
    return name if ":" in name.rpartition("/")[2] else image


def short_digest(digest: str) -> str:
    """Abbreviate a digest for display."""
    kind, colon, digits = digest.partition(":")
    return f"{kind}{colon}{digits[:12]}"
