"""Choose the name of a Compose project."""

import re
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from orca.model.ids import DEFAULT_PROJECT, ProjectName, dns_label
from orca.specs.error_collector import Findings, shown
from orca.specs.interpolation import Interpolator
from orca.specs.parse_tree import Node, as_table
from orca.specs.typed_cursor import Item

NAME_VARIABLE: Final = "COMPOSE_PROJECT_NAME"


class NameSources(msgspec.Struct, frozen=True, kw_only=True):
    """Candidates from outside the files: `forced` is `-p`, `default` is `--project`, `directory` a base name.

    `kept` maps a project to the name under which it is already deployed. The files may have the name `replaced`, which
    `-p` has once replaced with `default`.
    """

    forced: str = ""
    default: str = ""
    directory: str = ""
    kept: Mapping[ProjectName, ProjectName] = {}
    replaced: str = ""


class ProjectNames(msgspec.Struct, frozen=True, kw_only=True):
    """The name of a project in Orca, and in Docker Compose, which allows underscores.

    `former` is the name that release 0.1.0 chose, which read neither COMPOSE_PROJECT_NAME nor a second file.
    `replaced` is the name in the files, if another takes its place.
    """

    project: ProjectName
    compose: str
    former: ProjectName | None = None
    replaced: str = ""


def choose_names(
    documents: Sequence[Node], sources: NameSources, environment: Mapping[str, str], findings: Findings
) -> ProjectNames:
    """Use `-p`, COMPOSE_PROJECT_NAME, the last `name`, `--project` or the directory, whichever is first.

    `--project` disables the variable, so that it and `git push` always deploy a file without `name` to their project.
    """
    # Imported here because every node needs this module's types, but few need YAML. The loaders have imported it.
    from orca.specs.yaml_parser import interpolate

    written, variable = "", environment.get(NAME_VARIABLE, "")
    for node in (as_table(one)["name"] for one in documents if "name" in as_table(one)):
        item = Item(interpolate(node, findings, Interpolator(environment, findings.budget)), "name", findings)
        written = (None if node.value is None else item.text()) or written
    if sources.default and variable not in {"", sources.default}:
        findings.ignore(0, NAME_VARIABLE, f"ignored because project {shown(sources.default)} was given")
        variable = ""
    chosen = sources.forced or variable or written
    if sources.default and chosen == sources.replaced and not sources.forced:
        return ProjectNames(project=ProjectName(sources.default), compose=sources.default, replaced=written)
    if sources.default and chosen and dns_label(chosen) != sources.default:
        findings.ignore(0, "--project", f"no effect, because the project is named {shown(chosen)}; use -p to override")
    if sources.default and not chosen:
        return ProjectNames(project=ProjectName(sources.default), compose=sources.default)
    name = chosen or sources.directory
    project = ProjectName(project_of(name) or chosen or DEFAULT_PROJECT)
    if chosen and project != chosen:
        findings.ignore(0, "name", f"the project is named {shown(project)} in Orca, which needs a DNS label")
    compose = re.sub(r"[^a-z0-9_-]", "", name.lower()).lstrip("_-")
    return ProjectNames(
        project=sources.kept.get(project, project),
        compose=compose or project,
        former=None if sources.forced else former_name(documents, sources, environment),
        replaced="" if chosen == written else written,
    )


def former_name(documents: Sequence[Node], sources: NameSources, environment: Mapping[str, str]) -> ProjectName:
    """Return the project that release 0.1.0 chose for the first of `documents`."""
    from orca.specs.yaml_parser import interpolate  # see `choose_names`

    findings, interpolator = Findings(""), Interpolator(environment)
    names = (as_table(one)["name"] for one in documents[:1] if "name" in as_table(one))
    written = next((str(interpolate(node, findings, interpolator).value or "") for node in names), "")
    return ProjectName(written or sources.default or project_of(sources.directory) or DEFAULT_PROJECT)


def project_of(name: str) -> ProjectName | None:
    """Convert a directory name to a project name: lowercase letters, digits and `-`."""
    cleaned = dns_label(name)[:63].rstrip("-")
    return ProjectName(cleaned) if cleaned else None
