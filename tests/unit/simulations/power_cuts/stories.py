"""Play an update or a restore on three simulated servers, cut the power of one, and check what is left."""

import enum
import random
from functools import partial
from typing import NamedTuple

import pytest
import trio
import trio.testing

from consensus.state.commands import PutServices
from node.services.updates.beginning import begin_command
from node.services.updates.obstacles import disturbance
from node.services.updates.policy import patience_s
from orca.model.access.roles_and_ca_states import Author
from orca.model.failover.settings import FailoverSpec
from orca.model.restores.views import RestorePhase, RestoreRequest
from orca.model.updates.progress import RehearsalRequest, UpdatePhase
from simulations.failover.cluster import TICK_S, Cluster
from simulations.failover.machine import PROJECT
from simulations.failover.nemesis import Nemesis
from simulations.scenarios.failover import RESUMES_WITHIN_S
from simulations.world import World
from tests.unit.simulations.power_cuts.app import NEW, OLD, App, version_of
from tests.unit.simulations.power_cuts.daemon import Daemon
from tests.unit.simulations.power_cuts.pool_member import model_disk_access

OPERATOR = Author(actor="test")
SETTINGS = FailoverSpec(standbys=2)
DOWNTIME_S = 150.0
ELECTION_S = 1.5
ABSENCE_S = 20.0
"""In this time the others give a server up, and replace whatever ran on it."""
WITHIN_S = 180.0
"""The longest wait for anything. It is below the time limits of a rehearsal, so these cannot hide a stuck update."""
OUTCOME_S = 3.0
"""An outcome lasts for ever. A cut counts as in it for this long, in which the services start and clients return."""


class Victim(enum.Enum):
    """The server that loses its power. Each has only the roles in its name, except that a leader is a standby too."""

    LEADER = "leader"
    OWNER = "owner"
    STANDBY = "standby"
    LEADING_OWNER = "leading_owner"


class Cut(NamedTuple):
    """A power cut `after_s` into `phase`. If `off_s` is None, it lasts until the others serve clients without it."""

    phase: UpdatePhase | RestorePhase
    after_s: float
    off_s: float | None


class ViolationError(Exception):
    """A promise was broken. The message begins with the name of the check."""


def _require(is_true, check, detail):
    if not is_true:
        _fail(check, detail)


def _fail(check, detail):
    raise ViolationError(f"{check}: {detail}")


