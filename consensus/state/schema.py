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
from orca.model.failover import DEFAULT_SNAPSHOT_EVERY_S
from orca.model.ids import NodeId
from orca.model.image_pin import pin_of
from orca.model.options_for_older_nodes import without_file_owners, without_strictness
from orca.model.published_ports import loopback_relays_of
from orca.model.spec import ContainerImage, ServiceSpec, struct_fields, without_lifecycle_options, without_wasm_options
from orca.model.storage import without_storage_options

_CRON_SINCE_2: Final = re.compile(r"@midnight|@annually|\b(?!(?:sun|0+)-)\w+-(?:sun|0+)\b\S*\s*$", re.IGNORECASE)
"""Cron forms that a leader of schema 1 would store but never run: two shorthands, and ranges that end on Sunday."""


def schema_of_spec(spec: ServiceSpec) -> int:  # noqa: PLR0911 - one for each gate
    """Return the oldest schema that has every field that `spec` uses."""
    if spec.failover is not None and spec.failover.disposable:
        return SchemaGate.DISPOSABLE_PATHS
    if spec.relayed_ports and loopback_relays_of(spec):
        return SchemaGate.LOOPBACK_RELAYS
    if pin_of(spec).version:
        return SchemaGate.IMAGE_VERSIONS
    if spec.updates is not None:
        return SchemaGate.UPDATES
    if without_strictness(spec) is not spec:
        return SchemaGate.WITNESSES
    if spec.holds_calls or spec.is_tunnel or spec.ingress.tunnel is not None:
        return SchemaGate.HELD_CALLS
    if spec.relayed_ports or spec.has_append_only_file or spec.ingress.unheld_ports:
        return SchemaGate.HELD_OUTPUT
    if spec.placement.architecture or pin_of(spec).architectures:
        return SchemaGate.ARCHITECTURES
    if _sets_snapshot_interval(spec):
        return SchemaGate.SNAPSHOT_INTERVAL
    if _failover_key(spec):
        return 4
    if spec != without_file_owners(spec) or (spec.schedule is not None and spec.schedule.timeout_s is not None):
        return 3
    if not spec.placement.rebalance or spec.standby is not None or spec.postgres is not None:
        return 3
    source = spec.source
    is_resolved = isinstance(source, ContainerImage) and bool(source.digest or source.volumes or source.origin)
    has_options = spec.network is not None or (isinstance(source, ContainerImage) and source.options is not None)
    has_options = has_options or spec != without_wasm_options(spec)
    has_options = has_options or (spec.schedule is not None and _CRON_SINCE_2.search(spec.schedule.cron) is not None)
    return 2 if is_resolved or has_options or spec != without_lifecycle_options(without_storage_options(spec)) else 1


def _sets_snapshot_interval(spec: ServiceSpec) -> bool:
    return spec.failover is not None and spec.failover.snapshot_every_s != DEFAULT_SNAPSHOT_EVERY_S


def _failover_key(spec: ServiceSpec) -> str:
    """Return the key of the newest setting of failover, history or held responses in `spec`; empty if it has none."""
    if spec.failover is not None and spec.failover.disposable:
        return "failover.disposable"
    if spec.ingress.tunnel is not None:
        return "ingress.tunnel"
    if _sets_snapshot_interval(spec):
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
    for field in struct_fields(type(command)):
        default = field.default_factory() if callable(field.default_factory) else field.default
        if field.name in command.fields_since and getattr(command, field.name) != default:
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
