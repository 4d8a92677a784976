"""Plan a drain by running the scheduler on a copy of the state, so that it promises no move that cannot happen."""

from consensus.scheduler.failover.switchover import switchovers_left
from consensus.scheduler.forecast import Forecast
from consensus.scheduler.moves.volume_drain import volumes_left
from consensus.scheduler.placement_explanation import explain_pending_move, node_name, remaining_on_node
from consensus.state.commands import DrainNode
from node.core.state.plan_digests import plan_digest
from orca.model.ids import display_name
from orca.model.projects.views import ActionPlan
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.spec.job_derivation import is_run
from orca.model.wording import PlanText


def drain_plan(forecast: Forecast, command: DrainNode) -> ActionPlan:
    """Return what becomes of each replica on the node. This changes `forecast`, and is slow in a large cluster."""
    state, node = forecast.state, command.node
    listed = remaining_on_node(forecast.situation(), forecast.planner.fleet, node)
    replicas = [state.allocations[replica.allocation] for replica in listed]
    replicas = [replica for replica in replicas if replica.desired is DesiredStatus.RUNNING]

    forecast.drain(command)
    situation = forecast.situation()
    staying = {replica.allocation for replica in remaining_on_node(situation, forecast.planner.fleet, node)}
    rows = []
    for replica in replicas:
        if replica.id in staying:
            record = state.services[replica.service]
            outcome = f"stays for now: {explain_pending_move(situation, forecast.planner.fleet, record, replica)}"
        elif (successor := _successor(forecast, replica)) is not None:
            outcome = f"moves to {node_name(situation, successor.node)}"
        else:
            outcome = "stops"
        rows.append((f"{display_name(replica.service)}.{replica.slot + 1}", outcome))

    volumes = list(switchovers_left(situation, node))
    if command.with_volumes:
        volumes += volumes_left(situation, node)
    leaving = sum(replica.id not in staying for replica in replicas)
    text = PlanText(
        effect=f"cordons {node_name(situation, node)}; {leaving} of its {len(replicas)} replicas can leave now",
        columns=("Replica", "Outcome"),
        rows=tuple(rows),
        lines=tuple(f"{volume.volume}: {volume.reason}" for volume in volumes if not volume.is_stuck),
        warnings=tuple(f"{volume.volume}: {volume.reason}" for volume in volumes if volume.is_stuck),
    )

    # Runs come and go, and the targets change with the load of the nodes. Neither must outdate the plan.
    lasting = (replica for replica in replicas if not is_run(state.services[replica.service].spec))
    outcomes = [(replica.service, replica.slot, replica.id in staying) for replica in lasting]
    return ActionPlan(text=text, digest=plan_digest(node, command.with_volumes, outcomes))


def _successor(forecast: Forecast, replica: Allocation) -> Allocation | None:
    """Return the replica that has taken the slot of `replica` on another node."""
    if forecast.state.services[replica.service].spec.is_global:
        return None
    others = (other for other in forecast.active(replica.service) if other.node != replica.node)
    return next((other for other in others if other.slot == replica.slot), None)
