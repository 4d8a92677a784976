"""Image names, parsed by Docker's rules."""

import re
from typing import Final, NamedTuple

DEFAULT_REGISTRY: Final = "docker.io"
HOLD_REGISTRY: Final = "orca.invalid"
"""Prefix of the tags that mark images as Orca's own. The domain is reserved, so they cannot be pulled."""
_DEFAULT_ALIASES: Final = (f"index.{DEFAULT_REGISTRY}", f"registry-1.{DEFAULT_REGISTRY}")
_TAG: Final = re.compile(r":([^/:]+)$")


class ImageReference(NamedTuple):
    """The parts of `registry/path:tag@digest`. At least one of `tag` and `digest` is set."""

    registry: str
    path: str
    tag: str
    digest: str

    @property
    def repository(self) -> str:
        """The repository as the engine lists it, without the default registry."""
        if self.registry != DEFAULT_REGISTRY:
            return f"{self.registry}/{self.path}"
        return self.path.removeprefix("library/") if self.path.count("/") == 1 else self.path

    @property
    def name(self) -> str:
        """The whole name as the engine lists it. A digest takes precedence over a tag."""
        return f"{self.repository}@{self.digest}" if self.digest else f"{self.repository}:{self.tag}"


def parse_reference(image: str) -> ImageReference:
    """Split an image name and fill in Docker's defaults."""
    name, _, digest = image.partition("@")
    tagged = _TAG.search(name)
    tag = tagged[1] if tagged else "" if digest else "latest"
    name = _TAG.sub("", name)
    host, slash, path = name.partition("/")
    if not slash or not ("." in host or ":" in host or host == "localhost"):
        host, path = DEFAULT_REGISTRY, name
    registry = registry_name(host)
    if registry == DEFAULT_REGISTRY and "/" not in path:
        path = f"library/{path}"
    return ImageReference(registry, path, tag, digest)


def registry_name(address: str) -> str:
    """Reduce any address that `docker login` accepts to `host[:port]`."""
    host = address.rpartition("://")[2].partition("/")[0].lower()
    return DEFAULT_REGISTRY if host in _DEFAULT_ALIASES else host
