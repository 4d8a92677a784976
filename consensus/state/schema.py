"""Compatibility between releases: the command schema and when it may be raised.

A *schema* is the set of commands and fields that `apply` knows, and their effects. A release supports all schemas up to
`commands.base.SCHEMA`. The state holds the active one, which starts at 1 and changes only with `RaiseSchema`. Until
then a newer release behaves like the older one:

1. On startup a node reports the latest schema that it supports (`AdmitNode`, `RedeemJoinToken`). A node that does not
   support the active schema is not admitted.
2. The leader proposes `RaiseSchema(to)` once every admitted node supports it, including dead ones (`raisable_schema`;
   remove a node that will not return). `apply` checks this again, using only the state.
3. A command or field newer than the active schema is not proposed (`check_proposable`), and `apply` rejects it if it
   is.
4. A node that meets an unknown tag, field or schema stops applying. It must never skip what others apply.

A new schema is needed for a new command, a new field in a command or record, and any change to what `apply` does for an
existing command, including its limits. Such a change must compare `state.schema` with its `SchemaGate` first, so that
all releases behave the same at the same log index.
"""

import re
from collections.abc import Iterable
from typing import Final

from consensus.state.cluster import ClusterState
from consensus.state.commands import base
from consensus.state.commands.base import CommandStruct
from consensus.state.commands.image_pins import PinImage
from consensus.state.commands.restores import RestoreProject
from consensus.state.commands.services_and_plans import PutServices
from consensus.state.schema_gates import SchemaGate
from orca.errors import NotAvailableError
from orca.model.compatibility.fields import fields_of, used_fields
from orca.model.failover import DEFAULT_SNAPSHOT_EVERY_S
from orca.model.ids import NodeId
from orca.model.published_ports import loopback_relays_of
from orca.model.spec import ServiceSpec

_CRON_SINCE_2: Final = re.compile(r"@midnight|@annually|\b(?!(?:sun|0+)-)\w+-(?:sun|0+)\b\S*\s*$", re.IGNORECASE)
"""Cron forms that a leader of schema 1 would store but never run: two shorthands, and ranges that end on Sunday."""


def schema_of_spec(spec: ServiceSpec) -> int:
    """Return the oldest schema that has every field that `spec` uses."""
    schemas = [field.since.schema for field in used_fields(spec)]

    # Older nodes can decode these two, but would do the wrong thing with them.
    if spec.schedule is not None and _CRON_SINCE_2.search(spec.schedule.cron):
        schemas.append(2)
    if spec.relayed_ports and loopback_relays_of(spec):
        schemas.append(SchemaGate.LOOPBACK_RELAYS)
    return max(schemas)


def _failover_key(spec: ServiceSpec) -> str:
    """Return the key of the newest setting of failover, history or held responses in `spec`; empty if it has none."""
    if spec.failover is not None and spec.failover.disposable:
        return "failover.disposable"
    if spec.ingress.tunnel is not None:
        return "ingress.tunnel"
    if spec.failover is not None and spec.failover.snapshot_every_s != DEFAULT_SNAPSHOT_EVERY_S:
        return "failover.snapshot_every"
    if spec.ingress.unheld_ports:
        return "ingress.unheld_ports"
    if spec.failover is not None:
        return spec.failover.key
    rules = (spec.ingress.rules, *(route.rules for route in spec.routes))
    return "hold" if any(one is not None and one.hold is not None for one in rules) else ""


def schema_of(command: CommandStruct) -> int:
    """Return the schema that `command` requires."""
    needed = command.since
    if isinstance(command, PutServices):
        needed = max([needed, *(schema_of_spec(entry.spec) for entry in command.entries)])
        if command.copy is not None and command.copy.budget_bytes is not None:
            needed = max(needed, SchemaGate.PREVIEW_BUDGETS)
    if isinstance(command, PinImage) and command.pin.architectures:
        needed = SchemaGate.ARCHITECTURES
    if isinstance(command, PinImage) and command.pin.version:
        needed = SchemaGate.IMAGE_VERSIONS
    goals = command.goals.values() if isinstance(command, RestoreProject) else ()
    if any(goal.is_removed or goal.has_earlier_secrets for goal in goals):
        needed = SchemaGate.FORMER_SERVICES
    if not command.fields_since:
        return needed
    for field in fields_of(type(command)):
        if field.name in command.fields_since and getattr(command, field.name) != field.default:
            needed = max(needed, command.fields_since[field.name])
    return needed


def lagging_nodes(state: ClusterState, schema: int) -> list[NodeId]:
    """Return the sorted IDs of admitted nodes that do not support `schema`."""
    return sorted(node for node, record in state.nodes.items() if record.schema < schema)


def raisable_schema(state: ClusterState) -> int | None:
    """Return the latest schema that all nodes support, or None if it is already active."""
    if state.schema >= base.SCHEMA:
        return None  # the usual case; called on every leader loop iteration
    newest = min([base.SCHEMA, *(record.schema for record in state.nodes.values())])
    return newest if state.nodes and newest > state.schema else None


def explain_lag(state: ClusterState, schema: int) -> str:
    """Describe the nodes that block `schema`, or return an empty string."""
    lagging = lagging_nodes(state, schema)
    if not lagging:
        return ""
    names = ", ".join(
        f"{state.nodes[node].name or node} (supports {state.nodes[node].schema})" for node in lagging[:10]
    )
    more = f" and {len(lagging) - 10} more" if len(lagging) > 10 else ""
    return f"update {names}{more}, or remove nodes that will not return"


def explain_failover_lag(state: ClusterState, specs: Iterable[ServiceSpec]) -> str:
    """Return why this cluster cannot store the `failover` or `hold` of `specs` yet; empty if it can."""
    for spec in specs:
        if (key := _failover_key(spec)) and (needed := schema_of_spec(spec)) > state.schema:
            lag = explain_lag(state, needed) or "wait for the leader to upgrade the schema"
            return f"`{key}` works only once every node is upgraded; {lag}"
    return ""


def check_proposable(state: ClusterState, command: CommandStruct) -> None:
    """Raise NotAvailableError if any node of this cluster might not support `command`.

    Call this before proposing, because such a command in the log would stop older nodes.
    """
    needed = schema_of(command)
    if needed > state.schema:
        lag = explain_lag(state, needed) or "wait for the leader to upgrade the schema"
        raise NotAvailableError(
            f"this needs schema {needed}, but the cluster runs schema {state.schema} until every node supports "
            f"it; {lag}"
        )
