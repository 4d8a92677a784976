"""Identify the inputs of a build, so that unchanged source is recognised without a build cache.

The node hashes the context that it builds; `orca plan` hashes the context that it would send.
"""

import hashlib
import posixpath
import re
import tarfile
import zlib
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import IO, Final, NamedTuple

import msgspec

from orca.errors import PayloadTooLargeError
from orca.model.images.build import IMAGE_SCHEME, URL_PATTERN, BuildOptions
from orca.model.images.build_request import ImageBuild
from orca.specs.budget import Budget
from orca.text import decode_text

DOCKERFILE_BYTES_MAX: Final = 2**20
ENTRIES_MAX: Final = 2_000_000
UNPACKED_BYTES_MAX: Final = 16 * 2**30
_MODE_MASK: Final = 0o5755
"""Group write permission and the set-group-ID bit depend on where a repository was checked out."""
_HEREDOC: Final = re.compile(r"""\d?<<-?["']?([A-Za-z_]\w*)["']?""")
_SYNTAX: Final = re.compile(r"^[ \t]*(?:#|//)[ \t]*syntax[ \t]*=[ \t]*(\S+)", re.IGNORECASE | re.MULTILINE)
_VARIABLE: Final = re.compile(r"\$(?:(\w+)|\{(\w+)(?:\}|:?-([^}]*)\}?))")


class BuildSource(NamedTuple):
    """`digest` covers the context and the build options; `bases` are the images that the Dockerfile builds on.

    `downloads` is set if the engine itself would fetch a URL. `frontends` are the images that may interpret the
    Dockerfile.
    """

    digest: str
    bases: tuple[str, ...]
    downloads: bool = False
    frontends: tuple[str, ...] = ()


class Entry(NamedTuple):
    """One entry of a context. `text` has its path, kind, mode, link target and the hash of its content.

    The cluster stores digests of these texts, so their form must not change.
    """

    text: str
    size: int


Entries = dict[str, Entry]


def bounded_members(archive: tarfile.TarFile) -> Iterator[tarfile.TarInfo]:
    """Yield the entries of a context. Raises PayloadTooLargeError: a small archive can expand without limit."""
    size = 0
    for count, member in enumerate(archive, 1):
        size += member.size
        if count > ENTRIES_MAX or size > UNPACKED_BYTES_MAX:
            raise PayloadTooLargeError(
                f"the build context is too large: the limit is {ENTRIES_MAX} files and {UNPACKED_BYTES_MAX >> 30} GiB "
                "unpacked",
                hint="exclude files with .dockerignore",
            )
        yield member


def read_source(context: IO[bytes], build: ImageBuild) -> BuildSource:
    """Hash a tar of the context, ignoring timestamps, owners and entry order. Blocks. Raises PayloadTooLargeError.

    `.git` counts only if the Dockerfile mentions git: it differs between clones, and a push does not have it.
    The digest is empty if the source does not determine the result: the archive is unreadable, the engine fetches a
    URL, or the cache is turned off.
    """
    return read_context(context, build, {})[0]


def read_context(context: IO[bytes], build: ImageBuild, entries: Entries) -> tuple[BuildSource, str]:
    """Like `read_source`, but also return a digest of the context alone, which all builds of one directory share.

    `entries` are those that the archive leaves out. This adds the others.
    """
    options = build.options
    dockerfile = options.dockerfile_text.encode()
    try:
        with tarfile.open(fileobj=context) as archive:
            for member in bounded_members(archive):
                path, content = posixpath.normpath(member.name), hashlib.sha256()
                file = archive.extractfile(member) if member.isfile() else None
                while file is not None and (chunk := file.read(DOCKERFILE_BYTES_MAX)):
                    content.update(chunk)
                    if path == posixpath.normpath(build.dockerfile):
                        dockerfile = dockerfile or chunk
                identity = (member.type, member.mode & _MODE_MASK, member.linkname, content.hexdigest())
                entries[path] = Entry(ascii((path, identity)), member.size)
    except tarfile.TarError, EOFError, zlib.error:
        return BuildSource("", ()), ""
    paths = sorted(entries)
    shared = hashlib.sha256(f"({options.url!a}, {_listing(entries, paths)})".encode()).hexdigest()
    bases = images_used(dockerfile, build.args, options)
    downloads = _downloads(dockerfile, build)
    named = _SYNTAX.findall(_text_of(dockerfile))
    frontends = (*named, *build.args.get("BUILDKIT_SYNTAX", "").split()[:1])
    if downloads or options.no_cache or options.no_cache_stages:
        return BuildSource("", bases, downloads, frontends), shared
    # Submodules and additional contexts have a `.git` of their own.
    uses_git = re.search(rb"\bgit\b", dockerfile)
    kept = [path for path in paths if path != "." and (uses_git or "/.git/" not in f"/{path}/")]
    # The digest is stored in the cluster, so it must reveal nothing about a secret. Docker's cache ignores them too.
    public = msgspec.structs.replace(
        options, secrets=dict.fromkeys(options.secrets, b""), ssh_keys={}, tags=(), cache_from=(), pull=False
    )
    settings = (posixpath.normpath(build.dockerfile), build.target, build.args, public)
    digest = hashlib.sha256(msgspec.json.encode(settings, order="sorted") + _listing(entries, kept).encode())
    return BuildSource(digest.hexdigest(), bases, frontends=frontends), shared