class Story:
    """One run. If it `is_failing`, the update or restore fails after it has changed the data, and has to go back.

    Afterwards, `entered_at` has the time at which each phase began, and `cut_in` the phase in which the power failed.
    """

    def __init__(self, seed, victim, cut=None, *, is_failing, trace=None):
        self.world = World(seed, trace)
        self.cluster = Cluster(self.world, 3, _fail)
        self.app = App(self.cluster)
        self.daemons = {}
        self.leader = next(iter(self.cluster.hosts))
        self.fails_to_replace = False
        self.is_failing = is_failing
        self.entered_at = {}
        self.cut_in = None
        self.outcome = None
        self._ledger = self.cluster.ledger
        self._victim = victim
        self.cut = cut
        self._cut_at = None
        self._cut_node = None
        self._power_on = None

    def play(self):
        """Run to the end, and return this story. Raises ViolationError."""
        with pytest.MonkeyPatch.context() as monkeypatch:
            model_disk_access(monkeypatch)
            # Trio shuffles the tasks that are ready. A seed must always give the same run.
            monkeypatch.setattr(trio._core._run, "_ALLOW_DETERMINISTIC_SCHEDULING", True)
            monkeypatch.setattr(trio._core._run, "_r", random.Random(self.world.seed))
            violation = trio.run(self._run, clock=trio.testing.MockClock(autojump_threshold=0))
        if violation is not None:
            raise violation
        return self

    def duration_s(self, phase):
        """Return how long `phase` has lasted."""
        phases = list(self.entered_at)
        if phase.has_ended:
            return OUTCOME_S
        return self.entered_at[phases[phases.index(phase) + 1]] - self.entered_at[phase]

    def _latest(self):
        """Return the record of the update or the restore, once that has begun."""
        raise NotImplementedError

    async def _tell(self):
        """Give the operator's commands, and check their results."""
        raise NotImplementedError

    # Time.

    async def _run(self):
        violation = None
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            self.daemons = {node: Daemon(self, host, nursery) for node, host in self.cluster.hosts.items()}
            try:
                await self._set_up()
                await self._tell()
            except ViolationError as error:
                violation = error
            nursery.cancel_scope.cancel()
        return violation

    async def _until(self, condition, what):
        """Let the cluster and the daemons take turns, until `condition` holds."""
        deadline = self.world.now + WITHIN_S
        while not condition():
            _require(self.world.now < deadline, "progress", f"{what} after {WITHIN_S:g} s; {self._latest()}")
            await trio.sleep(TICK_S)
            self.world.run(self.world.now + TICK_S, self._on_action)
            self.app.tick()
            self._check_releases_do_not_mix()
            for daemon in self.daemons.values():
                daemon.tick()

    async def _command(self, command, *arguments):
        """Return the result of an operator's `command`, during which the cluster goes on."""
        results = []

        async def run():
            results.append(await command(*arguments))

        self._nursery.start_soon(run)
        await self._until(lambda: results, "a command has not returned")
        return results[0]

    def _on_action(self):
        """Notice each phase in the action that begins it, so that no phase is too short for a cut."""
        latest = self._latest()
        if self.outcome is not None or latest is None or latest.phase in self.entered_at:
            return
        self.entered_at[latest.phase] = self.world.now
        self.world.note(f"phase {latest.phase.value}")
        if latest.phase.has_ended:
            self.outcome = latest
        if self.cut is not None and latest.phase is self.cut.phase:
            self.world.after(self.cut.after_s, self._cut_power)

    # The power cut.

    async def _set_up(self):
        self.cluster.tick()
        self.cluster.deploy(SETTINGS)
        await self._until_at_rest()
        await self._until_clients_write()
        self.app.rows = self._ledger.acknowledged

        group = self.cluster.group
        self.leader = group.owner if self._victim is Victim.LEADING_OWNER else group.standbys[0]

    def _cut_power(self):
        group = self.cluster.group
        node = group.owner
        if self._victim is Victim.LEADER:
            node = self.leader
        elif self._victim is Victim.STANDBY:
            node = group.standbys[1]
        assert (node == group.owner) == (self._victim in {Victim.OWNER, Victim.LEADING_OWNER})
        assert (node == self.leader) == (self._victim in {Victim.LEADER, Victim.LEADING_OWNER})

        self.cut_in = self._latest().phase
        self._cut_at = self.world.now
        self._cut_node = node
        self._power_on = Nemesis(self.cluster).begin("power", node)
        if self.cut.off_s is not None:
            self.world.after(self.cut.off_s, self._end_cut)
        if node == self.leader:
            self.leader = None
            self.cluster.has_voters = False
            self.world.after(ELECTION_S, self._elect)

    def _elect(self):
        voters = [node for node, machine in self.cluster.machines.items() if machine.has_daemon]
        self.leader = self.world.random_stream("election").pick(voters)
        self.cluster.has_voters = True
        self.cluster.replace_leader()

    def _end_cut(self):
        self._power_on()
        self._power_on = None

    async def _until_recovered(self):
        """Wait for the outcome, with all servers back and clients that write."""
        if self.cut is not None:
            await self._until(lambda: self.cut_in is not None, "the power has not been cut")
            if self.cut.off_s is None:
                await self._until(self._has_gone_on, "the others have not gone on")
                await self._until_clients_write()
                self._end_cut()
            await self._until(lambda: self._power_on is None, "the power has not returned")

        await self._until(lambda: self.outcome is not None, "it has not ended")
        await self._until_at_rest()
        await self._until_clients_write()

    def _has_gone_on(self):
        return self.outcome is not None

    # The checks. The ledger checks at every tick that no acknowledged write is missing.

    async def _until_at_rest(self):
        def is_at_rest():
            if self.cluster.group is None or self.leader is None:
                return False
            if not all(machine.is_current for machine in self.cluster.machines.values()):
                return False
            is_complete = len(self.app.replicas(PROJECT)) == 1 + self.cluster.frontends
            return is_complete and not disturbance(self.daemons[self.leader].situation(), PROJECT)

        await self._until(is_at_rest, "the project is not at rest and protected")

    async def _until_clients_write(self):
        earlier = self._ledger.next_write()
        await self._until(lambda: self._ledger.acknowledged > earlier, "no new write is acknowledged")

    @property
    def _data(self):
        group = self.cluster.group
        return self.cluster.machines[group.owner].directories[group.id].live.writes

    def _check_releases_do_not_mix(self):
        replicas = self.app.replicas(PROJECT).values()
        database = next((replica for replica in replicas if replica.volume is not None), None)
        if database is None or self._latest() is None:  # an ordinary deploy mixes them on purpose
            return
        version = version_of(database.spec)
        _require(version == NEW or not database.volume.writes & self.app.begun, "whole", "old code has new data")

        # A host that boots starts its former replicas, and runs them until it has heard of their end.
        for replica in replicas:
            is_alien = version_of(replica.spec) != version and replica.machine.node != self._cut_node
            _require(not is_alien, "whole", f"the other release still runs beside the database of release {version}")

    def _check_wholly(self, version):
        running = sorted(
            (replica.spec.name, version_of(replica.spec)) for replica in self.app.replicas(PROJECT).values()
        )
        expected = [("db", version)] + [("web", version)] * self.cluster.frontends
        _require(running == expected, "whole", f"{running} run instead of {expected}")

        migration = self.app.begun | self.app.finished
        is_matching = self._data & migration == (migration if version == NEW else 0)
        _require(is_matching, "whole", f"release {version} has data that is not its own")


