"""Inputs and outputs of the format readers."""

import hashlib
from collections.abc import Callable, Mapping
from typing import Final

import msgspec

from orca.errors import OrcaError, Problem
from orca.model.failover.settings import FailoverSpec
from orca.model.ids import BlobDigest, ProjectName, ServiceId
from orca.model.images.build import BuildSpec
from orca.model.spec.service import ServiceSpec
from orca.model.updates.setting import UpdateSetting
from orca.specs.budget import FILE_STEPS
from orca.specs.compose_project_name import ProjectNames
from orca.specs.error_collector import Findings
from orca.specs.stored_variables import VariableSources
from orca.specs.typed_cursor import Item

type ReadFile = Callable[[str], bytes]
"""Reads a path relative to the spec file. Raises OSError or OrcaError."""

SERVICES_MAX: Final = 1_000


class FileAccess:
    """Reads the files that a spec refers to and stores their content by digest.

    `secrets` holds secret values by name; they are never stored as blobs. `variables` are the names and values that
    come from outside the service file. `key_of` returns the name under which `sources` knows a file.
    """

    def __init__(
        self, read_file: ReadFile | None, sources: VariableSources | None = None, key_of: Callable[[str], str] = str
    ) -> None:
        self.sources = sources or VariableSources()
        self.key_of = key_of
        self.blobs: dict[BlobDigest, bytes] = {}
        self.secrets: dict[str, bytes] = {}
        self.variables: set[tuple[str, str]] = set()
        self._read_file = read_file
        self._contents: dict[str, bytes] = {}
        self._digests: dict[bytes, BlobDigest] = {}

    @property
    def paths(self) -> tuple[str, ...]:
        """The files that were read."""
        return tuple(self._contents)

    def keep(self, content: bytes) -> BlobDigest:
        """Store `content` and return its digest."""
        if (digest := self._digests.get(content)) is None:
            digest = self._digests[content] = BlobDigest("sha256:" + hashlib.sha256(content).hexdigest())
            self.blobs[digest] = content
        return digest

    def load(
        self, item: Item, path: str, *, is_required: bool = True, is_inline: bool = True, is_remembered: bool = True
    ) -> bytes | None:
        """Read `path`, or record a problem on `item` and return None. A missing optional file is not a problem.

        Content that `is_inline` becomes a part of the spec, so it is charged at each use. If git does not track a
        file that `is_remembered`, the project stores it, and provides it where it is missing.
        """
        key = self.key_of(path)
        is_required = is_required and not (is_remembered and key in self.sources.stored.contents)
        content = self._contents[path] if path in self._contents else self._read(item, path, is_required)
        if is_remembered:
            content = self.sources.content(key, content)
        if content is not None and is_inline:
            item.spend(characters=len(content))
        return content

    def _read(self, item: Item, path: str, is_required: bool) -> bytes | None:
        if self._read_file is None:
            item.refuse(
                f"cannot read file {path!r}: a spec sent through the API cannot refer to local files",
                "inline content, or run `orca deploy` where the file is",
            )
            return None
        item.spend(steps=FILE_STEPS + len(path))
        try:
            content = self._read_file(path)
        except FileNotFoundError:
            if is_required:
                item.refuse(f"file {path!r} does not exist", "a path relative to this file")
            return None
        except (OSError, ValueError) as problem:
            reason = problem.strerror if isinstance(problem, OSError) and problem.strerror else str(problem)
            item.refuse(f"cannot read file {path!r}: {reason}", "a readable file")
            return None
        except OrcaError as problem:
            item.refuse(problem.message)
            return None
        item.spend(read_bytes=len(content))
        self._contents[path] = content
        return content


_FIELDS: Final = {
    "canary_replicas": "canary_copies",
    "replicas_per_node_max": "copies_per_node_max",
    "cpu": "cpu_milli",
    "memory": "memory_bytes",
    "pids": "pids_max",
    "min_healthy_time": "min_healthy_time_s",
    "deadline": "deadline_s",
    "auto_promote": "auto_promote_s",
    "keep_old": "keep_old_s",
    "interval": "interval_s",
    "timeout": "timeout_s",
    "initial_delay": "initial_delay_s",
    "max_size": "file_bytes_max",
    "files": "files_max",
}
"""Spec fields whose name differs from the file's key."""


def note_origins(origins: dict[str, Item], field: str, item: Item) -> None:
    """Record `item` and its children as the origin of `field`."""
    origins[field] = item
    if item.is_table:
        for name, entry in item.entries():
            origins[f"{field}.{_FIELDS.get(name, name)}"] = entry
    elif item.is_list:
        for index, entry in enumerate(item.items()):
            origins[f"{field}[{index}]"] = entry


class Context(msgspec.Struct, frozen=True, kw_only=True):
    """Everything a reader needs besides the document.

    `directory` is the file's absolute directory, or None for API requests. `failover` and `updates` are the file's
    top-level settings, which its services inherit. `working_directory` leads from `directory` to that of `${PWD}`.
    """

    findings: Findings
    files: FileAccess
    project: ProjectName | None
    environment: Mapping[str, str]
    profiles: frozenset[str]
    directory: str | None = None
    working_directory: str = "."
    failover: FailoverSpec | None = None
    updates: UpdateSetting | None = None
    compose_project: str = ""
    """The project's name as Docker Compose spells it."""


class ReadService(msgspec.Struct, frozen=True, kw_only=True):
    """One parsed service.

    Unreadable values are recorded as problems and replaced by defaults, so `spec` can be validated further but must not
    be run. `origins` maps spec fields (`routes[0]`) to file items. `item` is the service's table.
    """

    id: ServiceId
    item: Item
    spec: ServiceSpec
    origins: Mapping[str, Item]
    build: BuildSpec | None = None

    def origin(self, path: str) -> Item:
        """Return the item that spec field `path` came from, or its nearest ancestor."""
        while path:
            if path in self.origins:
                return self.origins[path]
            cut = max(path.rfind("."), path.rfind("["))
            path = path[:cut] if cut > 0 else ""
        return self.item


class FileReading(msgspec.Struct, kw_only=True):
    """One parsed file, before validation."""

    findings: Findings
    kind: str
    files: FileAccess
    services: list[ReadService] = []
    names: ProjectNames | None = None
    directory: str = ""
    documents: tuple[str, ...] = ()
    disabled: tuple[ServiceId, ...] = ()

    @property
    def ignored(self) -> tuple[Problem, ...]:
        """Ignored settings, sorted by line."""
        return tuple(sorted(self.findings.ignored, key=lambda problem: problem.line))
