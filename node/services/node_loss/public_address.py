"""Predict whether clients still find the cluster's domains after a node is lost. No I/O."""

import math
from collections.abc import Iterator

from consensus.state.queries.witnesses import witnesses
from node.core.ingress.public_address.forecast import AddressKind, forecast_address
from node.services.node_loss.scenario import Scenario
from orca.model.events import Severity
from orca.model.nodes.loss import LossImpact, LossTopic
from orca.model.units import format_duration


def address_impacts(scenario: Scenario) -> Iterator[LossImpact]:
    """Yield the effect on each public domain. An unmanaged one is only a warning: it may have a load balancer."""
    state = scenario.state
    others_on_host = scenario.lost - {scenario.node}
    nodes = {node: facts for node, facts in scenario.facts.observed.nodes.items() if node not in others_on_host}
    if scenario.node in witnesses(state):
        return  # no client goes there
    specs = (one.spec for one in state.services.values() if not one.is_stopped)
    for project, domain in sorted({(spec.project, one.domain or "") for spec in specs for one in spec.routes}):
        found = forecast_address(state, nodes, domain or None, scenario.node, has_quorum=scenario.keeps_quorum)
        if domain.rpartition(".")[2] == "localhost" or found.outage_s == 0:
            continue
        down_s = math.ceil(found.outage_s or 0)
        stays_down = not down_s and found.kind is not AddressKind.UNMANAGED
        effect = f"is disrupted for up to {format_duration(down_s)}" if down_s else "does not follow the other nodes"
        yield LossImpact(
            topic=LossTopic.ADDRESS,
            severity=Severity.ERROR if stays_down else Severity.WARNING,
            subject=domain or f"the address of project {project}",
            project=project,
            message=f"{effect}: {found.message}",
            fix=found.fix,
            down_s=down_s,
            stays_down=stays_down,
        )
