"""Keep untracked env files out of images. Blocks; call it from a thread.

`COPY . .` takes along the `.env` that has the project's passwords, and a web server then serves it. Such a file is sent
only if the build names it. Code that loads env files would silently lack its settings, so there the user must choose.
"""

import posixpath
import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from orca.commands.build_context import context_paths, ignore_file
from orca.commands.build_requests import dockerfile_text
from orca.errors import InvalidRequestError
from orca.git.tracked_files import TrackedFiles
from orca.model.ids import display_name
from orca.model.images.build import BuildSpec
from orca.specs.local_files import read_bounded
from orca.specs.text_decoding import SPEC_BYTES_MAX

_MANIFESTS: Final = (
    *("package.json", "composer.json", "Gemfile", "go.mod", "Cargo.toml", "mix.exs", "pom.xml"),
    *("requirements*.txt", "pyproject.toml", "Pipfile", "*.csproj", "*.sh"),
)
_LOADERS: Final = re.compile(
    r"dot_?-?env|decouple|django-environ|\benvirons\b|pydantic.settings|laravel/|@nestjs/config|--env-file|\.env\b"
    r'|"(vite|next|nuxt|astro|expo|gatsby|parcel|prisma|react-scripts|@vue/cli-service)"',
    re.IGNORECASE,
)
_WORDS: Final = re.compile(r"""[^\s"'\[\],=;]+""")


def without_env_files(build: BuildSpec, tracked: TrackedFiles, env_files: Collection[Path]) -> tuple[BuildSpec, str]:
    """Return `build` without its untracked env files, and a warning if that changes its image.

    `env_files` are those that the project names. Raises InvalidRequestError if the image may need one.
    """
    if build.options.url:
        return build, ""
    root = Path(build.context)
    try:
        untracked = list(_untracked_env_files(build, tracked, env_files))
    except InvalidRequestError:
        if root.is_dir() and Path(root, build.dockerfile).is_file():
            raise
        return build, ""  # the build reports what is missing
    if not untracked:
        return build, ""

    instructions = _instructions(dockerfile_text(build))
    rules = ignore_file(root, build.dockerfile)
    exceptions = [line.strip().removeprefix("!") for line in _text_of(rules).splitlines() if line.startswith("!")]
    names = [*(word for words in instructions for word in words), *exceptions]
    left_out = [path for path in untracked if not _is_named(path, names)]
    copied = [path for path in left_out if _is_copied(path, instructions)]

    service = display_name(build.service)
    for path in copied:
        if manifest := _loader_in((root / path).parent):
            raise InvalidRequestError(
                f"{path} is not tracked by git, and would enter the image of {service}, where {manifest} may load it",
                hint=f"if the container gets those settings from `env_file` or `environment`, add `{path}` to {rules}. "
                f"If the build needs the file, add `!{path}` there; everyone who has the image can then read it",
            )

    warning = ""
    if copied:
        warning = (
            f"the image of {service} is built without the untracked {', '.join(copied)}; "
            f"add `{copied[0]}` to {rules} to confirm that, or `!{copied[0]}` if the image needs it"
        )
    return replace(build, left_out=tuple(left_out)), warning


def _untracked_env_files(build: BuildSpec, tracked: TrackedFiles, env_files: Collection[Path]) -> Iterator[str]:
    root = Path(build.context)
    named = set(map(str, env_files))
    for text in context_paths(build):
        is_env_file, name = text in named, text.rpartition("/")[2]
        if not (is_env_file or name == ".env" or name.startswith(".env.")):
            continue
        path = Path(text)
        # What a dependency brings along, as in node_modules, has none of the project's secrets.
        is_own = path.is_relative_to(root) and (path.parent == root or tracked.is_tracked(path.parent))
        if is_own and not path.is_dir() and not tracked.is_tracked(path, is_env_file=is_env_file):
            yield path.relative_to(root).as_posix()


def _instructions(dockerfile: str) -> list[list[str]]:
    """Return the words of each instruction."""
    lines = (line for line in dockerfile.splitlines() if not line.lstrip().startswith("#"))
    joined = re.sub(r"\\[ \t]*\n", " ", "\n".join(lines))
    return [words for line in joined.splitlines() if (words := _WORDS.findall(line))]


def _is_named(path: str, words: Collection[str]) -> bool:
    """Return whether a word is the file's name, or a pattern such as `.env*` that is meant for env files."""
    name = posixpath.basename(path)
    patterns = (posixpath.basename(word) for word in words)
    return any(pattern == name or ("env" in pattern and fnmatchcase(name, pattern)) for pattern in patterns)


def _is_copied(path: str, instructions: Collection[list[str]]) -> bool:
    """Return whether an instruction takes the file, or a directory above it."""
    places = [".", *(place.as_posix() for place in (Path(path), *Path(path).parents))]
    for keyword, *words in instructions:
        if keyword.upper() == "RUN" and "--mount" in words and ("bind" in words or "type" not in words):
            return True
        if keyword.upper() in {"COPY", "ADD"} and "--from" not in words:
            sources = (posixpath.normpath(word.lstrip("/") or ".") for word in words[:-1])
            if any(fnmatchcase(place, source) for source in sources for place in places):
                return True
    return False


def _loader_in(directory: Path) -> str:
    """Return the name of a file that shows that the code in `directory` loads env files; empty if there is none."""
    manifests = (path for pattern in _MANIFESTS for path in sorted(directory.glob(pattern)))
    return next((path.name for path in manifests if _LOADERS.search(_text_of(path))), "")


def _text_of(path: Path) -> str:
    with suppress(OSError, ValueError):
        return read_bounded(path, SPEC_BYTES_MAX, "a file of the build").decode("utf-8-sig", errors="replace")
    return ""
