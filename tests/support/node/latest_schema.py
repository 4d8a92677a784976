"""An in-memory cluster with a scheduler, on the latest state schema."""

from consensus.state.commands import RaiseSchema
from consensus.state.commands.base import SCHEMA
from tests.support.node.scheduling import Admitted


class Upgraded(Admitted):
    @classmethod
    def running(cls, *specs, schema=SCHEMA):
        cluster = cls()
        cluster.state.schema = schema
        cluster.deploy(*specs)
        return cluster

    def upgrade(self, schema=SCHEMA):
        if self.state.schema < schema:
            self.order(RaiseSchema, to=schema)

    def order(self, command, **fields):
        outcome = self.apply(command(**self._stamp(), **fields))
        assert not outcome.error, outcome.message
        return outcome

    def deploy(self, *specs, **fields):
        outcome = self.put(*specs, **fields)
        assert not outcome.error, outcome.message
        self.settle()
        return outcome
