"""Identify the inputs of a build, so that unchanged source is recognised without a build cache.

The node hashes the context that it builds; `orca plan` hashes the context that it would send.
"""

import hashlib
import posixpath
import re
import tarfile
from collections.abc import Mapping
from typing import IO, Final, NamedTuple

import msgspec

from orca.model.view import ImageBuild

DOCKERFILE_BYTES_MAX: Final = 2**20
_MODE_MASK: Final = 0o5755
"""Group write permission and the set-group-ID bit depend on where a repository was checked out."""
_VARIABLE: Final = re.compile(r"\$(?:(\w+)|\{(\w+)(?::?-([^}]*))?\})")


class BuildSource(NamedTuple):
    """`digest` covers the context and the build options; `bases` are the images that the Dockerfile builds on."""

    digest: str
    bases: tuple[str, ...]


def read_source(context: IO[bytes], build: ImageBuild) -> BuildSource:
    """Hash a tar of the context, ignoring timestamps, owners and entry order. Blocks.

    `.git` counts only if the Dockerfile mentions git: it differs between clones, and a push does not have it.
    The digest is empty if the source is unknown: the archive is unreadable, or the Dockerfile adds a URL.
    """
    entries: dict[str, tuple[bytes, int, str, str]] = {}
    dockerfile = b""
    try:
        with tarfile.open(fileobj=context) as archive:
            for member in archive:
                path, content = posixpath.normpath(member.name), hashlib.sha256()
                file = archive.extractfile(member) if member.isfile() else None
                while file is not None and (chunk := file.read(DOCKERFILE_BYTES_MAX)):
                    content.update(chunk)
                    if path == posixpath.normpath(build.dockerfile):
                        dockerfile = dockerfile or chunk
                entries[path] = (member.type, member.mode & _MODE_MASK, member.linkname, content.hexdigest())
    except (tarfile.TarError, EOFError):
        return BuildSource("", ())
    if any(words[0].upper() == "ADD" and "://" in "".join(words) for words in _instructions(dockerfile)):
        return BuildSource("", base_images(dockerfile, build.args))
    ignored = (".",) if re.search(rb"\bgit\b", dockerfile) else (".", ".git")
    kept = sorted(item for item in entries.items() if item[0].partition("/")[0] not in ignored)
    options = msgspec.json.encode((posixpath.normpath(build.dockerfile), build.target, build.args), order="sorted")
    return BuildSource(hashlib.sha256(options + ascii(kept).encode()).hexdigest(), base_images(dockerfile, build.args))


def base_images(dockerfile: bytes, args: Mapping[str, str]) -> tuple[str, ...]:
    """List the images named by `FROM` and `COPY --from`, without build stages."""
    variables: dict[str, str] = {}
    stages, images = {"scratch"}, list[str]()

    def expand(word: str) -> str:
        return _VARIABLE.sub(lambda found: variables.get(found[1] or found[2]) or found[3] or "", word.strip("\"'"))

    def use(image: str) -> None:
        if image and image.lower() not in stages and not image.isdigit():
            images.append(image)

    for instruction, *words in _instructions(dockerfile):
        operands = [word for word in words if not word.startswith("--")]
        if instruction.upper() == "ARG":
            for name, _, default in (word.partition("=") for word in words):
                variables.setdefault(name, args.get(name, expand(default)))
        elif instruction.upper() == "FROM" and operands:
            use(expand(operands[0]))
            stages.update(name.lower() for name in operands[2:3])
        elif instruction.upper() == "COPY":
            use(next((expand(word.partition("=")[2]) for word in words if word.startswith("--from=")), ""))
    return tuple(dict.fromkeys(images))


def _instructions(dockerfile: bytes) -> list[list[str]]:
    lines = (line.strip() for line in dockerfile.decode("utf-8-sig", "replace").splitlines())
    text = "\n".join(line for line in lines if line and not line.startswith("#")).replace("\\\n", " ")
    return [words for words in map(str.split, text.splitlines()) if words]
