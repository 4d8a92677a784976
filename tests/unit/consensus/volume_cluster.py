"""A scheduled cluster of four nodes, whose volumes the test moves by proposing what the nodes would."""

from consensus.state.commands import Change
from consensus.state.commands.volume_transfers import (
    BeginSwitch,
    FinishMove,
    MoveVolume,
    PromoteFileStandby,
    ReportCleanup,
    ReportRefresh,
    SetFileStandby,
    SwitchOwner,
)
from consensus.state.queries.volumes.groups import group_of, owners
from consensus.state.records.volume_transfers import Cleanup
from orca.model.spec.service import MountSpec
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import make_node
from tests.unit.node.app_data.volumes.cluster import Cluster

A, B, C, D = "n-a", "n-b", "n-c", "n-d"
DATA, WAL = "default/data", "default/wal"
PHASES = ("copying", "switching", "starting", "done")


def mount(name, **fields):
    return MountSpec(target=f"/{name}", source=name, **fields)


def database(*volumes, name="web", **fields):
    mounts = tuple(mount(one) if isinstance(one, str) else one for one in volumes or ("data",))
    return make_spec(name, mounts=mounts, **fields)


class VolumeCluster(Cluster):
    @classmethod
    def running(cls, *specs, upgraded=True):
        """By default one database, which is placed on A."""
        specs = specs or (database(),)
        cluster = cls(nodes=tuple(map(make_node, "abcd")))
        if not upgraded:
            cluster.state.schema = 1
        # A volume gets a second writer only from a deploy that names both.
        for count in range(1, len(specs) + 1):
            cluster.deploy(*specs[:count])
        return cluster

    def deploy(self, *specs):
        outcome = self.put(*specs)
        assert not outcome.error, outcome.message
        self.settle()

    def propose(self, kind, **fields):
        stamp = self._stamp() if issubclass(kind, Change) else {"at_ms": self.at_ms}
        return self.apply(kind(**stamp, **fields))

    def do(self, kind, **fields):
        """Apply a command that must succeed, without planning."""
        outcome = self.propose(kind, **fields)
        assert not outcome.error, outcome.message

    def refusal(self, kind, **fields):
        """Apply a command that must be rejected without a change, and return its code and message."""
        before = self.image()
        outcome = self.propose(kind, **fields)
        assert outcome.error
        assert self.image() == before
        return f"{outcome.error}: {outcome.message}"

    def move(self, until, *, name="m1", volume=DATA, source=A, target=B):
        """Take a new move to the beginning of phase `until`."""
        self.do(MoveVolume, volume=volume, move=name, source=source, target=target)
        if until != "copying":
            self.do(BeginSwitch, move=name)
        if until in {"starting", "done"}:
            self.settle()
            self.switch(name)
        if until == "done":
            self.settle()
            self.do(FinishMove, move=name, is_proven=True)

    def switch(self, name="m1", **fields):
        fingerprints = dict.fromkeys(sorted(self.state.volume_moves[name].volume_ids), "moved")
        self.do(SwitchOwner, **{"move": name, "fingerprints": fingerprints, **fields})

    def set_standby(self, *, name="s1", volume=DATA, source=A, target=B, is_refreshed=True):
        self.do(
            SetFileStandby,
            volume=volume,
            standby=name,
            source=source,
            target=target,
            interval_ms=60_000,
            pause_max_ms=500,
        )
        if is_refreshed:
            self.refresh(name)

    def refresh(self, name="s1", **fields):
        self.do(ReportRefresh, standby=name, request=self.state.standbys[name].requests, data_at_ms=77, **fields)

    def begin_promotion(self, name="p1", standby="s1"):
        self.do(PromoteFileStandby, volume=DATA, standby=standby, move=name)

    def clean_up(self):
        for one in list(self.state.leftovers.values()):
            if one.action is not Cleanup.KEEP:
                self.do(ReportCleanup, leftover=one.key, place="/aside" if one.action is Cleanup.SET_ASIDE else "")

    def owners(self, volume=DATA):
        return owners(self.state.volumes.get(volume))

    def group(self, volume=DATA, node=A):
        return group_of(self.state, volume, node)

    def move_phase(self, name="m1"):
        return self.state.volume_moves[name].phase.value

    def leftovers(self):
        return [(one.action.value, one.node) for one in self.state.leftovers.values()]