def _listing(entries: Entries, paths: Iterable[str]) -> str:
    return f"[{', '.join([entries[path].text for path in paths])}]"


def chained_digest(digest: str, bases: Collection[str]) -> str:
    """Combine the digest of a build with those of the base images that the same deploy builds.

    Their source counts rather than their bytes, which differ after every build with a cold cache.
    """
    if not (digest and all(bases)):
        return ""
    return hashlib.sha256(" ".join((digest, *sorted(set(bases)))).encode()).hexdigest() if bases else digest


def _downloads(dockerfile: bytes, build: ImageBuild) -> bool:
    if build.options.url or any(re.match(URL_PATTERN, one) for one in build.options.named_contexts.values()):
        return True
    variables, budget = dict(build.args), Budget()
    for instruction, *words in _instructions(dockerfile):
        if instruction.upper() in {"ARG", "ENV"}:
            is_legacy = instruction.upper() == "ENV" and len(words) > 1 and "=" not in words[0]
            for name, _, value in (word.partition("=") for word in (["=".join(words[:2])] if is_legacy else words)):
                variables[name] = variables.get(name) or _expand(value, variables, budget)
        elif instruction.upper() == "ADD" and re.search("://|git@", _expand(" ".join(words), variables, budget)):
            return True
    return False


def _expand(word: str, variables: Mapping[str, str], budget: Budget) -> str:
    def value(found: re.Match[str]) -> str:
        text = variables.get(found[1] or found[2]) or found[3] or ""
        if not budget.spend(characters=len(text)):
            raise PayloadTooLargeError(f"cannot expand {found[0][:60]} in the Dockerfile: {budget.exceeded}")
        return text

    return _VARIABLE.sub(value, word.strip("\"'"))


def images_used(dockerfile: bytes, args: Mapping[str, str], options: BuildOptions) -> tuple[str, ...]:
    """List the base images of a build, with those of its additional contexts in place of the contexts' names."""
    replaced = {*options.named_contexts, *options.local_contexts}
    named = [one.removeprefix(IMAGE_SCHEME) for one in options.named_contexts.values() if one.startswith(IMAGE_SCHEME)]
    return tuple(dict.fromkeys((*(one for one in base_images(dockerfile, args) if one not in replaced), *named)))


def base_images(dockerfile: bytes, args: Mapping[str, str]) -> tuple[str, ...]:
    """List the images named by `FROM`, `COPY --from` and `RUN --mount`, without build stages."""
    variables: dict[str, str] = {}
    stages, images, budget = {"scratch"}, list[str](), Budget()

    def expand(word: str) -> str:
        return _expand(word, variables, budget)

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
        elif instruction.upper() == "RUN":
            for image in re.findall(r"(?<!\S)--mount=(?:\S*,)?from=([^,\s]+)", " ".join(words)):
                use(expand(image))
    return tuple(dict.fromkeys(images))


def _text_of(dockerfile: bytes) -> str:
    return decode_text(dockerfile, "Dockerfile", is_lenient=True)


def _instructions(dockerfile: bytes) -> list[list[str]]:
    lines = (line.strip() for line in _text_of(dockerfile).splitlines())
    text = "\n".join(line for line in lines if line and not line.startswith("#")).replace("\\\n", " ")
    found: list[list[str]] = []
    ends: list[str] = []
    for words in filter(None, map(str.split, text.splitlines())):
        if not ends:
            found.append(words)
            if words[0].upper() in {"RUN", "COPY", "ADD"}:
                ends = [heredoc[1] for heredoc in map(_HEREDOC.fullmatch, words) if heredoc]
        elif words == ends[:1]:
            del ends[0]
    return found
