"""A cluster whose fake pools do at once what the groups of failing-over projects say."""

from msgspec.structs import replace

from consensus.scheduler.planner import make_plan
from consensus.state.commands import AdmitNode
from consensus.state.commands.base import SCHEMA
from consensus.state.records.failover import FailoverPhase
from consensus.verdict.views import views_with_protection
from node.services.views import service_view
from orca.model.failover.reports import ChangeReport, CopyReport, PoolReport, SnapshotId
from orca.model.failover.settings import FailoverSpec
from orca.model.postgres import Priority
from orca.model.replicas.allocation import DesiredStatus, Phase
from orca.model.services.views import ServicesReply
from orca.model.spec.service import MountSpec, RouteSpec
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import make_node
from tests.support.node.scheduling import Admitted

ROOM_BYTES = 10 * 2**30
SETTING = FailoverSpec()
ALONE = FailoverSpec(prefer=Priority.AVAILABILITY)
"""The only setting that a cluster of one node accepts."""


def app(name="web", volume="data", failover=SETTING, **fields):
    mounts = fields.pop("mounts", (MountSpec(target="/data", source=volume),) if volume else ())
    fields.setdefault("routes", (RouteSpec(domain=f"{name}.test", port=80),) if mounts else ())
    return replace(make_spec(name, **fields), project="shop", mounts=mounts, failover=failover)


class FailoverWorld(Admitted):
    """`faults` override the fields of a node's `CopyReport`, and `pools` those of its `PoolReport`, by node name."""

    newest = None
    """The standby that is ahead of the others when an owner fails."""

    @classmethod
    def running(cls, *specs, nodes="abc", schema=SCHEMA, arm="", **pools):
        machines = {name: "aarch64" if name in arm else "x86_64" for name in nodes}
        world = cls.empty([replace(make_node(name), architecture=machines[name]) for name in nodes], schema, **pools)
        outcome = world.put(*(specs or (app(),)))
        assert not outcome.error, outcome.message
        world.run()
        return world

    @classmethod
    def empty(cls, nodes, schema=SCHEMA, **pools):
        world = cls(nodes=tuple(nodes))
        world.faults, world.pools = {}, pools
        world.state.schema = schema
        world.report_pools()
        return world

    @property
    def group(self):
        return self.state.failover["shop"]

    def set_witness(self, name, is_witness=True):
        """Change the role of a node. Return why that was rejected, if it was."""
        outcome = self.apply(AdmitNode(node=f"n-{name}", name=name, at_ms=self.at_ms, is_witness=is_witness))
        if not outcome.error:
            role = {"is_witness": is_witness, "accepts_work": not is_witness}
            self.nodes = tuple(replace(node, **role) if node.name == name else node for node in self.nodes)
        return outcome.message

    def view(self):
        (view,) = views_with_protection(self.situation())
        return view

    def services(self):
        views = tuple(service_view(self.state, record, self.statuses, "") for record in self.state.services.values())
        return ServicesReply(
            observation=self.observation(), services=views, failover=views_with_protection(self.situation())
        )

    def order(self, command, **fields):
        outcome = self.apply(command(**self._stamp(), **fields))
        assert not outcome.error, outcome.message
        self.report_pools()

    def run(self, seconds=6):
        for _ in range(seconds + 1):
            for _ in range(100):
                if not self.plan_once():
                    break
            self.at_ms += 1000
        self.at_ms -= 1000

    def plan_once(self):
        self.report_pools()
        command = make_plan(self.state, self.observed, self.at_ms, self.ids).command
        if command is None:
            return False
        assert not self.apply(command).error
        for one in self.state.allocations.values():
            if one.node not in self.departed:
                is_wanted = one.desired is DesiredStatus.RUNNING
                self.report(one.id, Phase.RUNNING if is_wanted else Phase.STOPPED, is_ready=is_wanted)
        for forgotten in self.statuses.keys() - self.state.allocations.keys():
            del self.statuses[forgotten]
        self.report_pools()
        return True

    def report_pools(self):
        self.nodes = tuple(replace(node, pool=self._pool(node)) for node in self.nodes)

    def _pool(self, node):
        groups = [group for group in self.state.failover.values() if node.id in group.members]
        copies = {
            group.project: replace(self._copy(group, node.id), **self.faults.get(node.name, {})) for group in groups
        }
        return replace(PoolReport(room_bytes=ROOM_BYTES, copies=copies), **self.pools.get(node.name, {}))

    def _copy(self, group, node):
        report = CopyReport(group=group.id, version=group.version, mount=f"mount-{node}", has_data=True)
        if group.phase is FailoverPhase.ELECTING:
            return replace(
                report,
                final=SnapshotId(group.epoch, 8 if node == self.newest and not group.is_switching_over else 7),
                final_at_ms=min(self.departed.values(), default=self.at_ms) - 3000,
            )
        if node != group.owner:
            return report
        following = tuple(other for other in group.standbys if other not in self.departed)
        return replace(
            report,
            following=following,
            is_confirmed=any(other in following for other in group.synchronous),
            has_stepped_down=group.phase is FailoverPhase.STEPPING_DOWN,
            change=group.change and ChangeReport(change=group.change.id, is_switched=group.change.is_switching),
        )


class PlanningClient:
    """An API client after each of whose reads the scheduler makes one plan."""

    def __init__(self, world):
        self.world = world

    async def services(self, project=None):
        reply = self.world.services()
        self.world.plan_once()
        return reply
