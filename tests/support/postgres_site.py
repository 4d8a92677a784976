"""A replicated database on the simulator's hosts, which check every commit."""

import pytest

from consensus.state.commands import PutServices, SpecEntry
from consensus.state.queries.replicated_data.postgres_status import describe_problem
from orca.model.postgres import PostgresSpec
from orca.model.spec.service import MountSpec
from simulations.postgres.cluster import Cluster
from simulations.postgres.host import SERVICE
from simulations.world import World
from tests.support.consensus.desired_state import make_spec, template


def database(name="db", image="postgres:17", **fields):
    return make_spec(name, image, mounts=(MountSpec(target="/data", source="data"),), **fields)


class Site(Cluster):
    def __init__(self, size, is_replicated=True, has_witness=False, **settings):
        self.world = World(1)
        super().__init__(self.world, size, pytest.fail)
        if has_witness:
            self.declare_witness(f"n{size}")
        self.spec = database(postgres=PostgresSpec(**settings) if is_replicated else None)
        self.tick()
        self.rejection = self.deploy(self.spec)
        self.wait(30)

    def command(self, kind, **fields):
        return self.commit(kind(request_id=self.fresh(), at_ms=self.wall(), actor="test", **fields))

    def deploy(self, *specs, **fields):
        entries = tuple(SpecEntry(spec=one, template=template(one)) for one in specs)
        return self.command(PutServices, entries=entries, **fields)

    def wait(self, seconds):
        self.world.run(self.world.now + seconds)

    def accepts_writes(self, after_s=40):
        self.wait(after_s)
        before = len(self.acknowledged)
        self.wait(5)
        return len(self.acknowledged) > before

    def power_off(self, *nodes):
        for node in nodes:
            self.hosts[node].container, self.hosts[node].has_power = None, False

    @property
    def group(self):
        return self.state.postgres[SERVICE]

    @property
    def standbys(self):
        return sorted(self.group.members.keys() - {self.group.primary})

    @property
    def problem(self):
        return describe_problem(self.state, SERVICE, self.reports())