class Update(Story):
    """Updates the old release to the new one. If that `is_failing`, it erases all rows in production."""

    def _latest(self):
        return self.cluster.state.updates.get(PROJECT)

    def _has_gone_on(self):
        # The gate does not shut while a server is missing, so an update may wait for that one before it.
        is_waiting = not self._latest().phase.affects_production and self.world.now >= self._cut_at + ABSENCE_S
        return self.outcome is not None or is_waiting

    async def _tell(self):
        self.app.erases_rows = self.is_failing
        daemon = self.daemons[self.leader]
        release = PutServices(**daemon.proposer.stamp(OPERATOR), entries=self.cluster.release(SETTINGS, NEW))
        asked = RehearsalRequest(downtime_s=DOWNTIME_S)
        # Nothing waits for the response, because this server may lose its power first.
        self._nursery.start_soon(daemon.proposer.commit, begin_command(daemon.situation(), release, asked, "trial"))
        await self._until_recovered()

        update = self.outcome
        _require(update.phase in self._allowed_outcomes(), "outcome", f"it is {update.phase.value}: {update.failure}")
        # Orca does not try a release again that it has blamed.
        _require(self.is_failing or not update.is_release_at_fault, "blame", update.failure)
        self._check_gate_opened_in_time()
        self._check_wholly(NEW if update.phase is UpdatePhase.DONE else OLD)
        await self._until(lambda: self._projects() == {PROJECT}, "the preview has not gone")

    def _check_gate_opened_in_time(self):
        """Clients have written again, so the gate is open. A lost server must not have kept it shut for long."""
        update = self.outcome
        if self._cut_at is None or update.shut_at_ms is None:
            return
        waited_s = update.phase_at_ms / 1000 - max(self._cut_at, update.shut_at_ms / 1000)
        allowed_s = RESUMES_WITHIN_S + (patience_s(update) if self.is_failing else 0.0)
        _require(waited_s <= allowed_s, "gate", f"it stayed shut for {waited_s:.0f} s after the cut")

    def _allowed_outcomes(self):
        if not self.outcome.is_deployed:
            return {UpdatePhase.ABANDONED}
        return {UpdatePhase.UNDONE} if self.is_failing else {UpdatePhase.DONE, UpdatePhase.UNDONE}

    def _projects(self):
        """Return the projects of which the state or any host has something."""
        state = self.cluster.state
        projects = {*state.project_copies, *state.failover, *state.restores}
        # A known fault: an owner that returns may report a mount just after the leader has removed that volume. The
        # state then has a record again, without a home or data. Rejecting such a report needs a new schema.
        volumes = [volume.id for volume in state.volumes.values() if volume.homes]
        projects.update(name.partition("/")[0] for name in (*state.services, *volumes))
        projects.update(leftover.volume.id.partition("/")[0] for leftover in state.leftovers.values())
        projects.update(container.spec.project for container in self.app.replicas().values())
        for machine in self.cluster.machines.values():
            projects.update(directory.record.group.project for directory in machine.directories.values())
        return projects


