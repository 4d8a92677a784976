"""Assemble one document from a project's Compose files: interpolate, then `include`, `extends` and merge.

All paths here are relative to the project directory, and files are read through `Context.files`.
"""

import posixpath
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from orca.specs.budget import FILE_STEPS
from orca.specs.compose.environment import read_env_file
from orca.specs.compose.merge import SERVICE, merge, without_tags
from orca.specs.compose.relative_paths import (
    join_path,
    mark_working_directory,
    rebase,
    with_build_contexts,
    with_working_directory,
)
from orca.specs.compose.top_level_block import check_included_settings, top_level_items, without_foreign_block
from orca.specs.compose.x_orca import check_top_level
from orca.specs.error_collector import shown
from orca.specs.interpolation import Interpolator
from orca.specs.parse_tree import Node, as_list, as_table, size_of, text_at
from orca.specs.reader_types import Context
from orca.specs.stored_variables import WatchedVariables
from orca.specs.text_decoding import SPEC_BYTES_MAX, decode_spec
from orca.specs.typed_cursor import Item, Section
from orca.specs.yaml_parser import interpolate, parse_documents

NESTING_MAX: Final = 32
"""Limit on a chain of `include` or `extends`. It also ends a cycle through symbolic links."""
_RESOURCES: Final = ("services", "volumes", "networks", "configs", "secrets", "models")


class _Scope(msgspec.Struct, frozen=True):
    """The directory and variables of the files being read, and the included files that lead to them."""

    directory: str
    environment: Mapping[str, str]
    trail: tuple[str, ...] = ()


def assemble(documents: Sequence[Node], context: Context) -> Node | None:
    """Merge parsed `documents` in order. Problems are recorded in `context.findings`."""
    assembler = _Assembler(context)
    document = assembler.merged(documents, _Scope(".", context.environment))
    # Without the end of a chain, the reader would complain of missing services and images.
    if document is None or assembler.is_too_deep:
        return None
    check_included_settings(assembler.included_settings, document, context.findings)
    return with_working_directory(document, context.working_directory)


