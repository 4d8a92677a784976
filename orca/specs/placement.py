"""Read and validate a service's `placement` and `disconnect` tables."""

import re
from collections.abc import Iterator
from typing import Final

from orca.model.ids import ServiceName
from orca.model.nodes.architectures import ARCHITECTURES
from orca.model.nodes.placement_constraint import ALLOWED, parse_constraint
from orca.model.spec.service import (
    DisconnectSpec,
    PlacementSpec,
    PlacementStrategy,
    Preference,
    ServiceMode,
    ServiceSpec,
)
from orca.specs.error_collector import Fault, invalid, shown, too_long
from orca.specs.typed_cursor import Item, Section

WEIGHT_MAX: Final = 100
PRIORITY_MAX: Final = 100
_EXPRESSIONS_MAX: Final = 32
STOP_AFTER_S_MIN: Final = 5.0
"""A leader election takes up to two seconds and must not stop replicas."""
_SECONDS_MAX: Final = 7 * 86_400.0
_KEYS: Final = (
    *("labels", "node", "spread", "constraints", "prefer", "strategy"),
    *("beside", "apart_from", "replicas_per_node_max", "rebalance", "architecture"),
)


def read_placement(item: Item) -> PlacementSpec:
    """Read `[service.placement]`."""
    table = Section(item, _KEYS)
    preferred = [] if (given := table.get("prefer")) is None else given.items_or_one()
    return PlacementSpec(
        labels=table.read("labels", Item.string_map, {}),
        node=table.read("node", Item.text, None),
        spread=table.read("spread", Item.text, None),
        constraints=table.read("constraints", Item.strings_or_one, ()),
        prefer=tuple(found for one in preferred if (found := _preference(one)) is not None),
        strategy=table.read(
            "strategy", lambda one: one.choice({way.value: way for way in PlacementStrategy}), PlacementStrategy.SPREAD
        ),
        beside=tuple(ServiceName(name) for name in table.read("beside", Item.strings_or_one, ())),
        apart_from=tuple(ServiceName(name) for name in table.read("apart_from", Item.strings_or_one, ())),
        copies_per_node_max=table.read("replicas_per_node_max", Item.integer, None),
        rebalance=table.read("rebalance", Item.boolean, True),
        architecture=table.read(
            "architecture", lambda given: given.choice({name: name for name in ARCHITECTURES}), None
        ),
    )


def _preference(item: Item) -> Preference | None:
    if not item.is_table:
        text = item.filled_text()
        return None if text is None else Preference(match=text)
    table = Section(item, ("match", "weight"))
    if not table.has("match"):
        item.refuse("the preference has no match expression", '{ match = "disk == ssd", weight = 50 }')
        return None
    return Preference(
        match=table.read("match", Item.filled_text, "name"), weight=table.read("weight", Item.integer, 50)
    )


def read_mode(item: Item) -> ServiceMode | None:
    """Read `replicated` or `global`."""
    return item.choice({mode.value: mode for mode in ServiceMode})


def read_disconnect(item: Item) -> DisconnectSpec:
    """Read `{ keep = true }` or `{ replace_after = "30s" }`, each optionally with `stop_after = "1m"`."""
    table = Section(item, ("keep", "replace_after", "stop_after"))
    keeps = table.read("keep", Item.boolean, False)
    if keeps and (after := table.get("replace_after")) is not None:
        after.refuse("keep and replace_after are mutually exclusive", "keep or replace_after, not both")
    default = DisconnectSpec().replace_after_s
    return DisconnectSpec(
        replace_after_s=None if keeps else table.read("replace_after", Item.duration, default),
        stop_after_s=table.read("stop_after", Item.duration, None),
    )


def _architecture_faults(architecture: str | None) -> Iterator[Fault]:
    if architecture not in (None, *ARCHITECTURES):
        yield Fault("placement.architecture", f"unknown architecture {shown(architecture)}", ", ".join(ARCHITECTURES))


