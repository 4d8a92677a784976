"""A replica stops only after those that depend on it."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import DrainNode
from consensus.state.commands.services_and_plans import RemoveServices
from consensus.state.queries.services.stop_order import KILL_S, stop_time_s
from node.core.services.permit import NO_PERMIT, Permit
from node.core.state.observed_state import ObservedTable
from node.workloads.reconciler.events_and_effects import Action, HealthVerdict
from node.workloads.stop_order import StopOrder, local_dependants
from orca.model.ids import ServiceName
from orca.model.replicas.allocation import DesiredStatus, Phase
from orca.model.spec.job_derivation import one_off_of
from orca.model.spec.service import DependencySpec, PlacementSpec
from tests.support.consensus.desired_state import make_spec
from tests.support.node.scheduling import Admitted
from tests.unit.node.workloads.reconciler.model_world import World, make_assignment

SUSPENDED = Permit(must_wait=True, is_suspended=True)


def service(name, node, *dependencies, **fields):
    depends_on = tuple(DependencySpec(service=ServiceName(other), is_required=False) for other in dependencies)
    return make_spec(name, placement=PlacementSpec(node=node), depends_on=depends_on, **fields)


CHAIN = (service("queue", "a"), service("worker", "b", "queue"), service("web", "a", "worker"), service("cache", "a"))


class Project:
    """Each node has its own `StopOrder`, and all see the same statuses."""

    def __init__(self, *specs):
        self.world = Admitted()
        self.world.put(*specs)
        self.world.settle()
        self.observed = ObservedTable()
        self.orders = {node.id: StopOrder(node.id, self.observed) for node in self.world.nodes}
        self.local_stops = {}
        self.permits = {}
        self.now = 0.0
        for node in self.world.nodes:
            self.observed.put_node(node)

    def replica(self, name):
        (replica,) = self.world.copies(f"default/{name}")
        return replica

    def down(self):
        assert not self.world.apply(RemoveServices(project="default", **self.world._stamp())).error

    def due(self):
        """Return the services whose replicas may stop now, and have yet to."""
        for status in self.world.statuses.values():
            self.observed.put_status(status)
        names = set()
        for node, order in self.orders.items():
            own = self.world.state.allocation_table.of_node(node)
            local_stops = {name: stop for name, stop in self.local_stops.items() if name in own}
            permits = order.restrict(self.world.state, self.permits, local_stops, self.now)
            for replica in own.values():
                permit = permits.get(replica.id, NO_PERMIT)
                must_stop = permit.is_suspended or permit.is_over or replica.desired is DesiredStatus.STOPPED
                if must_stop and not permit.is_needed and self.world.phase(replica) is Phase.RUNNING:
                    names.add(replica.service.partition("/")[2])
        return names

    def waves(self):
        waves = []
        while due := self.due():
            waves.append(due)
            for name in due:
                replica = self.replica(name)
                if replica.id in self.local_stops:
                    self.world.report(replica.id, Phase.PENDING, is_suspended=True)
                else:
                    self.world.report(replica.id, Phase.STOPPED)
            self.world.think_all()
        return waves


@pytest.mark.parametrize("how", ["down", "prune", "stop"])
def test_chain_stops_from_its_end_across_nodes(how):
    project = Project(*CHAIN)
    if how == "down":
        project.down()
    elif how == "prune":
        project.world.put(service("other", "a"), prune=("default",))
    else:
        for spec in CHAIN:
            project.world.stop(spec.id)
        project.world.think_all()
    assert project.waves() == [{"web", "cache"}, {"worker"}, {"queue"}]


def test_chain_leads_through_a_service_without_replicas():
    project = Project(service("db", "a"), service("migrate", "a", "db", replicas=0), service("web", "b", "migrate"))
    project.down()
    assert project.waves() == [{"web"}, {"db"}]


def test_run_stops_before_what_its_service_depends_on():
    web = service("web", "a", "db", replicas=0)
    project = Project(service("db", "a"), web)
    project.world.put(one_off_of(web, "web", "1"))
    project.world.think_all()
    project.world.make_ready(project.replica("web-run-1").id)
    project.down()
    assert project.waves() == [{"web-run-1"}, {"db"}]


def test_dependant_that_keeps_running_is_not_awaited():
    project = Project(*CHAIN)
    project.world.stop("default/queue")
    project.world.think_all()
    assert project.due() == {"queue"}

    project.world.stop("default/worker")
    project.world.think_all()
    assert project.due() == {"queue", "worker"}, "a stop that has begun goes on"


def test_rollout_does_not_wait_for_a_stopping_dependant():
    project = Project(service("queue", "a", deploy={"max_unavailable": 1}), service("worker", "b", "queue"))
    project.world.stop("default/worker")
    project.world.restart_in_place("default/queue")
    project.world.think_all()
    assert project.due() == {"queue", "worker"}


def test_deadline_of_a_drain_keeps_the_order():
    project = Project(service("queue", "a"), service("worker", "a", "queue"))
    world = project.world
    assert not world.apply(DrainNode(node="n-a", deadline_at_ms=world.at_ms, **world._stamp())).error
    world.think_all()
    assert project.waves() == [{"worker"}, {"queue"}]


@pytest.mark.parametrize("fault", ["dead node", "hung engine", "no report", "lost permit"])
def test_dependant_that_cannot_stop_does_not_block(fault):
    project = Project(*CHAIN[:2])
    project.down()
    project.now = stop_time_s(CHAIN[1])
    assert project.due() == {"worker"}

    if fault == "dead node":
        project.observed.drop_node("n-b")
    elif fault == "hung engine":
        project.world.report(project.replica("worker").id, Phase.RUNNING, is_unknown=True)
    elif fault == "no report":
        project.now += stop_time_s(CHAIN[1]) + KILL_S
    else:
        project.permits = {project.replica("queue").id: Permit(is_over=True)}
    assert "queue" in project.due()


def test_host_that_shuts_down_stops_its_own_dependants_in_order():
    project = Project(
        service("db", "a"), service("api", "a", "db"), service("web", "a", "api"), service("x", "b", "db")
    )
    dependants = local_dependants(project.world.state, "n-a")
    project.local_stops = {replica.id: SUSPENDED for replica in dependants}
    assert project.waves() == [{"web"}, {"api"}]


def test_needed_replica_stays_ready_until_its_turn():
    world = World()
    running = make_assignment("a")
    world.assign(running)
    world.settle()
    world.verdict("a", HealthVerdict.READY)

    stopping = make_assignment("a", desired=DesiredStatus.STOPPED)
    world.assign(replace(stopping, permit=Permit(is_needed=True, must_wait=True)))
    world.settle()
    assert world.statuses["a"].is_ready
    world.assign(stopping)
    assert world.in_flight["a"].action is Action.DRAIN