class _Assembler:
    def __init__(self, context: Context) -> None:
        self.included_settings: list[tuple[str, Item]] = []
        self.is_too_deep = False
        self._context = context
        self._bases: dict[tuple[str, tuple[str, ...]], dict[str, Node] | None] = {}

    def merged(self, documents: Sequence[Node], scope: _Scope) -> Node | None:
        """Return the complete document, with paths relative to the directory of `scope`."""
        result: Node | None = None
        for raw in documents:
            document = self._interpolated(raw, scope)
            if not isinstance(document.value, dict):
                self._item(document, "").entries()  # reports it
                continue
            check_top_level(self._item(document, ""))
            document = without_foreign_block(document)
            document = self._with_extends(self._with_includes(document, scope), scope)
            result = document if result is None else merge(result, document)
            self._item(raw, "").spend(steps=10 + size_of(result)[0])
            result = without_tags(result)
        return result

    def _item(self, node: Node, key: str) -> Item:
        return Item(node, key, self._context.findings)

    def _interpolated(self, document: Node, scope: _Scope) -> Node:
        findings = self._context.findings
        self._item(document, "").spend(steps=size_of(document)[0] // 2)
        return interpolate(mark_working_directory(document), findings, Interpolator(scope.environment, findings.budget))

    def _parse(self, item: Item, path: str) -> list[Node] | None:
        """Parse the file that `item` refers to."""
        if "://" in path or path.startswith("git@"):
            item.refuse(f"{shown(path)} is not a local file", "a copy of that file in the project")
            return None
        findings = self._context.findings
        name = posixpath.normpath(posixpath.join(posixpath.dirname(findings.file), path))
        item.spend(steps=2 * FILE_STEPS)
        content = self._context.files.load(item, path, is_inline=False)
        if content is not None and len(content) > SPEC_BYTES_MAX:
            item.refuse(f"file {shown(path)} is too large", "at most 1 MiB")
            return None
        text = None if content is None else decode_spec(content, name, findings)
        return None if text is None else parse_documents(text, findings, name)

    def _with_includes(self, document: Node, scope: _Scope) -> Node:
        table = dict(as_table(document))
        listed = table.pop("include", None)
        included: Node | None = None
        for item in [] if listed is None or listed.value is None else self._item(listed, "include").items():
            if (found := self._include(item, scope)) is not None:
                sections = () if included is None else as_table(included).values()
                item.spend(steps=sum(len(as_table(one)) + len(as_list(one)) for one in sections) // 64)
                included = found if included is None else merge(included, _new_in(found, included))
        for key, node in ({} if included is None else as_table(included)).items():
            table[key] = merge(node, table[key], (key,)) if key in table else node
        return replace(document, value=table)

    def _include(self, item: Item, scope: _Scope) -> Node | None:
        """Load one entry of `include` as a project of its own, and return its resources."""
        paths, env_files, directory = [item], None, None
        if item.is_table:
            table = Section(item, ("path", "project_directory", "env_file"), allows_extensions=True)
            paths = table.read("path", Item.items_or_one, [])
            env_files = table.read("env_file", Item.items_or_one, None)
            directory = table.read("project_directory", Item.filled_text, None)
        names = [one.filled_text() or "" for one in paths]
        if not names:
            item.refuse("the entry has no path", "path: ./other/compose.yaml")
        if not names or not all(names):
            return None
        files = [join_path(scope.directory, name) for name in names]
        if files[0] in scope.trail:
            cycle = " → ".join((*scope.trail[scope.trail.index(files[0]) :], files[0]))
            item.refuse(f"include cycle: {cycle}", "files that do not include each other")
            return None
        if len(scope.trail) >= NESTING_MAX:
            item.refuse(f"`include` is nested too deeply at {shown(files[0])}", f"at most {NESTING_MAX} levels")
            self.is_too_deep = True
            return None
        directory = posixpath.normpath(directory or posixpath.dirname(names[0]))
        inner = join_path(scope.directory, directory)
        variables = self._variables(item, env_files, scope, inner)
        item.spend(steps=(len(variables) + len(scope.environment)) // 32)
        parsed = [self._parse(one, file) for one, file in zip(paths, files, strict=True)]
        documents = [document for file in parsed for document in file or ()]
        environment = WatchedVariables({**variables, **scope.environment}, self._context.files.sources.asked)
        found = self.merged(documents, _Scope(inner, environment, (*scope.trail, files[0])))
        if found is None:
            return None
        self.included_settings += top_level_items(found, self._context.findings).items()
        own = {name: value for name, value in variables.items() if name not in scope.environment}
        values, characters = size_of(found)
        item.spend(steps=2 * values + values * len(directory) // 64)
        found = _with_variables(rebase(with_build_contexts(found), directory), own)
        item.spend(characters=max(0, size_of(found)[1] - characters))
        return replace(found, value={key: node for key, node in as_table(found).items() if key in _RESOURCES})

    def _variables(self, item: Item, env_files: list[Item] | None, scope: _Scope, directory: str) -> dict[str, str]:
        """Read the env files of an include, by default the `.env` in its `directory`."""
        files = [(one, join_path(scope.directory, one.filled_text() or "/dev/null")) for one in env_files or ()]
        found: dict[str, str] = {}
        for one, path in [(item, join_path(directory, ".env"))] if env_files is None else files:
            if path != "/dev/null":
                is_required = env_files is not None
                found |= read_env_file(one, path, self._context, scope.environment, found, is_required=is_required)
        return found

    def _with_extends(self, document: Node, scope: _Scope) -> Node:
        table = as_table(document)
        services = as_table(table["services"]) if "services" in table else {}
        if not any("extends" in as_table(one) for one in services.values()):
            return document
        resolved = {name: self._extended(name, "", services, scope, ()) for name in services}
        return replace(document, value={**table, "services": replace(table["services"], value=resolved)})

    def _extended(
        self, name: str, file: str, services: dict[str, Node], scope: _Scope, trail: tuple[tuple[str, str], ...]
    ) -> Node:
        """Return service `name` of `file` merged into the services that it extends."""
        table = dict(as_table(services[name]))
        extends = table.pop("extends", None)
        if extends is None:
            return services[name]
        service, item = replace(services[name], value=table), self._item(extends, f"services.{name}.extends")
        if extends.value is None:
            return service
        if item.is_table:
            Section(item, ("service", "file"), allows_extensions=True)
        wanted = text_at(extends, "service") if item.is_table else item.text() or ""
        trail = (*trail, (file, name))
        if other := text_at(extends, "file"):
            file = join_path(posixpath.dirname(file), other)
            if (found := self._services_of(item, file, scope)) is None:
                return service
            services = found
        if wanted not in services:
            item.refuse(f"service {shown(wanted)} does not exist in {file or 'this file'}", ", ".join(services)[:500])
            return service
        if (file, wanted) in trail:
            links = (*trail[trail.index((file, wanted)) :], (file, wanted))
            cycle = " → ".join(link_name for _, link_name in links)
            item.refuse(f"extends cycle: {cycle}", "services that do not extend each other")
            return service
        if len(trail) > NESTING_MAX:
            item.refuse(f"`extends` is nested too deeply at service {shown(wanted)}", f"at most {NESTING_MAX} levels")
            self.is_too_deep = True
            return service
        base = without_tags(self._extended(wanted, file, services, scope, trail), SERVICE)
        values, characters = size_of(base)
        item.spend(steps=10 + 2 * values)
        if len(trail) == 1:  # the other links of a chain are not kept
            item.spend(values=values, characters=characters)
        return replace(service, value=merge(base, replace(service, tag=""), SERVICE).value)

    def _services_of(self, item: Item, file: str, scope: _Scope) -> dict[str, Node] | None:
        """Return the services of an extended file, with paths relative to the directory of `scope`."""
        key = file, (scope.directory, *scope.trail)
        if key not in self._bases:
            documents = self._parse(item, join_path(scope.directory, file))
            services: dict[str, Node] = {}
            for raw in documents or ():
                document = self._interpolated(raw, scope)
                item.spend(steps=size_of(document)[0] * (1 + len(file) // 64))
                table = as_table(rebase(document, posixpath.normpath(posixpath.dirname(file))))
                services |= as_table(table["services"]) if "services" in table else {}
            self._bases[key] = None if documents is None else services
        return self._bases[key]


def _new_in(document: Node, known: Node) -> Node:
    """Drop the resources that are already `known` from the same place, because two files include a third."""
    sections = {}
    for key, section in as_table(document).items():
        present = as_table(as_table(known)[key]) if key in as_table(known) else {}
        fresh = {name: node for name, node in as_table(section).items() if present.get(name) != node}
        sections[key] = replace(section, value=fresh) if present else section
    return replace(document, value=sections)


def _with_variables(document: Node, variables: Mapping[str, str]) -> Node:
    """Resolve the `environment` entries and secrets that take their value from an include's own `variables`."""

    def service(node: Node) -> Node:
        given = as_table(node).get("environment")
        if given is None:
            return node
        if isinstance(given.value, tuple):
            bare = [one.value for one in given.value if isinstance(one.value, str)]
        else:
            bare = [name for name, one in as_table(given).items() if one.value is None]
        values = {name: replace(given, value=variables[name]) for name in bare if name in variables}
        return merge(node, replace(node, value={"environment": replace(given, value=values)}), SERVICE)

    def content(node: Node) -> Node:
        name = text_at(node, "environment")
        return replace(node, value={"content": replace(node, value=variables[name])}) if name in variables else node

    sections = dict(as_table(document))
    for key, change in (("services", service), ("secrets", content), ("configs", content)):
        if key in sections and (table := as_table(sections[key])):
            sections[key] = replace(sections[key], value={name: change(node) for name, node in table.items()})
    return replace(document, value=sections)
