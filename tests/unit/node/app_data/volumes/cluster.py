"""An in-memory cluster of three nodes, and specs with each kind of storage."""

from msgspec.structs import replace

from consensus.state.commands import RaiseSchema, RemoveNode
from consensus.state.commands.base import SCHEMA
from orca.model.replicas.allocation import DesiredStatus
from orca.model.spec.service import MountKind, MountSpec
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import make_node
from tests.support.node.scheduling import Admitted

KINDS = ("named", "image", "bind")


def bind(source, target="/data", **fields):
    return MountSpec(target=target, kind=MountKind.BIND, source=source, **fields)


def stateful(kind, version=1, **fields):
    spec = make_spec(image=f"web:{version}", **fields)
    if kind == "image":
        return replace(spec, source=replace(spec.source, digest=f"sha256:{version:064}", volumes=("/data", "/tmp")))
    return replace(spec, mounts=(bind("/srv/pg") if kind == "bind" else MountSpec(target="/data", source="data"),))


class Cluster(Admitted):
    @classmethod
    def running(cls, *specs, upgraded=True):
        cluster = cls(nodes=tuple(map(make_node, "abc")))
        if not upgraded:
            cluster.state.schema = 1
        assert not cluster.put(*specs).error
        cluster.settle()
        return cluster

    def upgrade(self):
        self.order(RaiseSchema, to=SCHEMA)

    def order(self, command, **fields):
        outcome = self.apply(command(**self._stamp(), **fields))
        assert not outcome.error, outcome.message
        self.settle()

    def remove_node(self, node):
        self.lose(node.removeprefix("n-"))
        self.order(RemoveNode, node=node, is_forced=True)

    def where(self, name="web"):
        return [one.node for one in self.copies(f"default/{name}") if one.desired is DesiredStatus.RUNNING]
