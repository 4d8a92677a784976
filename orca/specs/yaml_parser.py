"""Parse YAML into a document with line numbers.

The tree is built from parser events, so tags construct nothing, scalars keep their original text (`yes`, `1.10`,
`0o17`), and nesting and alias expansion are limited while parsing. Aliases share their values, but each is
charged the size and depth of its anchor, so a "billion laughs" file is rejected before anything expands it.
"""

import re
from typing import Final

import msgspec
import yaml
from msgspec.structs import replace

from orca.specs.error_collector import Findings, shown
from orca.specs.interpolation import InterpolationError, Interpolator
from orca.specs.parse_tree import DEPTH_MAX, Node

_DIRECTIVES_MAX: Final = 1_000
"""libyaml compares each `%TAG` directive with all earlier ones."""
_TOO_DEEP: Final = "tables or lists are nested too deeply"
_LIBYAML_TOO_DEEP: Final = "exceeded maximum nesting depth"
"""Newer versions of libyaml have a limit of their own, and can reach it while they read ahead of our depth check."""
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_NULLS: Final = frozenset({"", "~", "null", "Null", "NULL"})
_TAGS: Final = frozenset(
    "tag:yaml.org,2002:" + name for name in ("str", "int", "float", "bool", "null", "map", "seq", "merge", "timestamp")
)
RESET: Final = "!reset"
OVERRIDE: Final = "!override"
_LOADER: Final = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


class _Built(msgspec.Struct):
    """A completed value, its expanded size and depth, and its source text if it is a scalar."""

    node: Node
    size: int = 1
    characters: int = 0
    depth: int = 0
    word: str | None = None


class _Open(msgspec.Struct):
    """A list or table being parsed. `key` is waiting for its value."""

    line: int
    anchor: str | None
    is_table: bool
    tag: str
    elements: list[_Built] = []
    pairs: list[tuple[str, int, _Built]] = []
    merges: list[_Built] = []
    key: _Built | None = None
    size: int = 1
    characters: int = 0


class _FatalYamlError(Exception):
    """Parsing cannot continue."""

    def __init__(self, line: int, message: str, allowed: str = "") -> None:
        super().__init__(message)
        self.line = line
        self.message = message
        self.allowed = allowed


def interpolate(node: Node, findings: Findings, interpolator: Interpolator) -> Node:
    """Expand the variables in all values below `node`. Keys are never expanded."""
    value = node.value
    if isinstance(value, dict):
        return replace(node, value={key: interpolate(one, findings, interpolator) for key, one in value.items()})
    if isinstance(value, tuple):
        return replace(node, value=tuple(interpolate(one, findings, interpolator) for one in value))
    if not isinstance(value, str) or "$" not in value:
        return node
    try:
        value = interpolator.fill(value)
    except InterpolationError as problem:
        findings.refuse(node.line, "", str(problem), file=node.file)  # ends the load if the budget is spent
    for name in interpolator.unset:
        findings.note_unset(node.line, name, file=node.file)
    interpolator.unset.clear()
    return replace(node, value=value, is_plain=False)


def parse_documents(text: str, findings: Findings, file: str = "") -> list[Node] | None:
    """Parse the non-empty documents in `text`, or record a problem and return None. `file` is set in every node."""
    composer = _Composer(findings, file)
    if text.count("%TAG") > _DIRECTIVES_MAX:
        line = text.count("\n", 0, text.rindex("%TAG")) + 1
        findings.refuse(line, "", "too many %TAG directives", f"at most {_DIRECTIVES_MAX}", file=file)
        return None
    try:
        for event in yaml.parse(text, Loader=_LOADER):
            composer.take(event)
    except _FatalYamlError as refused:
        findings.refuse(refused.line, "", refused.message, refused.allowed, file=file)
        return None
    except yaml.YAMLError as problem:
        mark = getattr(problem, "problem_mark", None) or getattr(problem, "context_mark", None)
        what = getattr(problem, "problem", None) or getattr(problem, "reason", None) or "syntax error"
        position = getattr(problem, "position", 0)
        line = mark.line + 1 if mark is not None else text.count("\n", 0, position) + 1
        if what == _LIBYAML_TOO_DEEP:
            findings.refuse(line, "", _TOO_DEEP, f"at most {DEPTH_MAX} levels", file=file)
            return None
        if re.match(r"[ -]*\t", "".join(text.splitlines()[line - 1 : line])):
            what = f"the line is indented with a tab; use spaces ({what})"
        findings.refuse(line, "", f"invalid YAML: {what}", "YAML 1.2", file=file)
        return None
    except (RecursionError, ValueError) as problem:
        findings.refuse(1, "", f"invalid YAML: {problem}", "YAML 1.2", file=file)
        return None
    return [one for one in composer.documents if one.value is not None]


