"""Find the published ports that clients cannot reach on some nodes. No I/O."""

from collections.abc import Iterable, Iterator

from consensus.scheduler.context import SchedulingContext
from orca.model.failover.protection import GapKind, ProtectionGap
from orca.model.nodes.facts import ClosedPort, NodeFacts
from orca.model.spec.service import ServiceSpec


def closed_port_gaps(situation: SchedulingContext, specs: Iterable[ServiceSpec]) -> Iterator[ProtectionGap]:
    """Yield a gap for each port of `specs` that live nodes report as closed."""
    return gaps_on_nodes((site.facts for site in situation.places.sites.values()), specs)


def gaps_on_nodes(reports: Iterable[NodeFacts], specs: Iterable[ServiceSpec]) -> Iterator[ProtectionGap]:
    """Yield a gap for each port of `specs` that is closed in `reports`. Nodes with the same cause share one."""
    nodes: dict[ClosedPort, list[str]] = {}
    for facts in reports:
        for closed in facts.closed_ports:
            nodes.setdefault(closed, []).append(facts.name)

    for spec in specs:
        for closed, names in nodes.items():
            if closed.port in spec.relayed_ports:
                problem = f"port {closed.port} of {spec.name} is closed on {', '.join(sorted(names))}: {closed.reason}"
                yield ProtectionGap(kind=GapKind.PORT, problem=problem, fix=closed.fix)
