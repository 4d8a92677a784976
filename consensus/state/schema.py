"""The state's schema: when it may be raised, and which commands may be proposed until then.

A *schema* is the set of commands and fields that `apply` knows, and their effects. A release applies the entries of all
schemas up to `commands.base.SCHEMA`, each as the release that wrote it did. The state holds the active one. A new
cluster starts at `SCHEMA`, and an existing one moves there with `RaiseSchema`:

1. On startup a node reports the latest schema that it supports (`AdmitNode`, `RedeemJoinToken`). A node that does not
   support the active schema is not admitted.
2. The leader proposes `RaiseSchema(to)` once every admitted node supports it, including dead ones (`raisable_schema`;
   remove a node that will not return). `apply` checks this again, and runs `consensus.state.migrations`.
3. A command or field newer than the active schema is not proposed (`check_proposable`), and `apply` rejects it if it
   is.
4. A node that meets an unknown tag, field or schema stops applying. It must never skip what others apply.

Below `OLDEST_WORKING_SCHEMA`, rule 3 leaves only the commands that finish the upgrade, and the leader plans nothing.
So no other code has to behave like an older release, and no replica moves off a node that has yet to start again.

A new schema is needed for a new command, a new field in a command or record, and any change to what `apply` does for an
existing command, including its limits. Such a change must compare `state.schema` with its `SchemaChange` first, so that
all releases behave the same at the same log index.
"""

from consensus.state.cluster import ClusterState
from consensus.state.commands import base
from consensus.state.commands.base import CommandStruct
from consensus.state.commands.services_and_plans import PutServices
from consensus.state.commands.updates import BeginUpdate
from orca.errors import NotAvailableError
from orca.model.compatibility.fields import fields_of, used_fields
from orca.model.ids import NodeId


def schema_of(command: CommandStruct) -> int:
    """Return the oldest schema in which `command` may be proposed."""
    needed = command.since
    release = command.release if isinstance(command, BeginUpdate) else command
    if isinstance(release, PutServices):
        for entry in release.entries:
            needed = max([needed, *(field.since.schema for field in used_fields(entry.spec))])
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


def explain_unfinished_upgrade(state: ClusterState, needed: int) -> str:
    """Say why a command that needs the schema `needed` is not accepted yet, and what to do."""
    if not state.nodes:
        return "this node has yet to receive the cluster's state; try again in a moment"
    lag = explain_lag(state, needed) or "try again in a moment"
    if state.schema < base.OLDEST_WORKING_SCHEMA:
        return f"the cluster accepts no changes and replaces no replicas until its upgrade is finished; {lag}"
    return f"this needs schema {needed}, but the cluster runs schema {state.schema} until every node supports it; {lag}"


def check_proposable(state: ClusterState, command: CommandStruct) -> None:
    """Raise NotAvailableError if any node of this cluster might not support `command`.

    Call this before proposing, because such a command in the log would stop older nodes.
    """
    needed = schema_of(command)
    if needed > state.schema:
        raise NotAvailableError(explain_unfinished_upgrade(state, needed))
