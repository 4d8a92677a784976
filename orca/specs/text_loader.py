"""Load service file text into validated specs, or raise one error with every problem."""

import posixpath
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

import msgspec

from orca.errors import Problem
from orca.model.ids import BlobDigest, ProjectName, SecretId, ServiceId, ServiceName, dns_label, service_id
from orca.model.images.build import BuildSpec
from orca.model.secrets.credential_rules import is_credential, is_external_credential
from orca.model.secrets.references import secret_id
from orca.model.spec.service import ServiceSpec
from orca.model.spec.texts import text_fields
from orca.specs.compose.include_and_extends import assemble
from orca.specs.compose.project import read_compose_file
from orca.specs.compose_project_name import NAME_VARIABLE, NameSources, ProjectNames, choose_names
from orca.specs.error_collector import Fault, Findings, in_order, to_error
from orca.specs.parse_tree import Node, as_table
from orca.specs.project_validation import find_faults
from orca.specs.reader_types import Context, FileAccess, FileReading, ReadService
from orca.specs.relative_binds import RelativeBind, relative_binds
from orca.specs.service_file import read_service_file
from orca.specs.stored_variables import VariableSources, WatchedVariables
from orca.specs.text_decoding import decode_spec
from orca.specs.toml_parser import parse_toml
from orca.specs.yaml_parser import parse_documents

_ECHO_STEPS: Final = 20


class LoadedFile(msgspec.Struct, frozen=True, kw_only=True):
    """Result of loading a service file or a directory of them.

    `blobs` (Wasm modules and `files`, by digest) and `secrets` (values from a Compose file) must be stored, and
    `builds` built, before the specs are deployed. `ignored` lists harmless settings that have no effect. `kind` is
    `toml` or `compose`; `names` is set for the latter. `documents` are the service files and `sources` the other files
    that were read. `disabled` are the services of inactive profiles. `credentials` are values in the specs that
    only their origin marks as such. `variables` says where those of a Compose project came from.
    """

    specs: tuple[ServiceSpec, ...]
    blobs: dict[BlobDigest, bytes] = {}
    secrets: dict[SecretId, bytes] = {}
    builds: tuple[BuildSpec, ...] = ()
    ignored: tuple[Problem, ...] = ()
    kind: str = "toml"
    relative_binds: tuple[RelativeBind, ...] = ()
    names: ProjectNames | None = None
    sources: tuple[str, ...] = ()
    documents: tuple[str, ...] = ()
    disabled: tuple[ServiceId, ...] = ()
    credentials: tuple[str, ...] = ()
    variables: VariableSources | None = None


def load_text(  # noqa: PLR0913 - the inputs are independent
    text: bytes | str,
    *,
    filename: str,
    project: ProjectName | None = None,
    read_file: Callable[[str], bytes] | None = None,
    environment: Mapping[str, str] | None = None,
    profiles: frozenset[str] = frozenset(),
    directory: str | None = None,
    existing: Iterable[ServiceSpec] = (),
    project_name: str = "",
) -> LoadedFile:
    """Load one TOML or Compose file. The format is detected from the extension, or else the content.

    `project` is the default project, and `project_name` overrides that of a Compose file.
    `read_file` reads paths relative to the spec file and may raise OSError; without
    it, file references are rejected. `environment` and `profiles` apply to Compose files. `directory` (absolute) is the
    base for relative host paths. `existing` are deployed services, which this file may depend on and must not conflict
    with.

    Raises InvalidSpecError with every problem, or PayloadTooLargeError above 1 MiB.
    """
    reading = read_text(
        text,
        filename=filename,
        project=project,
        files=FileAccess(read_file),
        environment=environment or {},
        profiles=profiles,
        directory=directory,
        project_name=project_name,
    )
    return validate_readings([reading], existing)


def read_text(  # noqa: PLR0913 - the inputs are independent
    text: bytes | str,
    *,
    filename: str,
    project: ProjectName | None,
    files: FileAccess,
    environment: Mapping[str, str],
    profiles: frozenset[str],
    directory: str | None,
    project_name: str = "",
) -> FileReading:
    """Parse one file without validating its specs. This is the first half of `load_text`."""
    context = Context(
        findings=Findings(filename),
        files=files,
        project=project,
        environment=environment,
        profiles=profiles,
        directory=directory,
    )
    return read_sources([(filename, text)], context, NameSources(forced=project_name, default=project or ""))


