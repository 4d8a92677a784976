"""Short notations shared by both formats: commands, volumes, paths, file modes and host entries."""

import posixpath
import re
import shlex
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from orca.model.spec.mount_options import MountOptions
from orca.model.spec.service import MountKind, MountSpec
from orca.specs.error_collector import shown
from orca.specs.mount_options import PROPAGATIONS
from orca.specs.typed_cursor import Item

_VOLUME_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]*")
_VOLUME_FLAGS: Final = ("ro", "rw", "z", "Z", "nocopy", *PROPAGATIONS, "cached", "delegated", "consistent")
_MODE: Final = re.compile(r"(?:0o)?[0-7]{1,4}")
_TOKEN: Final = re.compile(
    r"""(?P<space>[ \t\r\n]+)
    | (?P<end>[;&|<>])
    | '(?P<literal>[^']*)'
    | "(?P<quoted>(?:\\.|[^"\\])*)"
    | (?P<plain>`(?:\\.|[^`\\])*` | \$\((?:\\.|[^)\\])*\) | \\. | [^'"`\\])""",
    re.VERBOSE | re.DOTALL,
)
_ESCAPE: Final = re.compile(r"\\(.)", re.DOTALL)
_CONTROLS: Final = {"n": "\n", "t": "\t"}


def read_argv(item: Item) -> tuple[str, ...] | None:
    """Read a list of arguments, or a string that is split with the quoting rules of a shell or of Compose."""
    if item.is_list:
        return item.strings()
    text = item.text()
    if text is None:
        return None
    if item.node.is_loose:
        return read_command_line(item, text)
    try:
        return tuple(shlex.split(text))
    except ValueError as problem:
        item.refuse(f"cannot parse the command: {problem}", 'balanced quotes, or a list such as ["sh"]')
        return None


def read_mode(item: Item) -> int | None:
    """Read a file mode: an octal string (`"0640"`) or an integer (`0o640`)."""
    value = item.node.value
    if isinstance(value, int) and not isinstance(value, bool):
        return item.integer()
    text = item.text()
    if text is None:
        return None
    if item.node.is_plain and re.fullmatch(r"[1-9][0-9]{0,2}", text) and int(text) <= 0o777:
        item.ignore(f"as in Compose, a number without a leading zero is decimal: this is mode 0{int(text):o}")
        return int(text)
    if not _MODE.fullmatch(text):
        item.refuse(f"invalid file mode {shown(text)}", '"0444", "0640"')
        return None
    return int(text.removeprefix("0o"), 8)


def read_volume(item: Item, directory: str | None, environment: Mapping[str, str]) -> MountSpec | None:
    """Read `source:target[:options]`. The source is a volume name or a host path.

    A bare `target` gives an empty source, which each format interprets itself.
    """
    text = item.filled_text()
    if text is None:
        return None
    parts = text.split(":")
    flags = parts.pop().split(",") if len(parts) == 3 else []
    if unknown := [flag for flag in flags if flag not in _VOLUME_FLAGS]:
        if not item.node.is_loose:
            item.refuse(f"unknown volume option {shown(unknown[0])}", ", ".join(_VOLUME_FLAGS))
            return None
        item.ignore(f"as in Compose, the unknown volume option {shown(unknown[0])} is ignored")
    read_only = _last(flags, ("ro", "rw")) == "ro" if item.node.is_loose else "ro" in flags
    if len(parts) > 2 or not all(parts):
        item.refuse(f"invalid volume {shown(text)}", "name:/path, name:/path:ro, /host/path:/path")
        return None
    target = clean_target(parts[-1])
    if len(parts) == 1:
        return MountSpec(target=target, read_only=read_only)
    source = parts[0]
    if source.startswith(("/", ".", "~")):
        bound = resolve_path(item, source, directory, environment)
        propagation = _last(flags, PROPAGATIONS).replace("rprivate", "")  # the default
        options = MountOptions(selinux=_last(flags, ("z", "Z")), propagation=propagation)
        mount = MountSpec(target=target, kind=MountKind.BIND, read_only=read_only, options=options.or_none())
        return None if bound is None else replace(mount, source=bound)
    if not _VOLUME_NAME.fullmatch(source):
        item.refuse(
            f"invalid volume name {shown(source)}", "letters, digits, '_', '.' and '-'; a path starts with / or ./"
        )
        return None
    if "Z" in flags:
        item.ignore("option Z is ignored: a volume gets the shared SELinux label, as with z")
    options = MountOptions(no_copy="nocopy" in flags)
    return MountSpec(target=target, source=source, read_only=read_only, options=options.or_none())


def _last(flags: list[str], choices: tuple[str, ...]) -> str:
    return next((flag for flag in reversed(flags) if flag in choices), "")


def clean_target(path: str) -> str:
    """Remove repeated and trailing slashes and `.` segments from a mount target, as Docker does."""
    return "/" + "/".join(part for part in path.split("/") if part not in {"", "."}) if path.startswith("/") else path


def resolve_path(item: Item, path: str, directory: str | None, environment: Mapping[str, str]) -> str | None:
    """Resolve `path` against `directory`, or record a problem and return None."""
    if path.startswith("~"):
        home = environment.get("HOME", "") if path == "~" or path.startswith("~/") else ""
        if not home.startswith("/"):
            item.refuse(f"cannot resolve the home directory in {shown(path)}", "an absolute path")
            return None
        return posixpath.normpath(home + path[1:])
    if path.startswith("/"):
        return posixpath.normpath("/" + path.lstrip("/"))
    if directory is None:
        item.refuse(f"cannot resolve relative path {shown(path)}: this spec has no directory", "an absolute host path")
        return None
    return posixpath.normpath(posixpath.join(directory, path))


def read_hosts(item: Item) -> tuple[str, ...] | None:
    """Read /etc/hosts entries as `name:address` from a table or a list, which may also use `name=address`."""
    if item.is_table:
        return tuple(f"{name}:{address}" for name, address in item.string_map().items())
    found = []
    for text in item.strings():
        name, mark, address = text.partition("=") if "=" in text else text.partition(":")
        found.append(f"{name.strip()}:{address.strip()}" if mark else text)
    return tuple(found)


def read_command_line(item: Item, text: str) -> tuple[str, ...] | None:
    """Return the arguments in `text`, up to the first unquoted shell operator.

    A backslash escapes any character, also in double quotes; before n or t it gives a line feed or a tab. Substitutions
    are not run, but stay in one argument.
    """
    words: list[list[str]] = [[]]
    position = 0
    item.spend(steps=len(text) // 2)
    while position < len(text):
        token = _TOKEN.match(text, position)
        if token is None or (token[0] == "$" and text.startswith("(", token.end())):
            item.refuse("cannot parse the command: unfinished quote or escape", 'balanced quotes, or a list: ["sh"]')
            return None
        if token["end"]:
            if token[0] == ">" and re.fullmatch("[0-9]+", "".join(words[-1])):  # the descriptor in 2>&1
                words.pop()
            item.ignore(f"as in Compose, the command ends before {shown(token[0])}; for shell syntax, use sh -c '...'")
            break
        if token["space"]:
            words.append([])
        elif token["literal"] is not None:
            words[-1].append(token["literal"])
        else:
            words[-1].append(_ESCAPE.sub(lambda one: _CONTROLS.get(one[1], one[1]), token["plain"] or token["quoted"]))
        position = token.end()
    return tuple("".join(parts) for parts in words if parts)
