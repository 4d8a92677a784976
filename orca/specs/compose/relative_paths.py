"""Rewrite the relative paths of an included or extended file, so that they start at the project directory.

A path that begins with `${PWD}` is relative too. Otherwise it would name the checkout, which a node does not have.
"""

import posixpath
import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from orca.specs.parse_tree import Node, as_table, text_at

_NOT_RELATIVE: Final = re.compile(r"[/~]|git@|service:|[a-z][a-z0-9+.-]*://")
_PWD: Final = re.compile(r"\$(PWD|\{PWD(:?[-?][^${}]*)?\})(?=[/:]|$)")
_MARK: Final = "/<working directory>"
"""Stands for the working directory until the files are merged. It is absolute, so that no step rebases it."""
_NO_FILE: Final = re.compile(r"\$\{secrets\.|^(?i:false|no?|off)$")


def join_path(directory: str, path: str) -> str:
    """Return `path`, which is relative to `directory`, in a form that Compose reads as a path and not as a name."""
    if not path or _NOT_RELATIVE.match(path):
        return path
    joined = posixpath.normpath(posixpath.join(directory, path))
    return joined if joined.startswith(("/", "./", "../")) or joined in {".", ".."} else f"./{joined}"


def rebase(document: Node, directory: str) -> Node:
    """Prefix every relative path in `document` with `directory`."""
    if directory == ".":
        return document

    def path(node: Node) -> Node:
        return replace(node, value=join_path(directory, node.value)) if isinstance(node.value, str) else node

    def device(node: Node) -> Node:
        return _at(node, ["device"], path) if "bind" in text_at(node, "o").split(",") else node

    def short_volume(text: str) -> str:
        source, mark, rest = text.partition(":")
        return f"{join_path(directory, source)}{mark}{rest}" if text.startswith(".") else text

    document = _at(document, ["volumes", "*", "driver_opts"], device)
    return _with_paths(document, partial(join_path, directory), short_volume)


def mark_working_directory(document: Node) -> Node:
    """Put a mark in the place of `${PWD}` where a path begins with it. Call it before the interpolation."""

    def marked(text: str) -> str:
        found = _PWD.match(text)
        return text if found is None else _MARK + text[found.end() :]

    return _with_paths(document, marked, marked)


def with_working_directory(document: Node, directory: str) -> Node:
    """Replace the marks with the relative path `directory`."""

    def relative(text: str) -> str:
        return join_path(directory, f".{text.removeprefix(_MARK)}") if text.startswith(_MARK) else text

    def short_volume(text: str) -> str:
        source, mark, rest = text.partition(":")
        return f"{relative(source)}{mark}{rest}"

    return _with_paths(document, relative, short_volume)


def _with_paths(document: Node, change_path: Callable[[str], str], change_volume: Callable[[str], str]) -> Node:
    """Change each path to a file of the project, and each volume in the short syntax."""

    def path(node: Node) -> Node:
        return replace(node, value=change_path(node.value)) if isinstance(node.value, str) else node

    def volume(node: Node) -> Node:
        if isinstance(node.value, str):
            return replace(node, value=change_volume(node.value))
        return _at(node, ["source"], path) if text_at(node, "type") == "bind" else node

    def named_context(node: Node) -> Node:
        name, mark, text = str(node.value).partition("=")
        return replace(node, value=f"{name}={change_path(text)}") if mark else node

    def context(node: Node) -> Node:
        return _at(node, ["*"], named_context if isinstance(node.value, tuple) else path)

    def secret_or_path(node: Node) -> Node:
        return node if isinstance(node.value, str) and _NO_FILE.search(node.value) else path(node)

    changes: dict[str, Callable[[Node], Node]] = {
        "services.*.volumes.*": volume,
        "services.*.build.additional_contexts": context,
        **dict.fromkeys(("services.*.build", "services.*.build.context", "configs.*.file", "secrets.*.file"), path),
        **dict.fromkeys(("services.*.env_file", "services.*.env_file.*", "services.*.env_file.*.path"), path),
        **dict.fromkeys(("services.*.label_file", "services.*.label_file.*"), path),
        **{f"services.*.x-orca.{key}": path for key in ("module", "files.*", "files.*.path", "ingress.pages.*")},
        **{f"services.*.x-orca.{key}": secret_or_path for key in ("ingress.tls.*", "ingress.users", "routes.*.users")},
    }
    for keys, change in changes.items():
        document = _at(document, keys.split("."), change)
    return document


def with_build_contexts(document: Node) -> Node:
    """Spell out the default context of every build, so that `rebase` moves it."""

    def explicit(build: Node) -> Node:
        table = as_table(build)
        return replace(build, value={"context": replace(build, value="."), **table}) if table else build

    return _at(document, ["services", "*", "build"], explicit)


def _at(node: Node, keys: Sequence[str], change: Callable[[Node], Node]) -> Node:
    """Apply `change` to the values at `keys`, in which `*` matches every key or list entry."""
    if not keys:
        return change(node)
    first, *rest = keys
    if isinstance(node.value, dict):
        table = {key: _at(one, rest, change) if first in {"*", key} else one for key, one in node.value.items()}
        return replace(node, value=table)
    if isinstance(node.value, tuple) and first == "*":
        return replace(node, value=tuple(_at(one, rest, change) for one in node.value))
    return node
