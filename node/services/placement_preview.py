"""Add the predicted placement to the plan of a deploy, with warnings where it differs from a single host. No I/O."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from consensus.scheduler.forecast import Forecast
from consensus.scheduler.placement.feasible import check_node
from consensus.state.commands import PutServices
from consensus.state.queries.services.host_ties import host_tie, uses_engine_socket
from orca.model.deploys.plans import ServicePlan
from orca.model.deploys.requests import ChangeAction
from orca.model.ids import NodeId, ServiceId, display_name
from orca.model.ingress.published_ports import is_on_every_node


def with_placements(
    forecast: Forecast, command: PutServices, plans: Sequence[ServicePlan]
) -> tuple[tuple[ServicePlan, ...], tuple[str, ...]]:
    """Return `plans` with the placements that `command` leads to, and the warnings."""
    by_service = {one.service: one for one in plans}
    entries = {}
    for entry in command.entries:
        plan, record = by_service[entry.spec.id], forecast.state.services.get(entry.spec.id)
        if plan.action is not ChangeAction.NOTHING:
            template = "planned" if record is None or plan.replaces_copies else record.current.template
            entries[plan.service] = replace(entry, template=template)
    if not entries:
        return tuple(plans), ()
    removed = [one.service for one in plans if one.action is ChangeAction.REMOVE]
    forecast.deploy(replace(command, entries=tuple(entries.values())), removed)
    placed = (
        replace(one, placements=forecast.placements(one.service)) if one.service in entries else one for one in plans
    )
    warnings = (text for one in entries for text in _warnings(forecast, by_service[one], command.node))
    return tuple(placed), tuple(warnings)


def _nodes(forecast: Forecast, service: ServiceId) -> set[str]:
    return {forecast.planner.fleet.by_id[one.node].facts.name for one in forecast.replicas(service)}


def _warnings(forecast: Forecast, plan: ServicePlan, here: NodeId | None) -> Iterator[str]:
    state, fleet = forecast.state, forecast.planner.fleet
    spec, name, nodes = state.services[plan.service].spec, display_name(plan.service), _nodes(forecast, plan.service)
    if not nodes or len(state.nodes) < 2:
        return
    where = ", ".join(sorted(nodes))
    own_ports = tuple(port for port in spec.ports if not is_on_every_node(spec, port))
    tie = host_tie(replace(spec, ports=own_ports))
    if tie is not None and plan.action is ChangeAction.CREATE and here in fleet.by_id:
        site = fleet.by_id[here]
        if site.facts.name not in nodes:
            refusal = check_node(spec, site, fleet.usage(here))
            why = "its data, its address or a service that it needs is there" if refusal is None else refusal.reason
            yield f"{name} {tie.reason} on {where}, not on {site.facts.name}: {why}"
        elif tie.is_strict:
            yield f"{name} {tie.reason}, so it runs only on {where}; set its placement to let it fail over"
    if uses_engine_socket(spec) and not spec.is_global:
        yield f"{name} uses the Docker socket, so it sees only the containers on its own node ({where})"
    if apart := [
        one.name for one in fleet.groups.of(spec) if (other := _nodes(forecast, one.id)) and not other & nodes
    ]:
        yield (
            f"{name} shares files or a network with static addresses with {', '.join(apart)}, but does not run on the "
            "same node; check their placement and where their data is"
        )
