"""The last known `DOCKER-USER` rules of the nodes that have any. No I/O.

Every node stores them and passes them on, because they matter most when their own node is down. Only that node changes
its rules here. Once it is removed, they go on applying to the ports of its time, so that replacing a lost server opens
nothing.
"""

from collections.abc import Container

import msgspec
from msgspec.structs import replace

from node.network.iptables.port_access import HostFilter
from orca.model.ids import NodeId, StateRevision


class Restriction(msgspec.Struct, frozen=True, kw_only=True):
    """A node's rules for one IP version, and the `ports` that the ingress served at `revision`.

    `rules` is None once the node has dropped them. The entry with the higher `serial` is newer.
    """

    node: NodeId
    version: int
    rules: HostFilter | None
    ports: tuple[int, ...]
    revision: StateRevision
    serial: int = 0


class KnownRestrictions(msgspec.Struct, frozen=True, kw_only=True):
    """A storage format and a message. `is_complete` is false until a node has heard from the rest of its cluster."""

    entries: dict[str, Restriction] = {}
    is_complete: bool = False

    def merged(self, other: KnownRestrictions) -> KnownRestrictions:
        """Return the newer entries of both."""
        entries = dict(self.entries)
        for key, entry in other.entries.items():
            entries[key] = max(entry, entries.get(key, entry), key=_age_order)
        return KnownRestrictions(entries=entries, is_complete=self.is_complete or other.is_complete)

    def with_entry(self, entry: Restriction) -> KnownRestrictions:
        """Return the table with `entry` as the newest of its node, if it changes anything."""
        key = f"{entry.node}/{entry.version}"
        before = self.entries.get(key, replace(entry, rules=None))

        # A link that is down has no route, but the rules that name it must still count for the other nodes.
        if before.rules and entry.rules and before.rules.listing == entry.rules.listing:
            is_reduced = set(entry.rules.interfaces) < set(before.rules.interfaces)
            entry = replace(entry, rules=before.rules) if is_reduced else entry

        if before.rules == entry.rules and (entry.rules is None or before.ports == entry.ports):
            return self
        return replace(self, entries={**self.entries, key: replace(entry, serial=before.serial + 1)})

    def pruned(self, nodes: Container[NodeId], served: Container[int], revision: StateRevision) -> KnownRestrictions:
        """Free the ports that are no longer `served` from the rules of removed nodes."""
        table = self
        for entry in self.entries.values():
            # A node that is still catching up may know neither that node nor its ports yet.
            if entry.node not in nodes and revision >= entry.revision:
                ports = tuple(port for port in entry.ports if port in served)
                table = table.with_entry(replace(entry, ports=ports, rules=entry.rules if ports else None))
        return table

    def applying_to(self, port: int, version: int, nodes: Container[NodeId]) -> tuple[HostFilter, ...]:
        """Return the rules that count for `port` in a cluster of `nodes`."""
        found = []
        for _, entry in sorted(self.entries.items()):
            if entry.rules is not None and entry.version == version and (entry.node in nodes or port in entry.ports):
                found.append(entry.rules)
        return tuple(found)


def _age_order(entry: Restriction) -> tuple[int, bytes]:
    """A node that lost its file repeats a serial. All nodes then pick the same entry, which it corrects if need be."""
    return entry.serial, msgspec.json.encode(entry)