def _label_faults(labels: dict[str, str]) -> Iterator[Fault]:
    for name, value in labels.items():
        if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_./-]{0,127}", name):
            yield invalid(f"placement.labels.{name}", "node label", name, 'a label such as disk = "ssd"', 128)
        if len(value) > 256:
            yield too_long(f"placement.labels.{name}", "value of a node label", value, 256)


def find_placement_faults(spec: ServiceSpec) -> Iterator[Fault]:
    """Validate the placement, priority and disconnect settings of `spec`."""
    placement = spec.placement
    yield from _label_faults(placement.labels)
    for field, text in (("node", placement.node), ("spread", placement.spread)):
        if text is not None and not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_./-]{0,252}", text):
            yield invalid(f"placement.{field}", "name", text, "letters, digits, '_', '.', '-'", 253)
    yield from _architecture_faults(placement.architecture)
    expressions = [(f"placement.constraints[{n}]", text) for n, text in enumerate(placement.constraints)]
    expressions += [(f"placement.prefer[{n}]", one.match) for n, one in enumerate(placement.prefer)]
    if len(expressions) > _EXPRESSIONS_MAX:
        yield Fault("placement", f"too many expressions: {len(expressions)}", f"at most {_EXPRESSIONS_MAX}")
    for path, text in expressions[:_EXPRESSIONS_MAX]:
        try:
            parse_constraint(text)
        except ValueError as problem:
            yield Fault(path, f"{shown(text)}: {problem}", ALLOWED)
    for index, one in enumerate(placement.prefer):
        if not 0 < abs(one.weight) <= WEIGHT_MAX:
            allowed = f"-{WEIGHT_MAX} to {WEIGHT_MAX}, not 0"
            yield Fault(f"placement.prefer[{index}]", f"the weight {one.weight} is out of range", allowed)
    yield from _affinity_faults(spec)
    if placement.copies_per_node_max is not None and not 1 <= placement.copies_per_node_max <= 10_000:
        message = f"{placement.copies_per_node_max} replicas per node is out of range"
        yield Fault("placement.copies_per_node_max", message, "1 to 10000")
    if not 0 <= spec.priority <= PRIORITY_MAX:
        yield Fault("priority", f"{spec.priority} is out of range", f"0 to {PRIORITY_MAX}")
    yield from _disconnect(spec)


def _affinity_faults(spec: ServiceSpec) -> Iterator[Fault]:
    placement = spec.placement
    for field, names in (("beside", placement.beside), ("apart_from", placement.apart_from)):
        for index, name in enumerate(names):
            path = f"placement.{field}[{index}]"
            if not re.fullmatch(r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?", name):
                yield invalid(path, "service name", name, "a service of the same project", 63)
            elif name == spec.name:
                mend = (
                    "replicas_per_node_max = 1, to keep a service's replicas on separate nodes"
                    if field == "apart_from"
                    else ""
                )
                yield Fault(path, "a service cannot list itself", mend or "another service")
            elif field == "beside" and name in placement.apart_from:
                yield Fault(path, f"{name} is in both beside and apart_from", "one of the two")


def _disconnect(spec: ServiceSpec) -> Iterator[Fault]:
    seconds = spec.disconnect.replace_after_s
    if seconds is not None and not 0 <= seconds <= _SECONDS_MAX:
        yield Fault("disconnect.replace_after_s", f"{seconds:g} s is out of range", f"0 to {_SECONDS_MAX:g} s")
    stop_s = spec.disconnect.stop_after_s
    if stop_s is not None and not STOP_AFTER_S_MIN <= stop_s <= _SECONDS_MAX:
        allowed = f"{STOP_AFTER_S_MIN:g} to {_SECONDS_MAX:g} s"
        yield Fault("disconnect.stop_after_s", f"{stop_s:g} s is out of range", allowed)
    if stop_s is not None and spec.is_job:
        message = "a job that is stopped midway would not run again"
        yield Fault("disconnect.stop_after_s", message, "no stop_after for a job")