class _Composer:
    def __init__(self, findings: Findings, file: str) -> None:
        self.documents: list[Node] = []
        self._findings = findings
        self._file = file
        self._open: list[_Open] = []
        self._anchors: dict[str, _Built | None] = {}

    def take(self, event: yaml.Event) -> None:
        """Process one parser event."""
        line = 1 if event.start_mark is None else event.start_mark.line + 1
        if isinstance(event, yaml.ScalarEvent):
            self._findings.spend(line, self._file, values=1, steps=1)
            self._add(self._scalar(event, line), event.anchor)
        elif isinstance(event, yaml.AliasEvent):
            built = self._alias(event.anchor or "", line)
            if not self._findings.budget.spend(built.size, built.characters, steps=1):
                raise self._findings.over_budget(line, self._file, "after alias expansion")
            self._add(built, None)
        elif isinstance(event, (yaml.MappingStartEvent, yaml.SequenceStartEvent)):
            tag = _merge_tag(event.tag, line)
            self._findings.spend(line, self._file, values=1, steps=5)
            self._check_depth(1, line)
            if event.anchor is not None:
                self._anchors[event.anchor] = None
            self._open.append(_Open(line, event.anchor, isinstance(event, yaml.MappingStartEvent), tag))
        elif isinstance(event, (yaml.MappingEndEvent, yaml.SequenceEndEvent)):
            done = self._open.pop()
            built = self._close(done)
            self._check_depth(built.depth, done.line)
            self._add(built, done.anchor)

    def _check_depth(self, depth: int, line: int) -> None:
        if len(self._open) + depth > DEPTH_MAX:
            raise _FatalYamlError(line, _TOO_DEEP, f"at most {DEPTH_MAX} levels")

    def _scalar(self, event: yaml.ScalarEvent, line: int) -> _Built:
        value: str = event.value
        tag = _merge_tag(event.tag, line)
        is_plain = event.style in (None, "") and event.tag != "tag:yaml.org,2002:str"
        if not value.isascii() and _SURROGATE.search(value):
            raise _FatalYamlError(line, "unpaired Unicode surrogate", "Unicode text")
        content = None if is_plain and value in _NULLS else value
        node = Node(content, line, is_loose=True, is_plain=is_plain, tag=tag, file=self._file)
        return _Built(node, characters=len(value), word=value)

    def _alias(self, anchor: str, line: int) -> _Built:
        if anchor not in self._anchors:
            raise _FatalYamlError(line, f"undefined alias *{anchor[:60]}", "an anchor defined earlier")
        target = self._anchors[anchor]
        if target is None:
            raise _FatalYamlError(line, f"the alias *{anchor[:60]} contains itself", "an alias outside its own anchor")
        return target

    def _add(self, built: _Built, anchor: str | None) -> None:
        if anchor is not None:
            self._anchors[anchor] = built
            built = replace(built, node=replace(built.node, has_anchor=True))
        if not self._open:
            self.documents.append(built.node)
            return
        parent = self._open[-1]
        parent.size += built.size
        parent.characters += built.characters
        if not parent.is_table:
            parent.elements.append(built)
        elif parent.key is None:
            if built.word is None:
                raise _FatalYamlError(built.node.line, "a list or table cannot be a key", "scalar keys")
            parent.key = built
        else:
            key, parent.key = parent.key, None
            if key.word == "<<" and key.node.is_plain:
                parent.merges.append(built)
            else:
                parent.pairs.append((key.word or "", key.node.line, built))

    def _close(self, done: _Open) -> _Built:
        if not done.is_table:
            nodes = tuple(built.node for built in done.elements)
            return self._built(done, nodes, 1 + max((built.depth for built in done.elements), default=0))
        table: dict[str, Node] = {}
        for name, line, built in done.pairs:
            if name in table:
                message = f"duplicate key {shown(name)}, first defined on line {table[name].line}"
                self._findings.refuse(line, name[:64], message, "each key once per table", file=self._file)
                continue
            table[name] = replace(built.node, line=line)
        for built in done.merges:
            self._merge(table, built)
        own = (1 + built.depth for _, _, built in done.pairs)
        merged = (built.depth - isinstance(built.node.value, tuple) for built in done.merges)
        return self._built(done, table, max((1, *own, *merged)))

    def _built(self, done: _Open, value: tuple[Node, ...] | dict[str, Node], depth: int) -> _Built:
        node = Node(value, done.line, is_loose=True, tag=done.tag, file=self._file)
        return _Built(node, done.size, done.characters, depth)

    def _merge(self, table: dict[str, Node], built: _Built) -> None:
        value = built.node.value
        sources = value if isinstance(value, tuple) else (built.node,)
        for source in sources:
            if not isinstance(source.value, dict):
                self._findings.refuse(
                    built.node.line, "<<", "only a table can be merged", "*anchor of a table", file=self._file
                )
                continue
            for name, node in source.value.items():
                table.setdefault(name, node)


def _merge_tag(tag: str | None, line: int) -> str:
    """Return `!reset` or `!override`, or an empty string for a standard tag."""
    if tag in (RESET, OVERRIDE):
        return tag
    if tag is not None and tag != "!" and tag not in _TAGS:
        raise _FatalYamlError(line, f"the YAML tag {shown(tag)} is not supported", f"{RESET}, {OVERRIDE} or no tag")
    return ""