def read_sources(sources: Sequence[tuple[str, bytes | str]], context: Context, names: NameSources) -> FileReading:
    """Parse one TOML file, or the Compose files of one project in merge order. `sources` are names and contents."""
    findings = context.findings
    texts = [(name, decode_spec(content, name, findings)) for name, content in sources]
    reading = FileReading(
        findings=findings,
        kind=kind_of(texts[0][1] or "", texts[0][0]),
        files=context.files,
        directory=context.directory or "",
    )
    root: Node | None = None
    if reading.kind == "toml":
        if len(sources) > 1:
            findings.refuse(0, "", "only Compose files can be merged", "TOML files as arguments, without -f")
        if names.forced:
            findings.refuse(0, "", "-p applies only to Compose files", "--project")
        root = None if texts[0][1] is None else parse_toml(texts[0][1], findings)
        reading.services = [] if root is None else read_service_file(root, context)
    else:
        parsed = [None if text is None else parse_documents(text, findings, name) for name, text in texts]
        documents = [] if None in parsed else [one for file in parsed for one in file or ()]  # no follow-on errors
        asked = context.files.sources.asked
        reading.names = chosen = choose_names(documents, names, WatchedVariables(context.environment, asked), findings)
        environment = WatchedVariables({**context.environment, NAME_VARIABLE: chosen.compose}, asked)
        context = msgspec.structs.replace(
            context, project=chosen.project, compose_project=chosen.compose, environment=environment
        )
        context.files.variables.update(environment.items())
        root = assemble(documents, context)
        reading.services = [] if root is None else read_compose_file(root, context)
        if root is not None and (services := as_table(root).get("services")) is not None:
            defined = {service_id(chosen.project, ServiceName(dns_label(name))) for name in as_table(services)}
            reading.disabled = tuple(sorted(defined - {one.id for one in reading.services}))
    if root is None and not findings.problems:
        findings.refuse(1, "", "the file is empty", "[[service]] tables, or a Compose file")
    return reading


def validate_readings(readings: list[FileReading], existing: Iterable[ServiceSpec] = ()) -> LoadedFile:
    """Validate all parsed files together. This is the second half of `load_text`. Raises InvalidSpecError."""
    placed = [(reading.findings, service) for reading in readings for service in reading.services]
    places = [_FaultReporter(findings, service) for findings, service in placed]
    for found in find_faults([service.spec for _, service in placed], existing):
        places[found.index].add(found.fault)
    if any(reading.findings.problems for reading in readings):
        raise to_error(reading.findings for reading in readings)
    blobs: dict[BlobDigest, bytes] = {}
    secrets: dict[SecretId, bytes] = {}
    for reading in readings:
        blobs.update(reading.files.blobs)
        projects = sorted({service.spec.project for service in reading.services})
        secrets.update(
            (secret_id(project, name), value) for project in projects for name, value in reading.files.secrets.items()
        )
    return LoadedFile(
        specs=tuple(service.spec for _, service in placed),
        blobs=blobs,
        secrets=secrets,
        builds=tuple(service.build for _, service in placed if service.build is not None),
        ignored=in_order(problem for reading in readings for problem in reading.findings.ignored),
        kind=readings[0].kind if readings else "toml",
        relative_binds=tuple(bind for findings, service in placed for bind in relative_binds(service, findings.file)),
        names=readings[0].names if readings else None,
        sources=tuple(posixpath.join(one.directory, path) for one in readings for path in one.files.paths),
        documents=tuple(path for one in readings for path in one.documents),
        disabled=tuple(service for one in readings for service in one.disabled),
        credentials=tuple(sorted({value for reading in readings for value in _external_credentials(reading)})),
    )


def _external_credentials(reading: FileReading) -> list[str]:
    """Return the credentials from env files and the shell that the specs contain, but under no revealing name."""
    values = {value for name, value in reading.files.variables if is_external_credential(name, value)}
    if not values:
        return []
    fields = {field for service in reading.services for field in text_fields(service.spec)}
    values -= {field.texts[0] for field in fields if is_credential(field.name, field.texts[0])}
    texts = {text for field in fields for text in field.texts}
    joined = "\0".join(sorted(texts))
    return [value for value in sorted(values) if value in texts or value in joined]


class _FaultReporter:
    """Reports one service's validation faults at their lines.

    Unreadable values were replaced by defaults. To avoid follow-on errors, a fault is dropped if its line already has a
    problem, or if it concerns ports and the ports were unreadable.
    """

    def __init__(self, findings: Findings, service: ReadService) -> None:
        self._service = service
        prefix = service.item.key + "."
        mine = [problem for problem in findings.problems if problem.key.startswith(prefix)]
        self._known = {problem.line for problem in mine} | (
            {service.item.line} if any(problem.key == service.item.key for problem in findings.problems) else set()
        )
        self._has_broken_ports = any(problem.key[len(prefix) :].startswith(("port", "expose")) for problem in mine)

    def add(self, fault: Fault) -> None:
        """Record `fault` at the line that its field came from."""
        origin = self._service.origin(fault.path)
        is_echo = origin.line in self._known or (self._has_broken_ports and fault.is_about_ports)
        if is_echo:
            origin.spend(steps=_ECHO_STEPS)
        else:
            origin.refuse(fault.message, fault.allowed)


def kind_of(text: str, filename: str = "") -> str:
    """Return `toml` or `compose`, based on the extension or else the first significant line."""
    extension = posixpath.splitext(filename.lower())[1]
    if extension == ".toml":
        return "toml"
    if extension in {".yaml", ".yml", ".json"}:
        return "compose"
    for line in text.splitlines():
        words = line.strip()
        if words and not words.startswith("#"):
            is_toml = words.startswith("[") or "=" in words.split(":", 1)[0]
            return "toml" if is_toml else "compose"
    return "toml"
