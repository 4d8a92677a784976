"""Find the hosts that are down, or whose engine, disk, memory or tunnels fail. No I/O."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from node.alerts.possible_causes import observed
from node.monitoring.alert_rules import SPECS
from node.monitoring.alert_rules.cluster import TUNNEL_DOWN, TUNNEL_UNDERSIZED
from orca.model.alerts.views import AlertView, CauseKind, PossibleCause
from orca.model.events import EventKind, NodeEvent
from orca.model.ids import NodeId

PROBED_MS: Final = 10_000
"""A tunnel that still responds this long after its node failed shows that the host is up."""
_K = CauseKind
_STATES: Final = {
    _K.DISK_FULL: ("the disk of node {} is full", "the disk of node {} was full"),
    _K.NODE_DOWN: ("node {} is unreachable", "node {} was unreachable"),
    _K.ENGINE_DOWN: ("Docker on node {} is not available", "Docker on node {} was not available"),
    _K.NETWORK_BLOCKED: ("the tunnel to node {} is blocked", "the tunnel to node {} was blocked"),
    _K.OUT_OF_MEMORY: ("node {} is out of memory", "node {} was out of memory"),
}
_UNDERSIZED: Final = ("the tunnel to node {} loses large packets", "the tunnel to node {} lost large packets")


class HostState(msgspec.Struct, frozen=True, kw_only=True):
    """A node as this one sees it now. `has_tunnel` means that its kernel responds through the tunnel."""

    node: NodeId
    name: str
    gone_since_ms: int | None = None
    lacks_engine: bool = False
    has_tunnel: bool = False
    tunnel_port: int | None = None
    is_voter: bool = False


class HostFault(msgspec.Struct, frozen=True, kw_only=True):
    """One fault, which has ended if it has `until_ms`. `peers` are the other ends of the blocked tunnels."""

    kind: CauseKind
    host: HostState
    since_ms: int
    until_ms: int | None = None
    alert: str = ""
    peers: tuple[HostState, ...] = ()
    is_undersized: bool = False
    """Whether the tunnels lose only large packets."""

    @property
    def text(self) -> str:
        """A statement of the fault."""
        states = _UNDERSIZED if self.is_undersized else _STATES[self.kind]
        return states[self.until_ms is not None].format(self.host.name)

    @property
    def cause(self) -> PossibleCause:
        """The fault as the cause of a service's failure."""
        command = "orca nodes" if self.kind is _K.NODE_DOWN else "orca doctor"
        return observed(self.text, "the service depends on it", command, self.kind)

    @property
    def stops_replicas(self) -> bool:
        """Whether no container on the host can be relied on."""
        return self.kind in {_K.NODE_DOWN, _K.ENGINE_DOWN}


def host_faults(
    alerts: Sequence[AlertView], events: Sequence[NodeEvent], hosts: Sequence[HostState]
) -> tuple[HostFault, ...]:
    """Return the current faults, then those that ended; the newest first.

    The hosts' state adds faults without an alert: before it fires, and for a caller that may not see it.
    """
    found = list(_reported(alerts, events, hosts))
    known = {(one.kind, one.host.node) for one in found if one.until_ms is None}
    for host in hosts:
        if host.gone_since_ms is not None and (_K.NODE_DOWN, host.node) not in known:
            found.append(HostFault(kind=_K.NODE_DOWN, host=host, since_ms=host.gone_since_ms))
        elif host.lacks_engine and (_K.ENGINE_DOWN, host.node) not in known:
            found.append(HostFault(kind=_K.ENGINE_DOWN, host=host, since_ms=0))
    return tuple(sorted(found, key=lambda one: (one.until_ms is not None, -one.since_ms)))


def specific_cause(fault: HostFault, now_ms: int) -> PossibleCause | None:
    """Return a cause for the fault's own alert that says more than its rule does."""
    host = fault.host
    between = f"between {host.name} and {', '.join(one.name for one in fault.peers)}"
    if fault.is_undersized:
        cause, because = f"the path {between} has a smaller MTU than the hosts", "only large packets are lost"
    elif fault.kind is _K.NETWORK_BLOCKED:
        port = "the tunnel's UDP port" if host.tunnel_port is None else f"UDP port {host.tunnel_port}"
        cause = f"a firewall blocks {port} {between}"
        because = "the nodes still exchange gossip"
    elif fault.kind is _K.NODE_DOWN and fault.until_ms is None and host.has_tunnel:
        if now_ms - fault.since_ms < PROBED_MS:
            return None
        cause = "its Orca daemon is stopped, hung or cut off, while the host is up"
        return observed(cause, "its tunnel responds", "orca doctor", fault.kind)
    else:
        return None
    return PossibleCause(cause=cause, because=because, command="orca doctor", kind=fault.kind)


def _reported(
    alerts: Sequence[AlertView], events: Sequence[NodeEvent], hosts: Sequence[HostState]
) -> Iterator[HostFault]:
    by_id = {one.node: one for one in hosts}
    for alert in alerts:
        spec = SPECS[alert.rule]
        figure = ""
        if spec.host_fault is _K.NETWORK_BLOCKED:
            figure, ends = _tunnel_ends(alert, events, hosts)
        else:
            ends = [by_id[one] for one in alert.nodes[:1] if one in by_id]
        if spec.host_fault is not None and ends:
            hold_s = spec.thresholds[0].hold_s if spec.host_fault is _K.NETWORK_BLOCKED else spec.hold_s
            yield HostFault(
                kind=spec.host_fault,
                host=ends[0],
                since_ms=alert.since_ms - int(hold_s * 1000),
                until_ms=alert.resolved_at_ms,
                alert=alert.id,
                peers=tuple(ends[1:]),
                is_undersized=figure == TUNNEL_UNDERSIZED,
            )


def _tunnel_ends(
    alert: AlertView, events: Sequence[NodeEvent], hosts: Sequence[HostState]
) -> tuple[str, list[HostState]]:
    """Return the metric of the worse fault, and the host with the most such tunnels followed by their other ends."""
    by_id, by_name = {one.node: one for one in hosts}, {one.name: one for one in hosts}
    last = {
        (one.figure, (by_name[one.subject], by_id[one.node])): one.kind
        for one in events
        if one.figure in {TUNNEL_DOWN, TUNNEL_UNDERSIZED} and one.node in by_id and one.subject in by_name
        if one.at_ms >= alert.since_ms
    }
    faulty = [key for key, kind in last.items() if kind is EventKind.FIGURE_EXCEEDED] or list(last)
    if not faulty:
        return "", []
    worse = TUNNEL_DOWN if any(figure == TUNNEL_DOWN for figure, _ in faulty) else TUNNEL_UNDERSIZED
    # Tunnels recover one by one, so the ones that already have still show whose firewall it is.
    pairs = [pair for figure, pair in last if figure == worse]
    counts = Counter(end for pair in pairs for end in pair)
    root = max((end for figure, pair in faulty if figure == worse for end in pair), key=counts.__getitem__)
    peers = {end for pair in pairs if root in pair for end in pair} - {root}
    return worse, [root, *sorted(peers, key=lambda one: one.name)]
