"""Rollout setups shared by the scheduler tests."""

from typing import Any

from orca.model.ids import ServiceName
from orca.model.replicas.allocation import DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.spec.service import (
    DependencyCondition,
    DependencySpec,
    HttpCheck,
    ProbeSpec,
    RestartPolicy,
    RestartSpec,
)
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World

PROBED: dict[str, Any] = {"readiness": ProbeSpec(check=HttpCheck(path="/"))}
NEVER = RestartSpec(policy=RestartPolicy.NEVER)


def wanted(world: World, service: str = "default/web") -> list[tuple[int, str]]:
    """Slot and template of the replicas that are to run."""
    allocations = world.copies(service)
    return [(one.slot, one.template) for one in allocations if one.desired is DesiredStatus.RUNNING]


def rolled_out(**fields: Any) -> World:
    """`web:1` runs and serves everywhere."""
    world = World()
    world.put(make_spec(**{**PROBED, **fields}))
    world.settle()
    assert world.record().rollout.state is RolloutState.COMPLETED
    return world


def depends(condition: DependencyCondition) -> dict[str, Any]:
    return {"depends_on": (DependencySpec(service=ServiceName("db"), condition=condition),)}
