"""Find the service files that a deploy passes over, and the services in them. Blocks; call from a thread.

Such a file may be invalid or lack its variables, so only its names are read. If they cannot be, it may define anything.
"""

import os
import re
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Final

import msgspec

from orca.errors import OrcaError
from orca.model.ids import ServiceId, dns_label, split_service_id
from orca.specs.budget import FILE_STEPS, Budget
from orca.specs.error_collector import Findings
from orca.specs.local_files import check_inside, read_bounded
from orca.specs.parse_tree import Node, as_list, as_table, text_at
from orca.specs.text_decoding import SPEC_BYTES_MAX, decode_spec
from orca.specs.toml_parser import parse_toml
from orca.specs.yaml_parser import parse_documents

_STANDARD: Final = re.compile(r"service\.toml|(docker-)?compose(\.override)?\.ya?ml")
_VARIANT: Final = re.compile(r"services?\.toml|(docker-)?compose([.-].+)?\.ya?ml", re.IGNORECASE)
_SKIPPED: Final = frozenset({"node_modules", "vendor", "venv"})
_DEPTH: Final = 2


class UnreadServices(msgspec.Struct, frozen=True):
    """The projects and names of the services in `file`. An empty project is any; `names` is None if unknown."""

    file: Path
    names: frozenset[tuple[str, str]] | None

    def may_define(self, service: ServiceId, *, is_renamed: bool) -> bool:
        """Return whether `service` may come from this file. If the project `is_renamed`, only the name counts."""
        project, name = split_service_id(service)
        if self.names is None:
            return True
        return any(one == name and (is_renamed or within in {"", project}) for within, one in self.names)


def find_unread_files(path: Path, read: Collection[str]) -> list[Path]:
    """Return the service files in the directory `path`, or beside a file with a standard name, that were not `read`."""
    found: list[Path] = []
    if path.is_dir():
        found += _files_in(path, _DEPTH)
    elif _STANDARD.fullmatch(path.name):
        found += (one for one in _files_in(path.parent, 0) if _STANDARD.fullmatch(one.name))
    known = set(map(os.path.realpath, read)) if found else set()
    return [one for one in found if os.path.realpath(one) not in known]


def _files_in(directory: Path, depth: int) -> Iterator[Path]:
    _, folders, files = next(os.walk(directory), ("", [], []))  # nothing for a data directory of another user
    yield from (directory / name for name in sorted(filter(_VARIANT.fullmatch, files)))
    for name in sorted(folders) if depth else ():
        if not name.startswith(".") and name not in _SKIPPED and not os.path.islink(directory / name):  # noqa: PTH114 - never raises
            yield from _files_in(directory / name, depth - 1)


def read_service_names(file: Path, fence: Path | None, budget: Budget) -> UnreadServices:
    """Read the names in `file` and in what it includes, without leaving `fence`."""
    try:
        if file.suffix.lower() != ".toml":
            return UnreadServices(file, frozenset(_compose_names(file, fence, budget)))
        (root,) = _parse(file, fence, budget)
    except OSError, ValueError, OrcaError:
        return UnreadServices(file, None)
    tables, project = _entries(root, "service"), text_at(root, "project")
    return UnreadServices(file, frozenset((text_at(one, "project") or project, text_at(one, "name")) for one in tables))


def _compose_names(first: Path, fence: Path | None, budget: Budget) -> Iterator[tuple[str, str]]:
    files, project = [first], ""
    for file in files:  # the budget ends a cycle
        for document in _parse(file, fence, budget):
            if file is first and "$" not in (name := text_at(document, "name")):
                project = dns_label(name)
            for services in _entries(document, "services"):
                yield from ((project, dns_label(name)) for name in as_table(services))
            for entry in _entries(document, "include"):
                files += (file.parent / str(one.value) for one in _entries(entry, "path") or (entry,))


def _entries(node: Node, key: str) -> tuple[Node, ...]:
    found = as_table(node).get(key)
    return () if found is None or found.value is None else as_list(found)


def _parse(file: Path, fence: Path | None, budget: Budget) -> list[Node]:
    """Return the documents of a file. Raises OSError, ValueError or OrcaError."""
    findings = Findings(str(file), budget)
    findings.spend(1, steps=4 * FILE_STEPS + len(str(file)))
    if fence is not None:
        check_inside(file, fence)
    content = read_bounded(file, SPEC_BYTES_MAX, "a service file")
    findings.spend(1, steps=len(content) // 16)
    text = decode_spec(content, str(file), findings) or ""
    documents = [parse_toml(text, findings)] if file.suffix.lower() == ".toml" else parse_documents(text, findings)
    if findings.problems:
        raise ValueError(findings.problems[0].message)
    return [one for one in documents or () if one is not None]