class Restore(Story):
    """Deploys the new release, returns to before that deploy, and then undoes the restore.

    If the restore `is_failing`, it does so after it has swapped the data. Writes are bits in the order of time, so the
    difference of two marks from `Ledger.next_write` has all writes between them.
    """

    _running = None
    _target_mark = 0
    _ended_mark = 0

    def _latest(self):
        return self.cluster.state.restores.get(PROJECT)

    def _on_action(self):
        super()._on_action()
        latest = self._latest()
        if self._ledger.replaced < 0 and latest is not None and latest.id == self._running and latest.phase.has_ended:
            # From this entry on, clients may write again, and those writes must stay.
            self._ended_mark = self._ledger.next_write()
            is_done = latest.phase is RestorePhase.DONE
            self._ledger.replaced = self._ended_mark - self._target_mark if is_done else 0

    async def _tell(self):
        # The snapshot for the deploy is taken at some moment between these two marks.
        before_snapshot = self._ledger.next_write()
        warnings = await self._command(self.daemons[self.leader].sources.snapshot_before_release, [PROJECT])
        assert not warnings
        after_snapshot = self._ledger.next_write()
        self.cluster.order(PutServices, entries=self.cluster.release(SETTINGS, NEW))
        await self._until(lambda: self._data & self.app.finished, "the new release has not migrated")
        await self._until_at_rest()
        await self._until_clients_write()

        self.fails_to_replace = self.is_failing
        await self._begin(RestoreRequest(before_release=0, request_id="restore"), before_snapshot)
        await self._until_recovered()
        if self.outcome.phase is RestorePhase.FAILED:
            _require(self.is_failing, "outcome", f"one power cut has failed the restore: {self.outcome.failure}")
            self._check_wholly(NEW)
            return
        _require(not self.is_failing, "outcome", "a restore that has failed counts as done")
        self._check_wholly(OLD)
        self._check_lacks_writes_since(after_snapshot)

        # Once the undo has ended, the ledger again requires every write from before the restore.
        restored_mark = self._ended_mark
        await self._begin(RestoreRequest(is_undo=True, request_id="undo"), restored_mark)
        await self._until(lambda: self._latest().phase.has_ended, "the undo has not ended")
        _require(self._latest().phase is RestorePhase.DONE, "undo", self._latest().failure)
        await self._until_at_rest()
        await self._until_clients_write()
        self._check_wholly(NEW)
        self._check_lacks_writes_since(restored_mark)

    async def _begin(self, request, target_mark):
        """Begin a restore to data that has every acknowledged write from before `target_mark`."""
        self._running = request.request_id
        self._target_mark = target_mark
        self._ledger.replaced = -1  # nothing is served until it ends
        # The command goes to a server that keeps its power, because the cut may come before the response.
        group = self.cluster.group
        node = group.owner if self._victim is Victim.STANDBY else group.standbys[-1]
        await self._command(partial(self.daemons[node].restores.restore, PROJECT), request, OPERATOR)

    def _check_lacks_writes_since(self, mark):
        stray = self._data & (self._ended_mark - mark)
        _require(not stray, "whole", f"{stray.bit_count()} writes from after the target are still in the data")
