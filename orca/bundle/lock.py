"""Read the pinned inputs of a release. They name no address, so a user's mirrors apply."""

import functools
import hashlib
from pathlib import Path
from typing import Final

import msgspec

type Pins = dict[str, tuple[str, ...]]
"""The accepted SHA-256 hashes of each input, by its requirement or its file name."""

PYTHON: Final = "3.15"
SITE_PACKAGES: Final = f"lib/python{PYTHON}/site-packages"
GLIBC_MINOR: Final = 28
"""A node needs glibc 2.28, like the wheels of its dependencies."""
NODE_PLATFORMS: Final = ("linux-64", "linux-aarch64")
PLATFORMS: Final = (*NODE_PLATFORMS, "osx-arm64")
"""In conda's words."""
_MACOS_PYTHON: Final = "3.14"
"""Until a build of `PYTHON` for macOS can be pinned. Only the client runs there."""
LOCK_FILE: Final = Path(__file__).with_name("lock.toml")


class Lock(msgspec.Struct, frozen=True, kw_only=True):
    """The inputs of each part, by platform where they differ. `compiler` has the tools that build the engine."""

    interpreter: dict[str, Pins]
    extensions: dict[str, Pins]
    libraries: Pins
    engine: Pins
    compiler: Pins


@functools.cache
def read_lock() -> Lock:
    """Return the pins of this build."""
    return msgspec.toml.decode(LOCK_FILE.read_bytes(), type=Lock)


def python_of(platform: str) -> str:
    """Return the version of the Python that a release has on `platform`."""
    return PYTHON if platform in NODE_PLATFORMS else _MACOS_PYTHON


def fingerprint(pins: Pins, *recipe: str) -> str:
    """Return a short hash of `pins` and of the files, relative to this package, that make a part from them."""
    digest = hashlib.sha256(msgspec.json.encode((PYTHON, GLIBC_MINOR, pins), order="sorted"))
    for name in recipe:
        digest.update((Path(__file__).parent / name).read_bytes())
    return digest.hexdigest()[:12]
