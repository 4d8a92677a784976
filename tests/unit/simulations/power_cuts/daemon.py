"""The real drivers of updates, previews and restores on a simulated host, and models of their I/O."""

from functools import partial
from types import SimpleNamespace

import trio

from consensus.scheduler.context import build_context
from consensus.state.commands import PutServices, SpecEntry
from consensus.state.commands.volume_transfers import ReportCleanup
from consensus.state.queries.updates.status import is_shut
from node.app_data.restores.sources import SourceFinder
from node.cluster.secrets.spec_credentials import SpecCredentials
from node.core.state.proposer import Proposer
from node.core.tasks.wakeup import Wakeup
from node.ingress.setup import SHUT_S
from node.services.previews.controller import PreviewController
from node.services.previews.data import with_data
from node.services.previews.preparation import prepare_deploy
from node.services.restores.operations import RestoreOperations
from node.services.updates.checks import Checks
from node.services.updates.driver import UpdateDriver
from node.services.updates.rehearsal import Rehearsal
from orca.errors import NodeUnreachableError, NotAvailableError
from tests.unit.simulations.power_cuts.app import version_of
from tests.unit.simulations.power_cuts.pool_member import PoolMember

COMMIT_S = 0.3
CALL_S = 0.1
CALL_TIMEOUT_S = 5.0


async def _nothing(*_arguments):
    """Stand for work that this project does not need: it has no files, ports or images to check."""


_NO_SECRETS = SimpleNamespace(
    credentials=SpecCredentials(lambda: None, SimpleNamespace(load=_nothing)),
    values=SimpleNamespace(of_revision=lambda *_: {}),
)


class Daemon:
    """Runs the tasks of one host while that has power. To the real classes it is also the node's replica and context.

    `site` has the `cluster`, its `leader`, the `app` and all `daemons`.
    """

    def __init__(self, site, host, nursery):
        self.site = site
        self.host = host
        self.machine = host.machine
        self.name = host.machine.node
        self.replica = self
        self.clock = site.cluster
        self.observed = site.cluster.observed
        self.proposer = Proposer(self, site.cluster, site.cluster)
        self.progress = Wakeup()
        """Notified at every tick."""
        self._cluster = site.cluster
        self._nursery = nursery
        self._state_changed = Wakeup()
        self._seen = None
        self._members = {}
        self._tasks = {}
        self._calls = []

        self.sources = SourceFinder(
            state=lambda: self.state,
            clock=self.clock,
            history=SimpleNamespace(call=partial(self._call, Daemon._query_history)),
            repository=None,
        )
        self.restores = RestoreOperations(
            replica=self,
            proposer=self.proposer,
            sources=self.sources,
            check_revisions=lambda *_: None,
            check_ports=_nothing,
            prerequisites=SimpleNamespace(check=_nothing),
        )
        self._updates = UpdateDriver(
            replica=self,
            proposer=self.proposer,
            changed=self._state_changed,
            checks=Checks(self, SimpleNamespace(call=partial(self._call, Daemon._inspect))),
            rehearsal=Rehearsal(self._deploy_preview, _nothing, _NO_SECRETS),
            confirm_shut=self._confirm_shut,
            confirm=self._confirm_data,
        )

    # The tasks.

    def tick(self):
        """Start the tasks that are due, and cancel the others. A host without power has none."""
        due = {}
        if self.machine.has_daemon:
            due = self._due_tasks()
        else:
            while self._calls:
                self._calls.pop().cancel()

        for key in [key for key in self._tasks if key not in due]:
            self._tasks.pop(key).cancel()
        for key, task in due.items():
            if key not in self._tasks:
                self._tasks[key] = trio.CancelScope()
                self._nursery.start_soon(_run_in, self._tasks[key], task)

        if self._seen != (self.applied_index, self.is_leader):
            self._seen = (self.applied_index, self.is_leader)
            self._state_changed.notify()
        self.progress.notify()

    async def until(self, condition):
        while not condition():
            await self.progress.wait(self.progress.count)

    def _due_tasks(self):
        """Return each task under a key that changes when the task has to start again."""
        due = {"updates": self._updates.run, "previews": self._control_previews}
        for key, leftover in self.state.leftovers.items():
            if leftover.node == self.name:
                due[key] = partial(self._clean_up, key)

        known = self._members
        self._members = {}
        for group_id, simulated in self.host.members.items():
            member = known.get(group_id)
            if member is None or member.simulated is not simulated:
                member = PoolMember(self, simulated)
            self._members[group_id] = member
            member.follow_sender()
            due[member] = member.history.run

            group = member.store.record.group
            work = member.restore.work(group)
            if work is not None and simulated.ownership is not None:
                due[simulated.ownership, work] = partial(member.restore.perform, group)
        return due

    async def _control_previews(self):
        await PreviewController(self.proposer, self._cluster, self.situation, lambda: self.is_leader).run(
            self._state_changed
        )

    async def _clean_up(self, leftover):
        await self.propose(ReportCleanup(at_ms=self.clock.wall(), leftover=leftover))

    # The Raft replica.

    @property
    def state(self):
        return self.machine.state

    @property
    def applied_index(self):
        return self.machine.applied

    @property
    def is_leader(self):
        return self.site.leader == self.name

    def situation(self):
        now_ms = self.clock.wall()
        return build_context(self.state, self.observed.view(), now_ms, now_ms)

    async def read_barrier(self):
        await self.until(lambda: self.site.leader is not None)
        committed = len(self._cluster.log) - 1
        await self.until(lambda: self.applied_index >= committed)

    async def propose(self, command):
        """Commit `command`. Once it is on its way, it may be committed although this host has lost its power."""
        cluster = self._cluster
        positions = []

        def commit():
            if self.site.leader is None:  # a follower has the entry, and commits it once it is elected
                cluster.world.after(COMMIT_S, commit)
                return
            positions.append(len(cluster.log))
            cluster.commit(command)

        await trio.lowlevel.checkpoint()
        cluster.world.after(COMMIT_S, commit)
        await self.until(lambda: positions and self.applied_index >= positions[0])
        return cluster.outcomes[positions[0]]

    async def record_copy(self):
        """Keep replicas from starting in an earlier state after a restart, as `OwnershipCheck` does."""
        self.machine.served_at = self.state.revision

    # Calls between nodes.

    async def _call(self, handle, node, request):
        """Return what `handle` returns on `node`, unless that has no power or loses it meanwhile."""
        await trio.sleep(CALL_S)
        callee = self.site.daemons[node]
        if callee.machine.has_daemon:
            with trio.CancelScope() as call:
                callee._calls.append(call)
                return await handle(callee, request)
        await trio.sleep(CALL_TIMEOUT_S)
        raise NodeUnreachableError(f"{node} does not respond")

    async def _inspect(self, request):
        await self.until(lambda: self.applied_index >= request.after)
        return self.site.app.inspect(self.host, request)

    async def _query_history(self, query):
        member = self._sending_member(query.group)
        return await member.history.respond(query, member.sender)

    async def _confirm_as_owner(self, hold):
        await self._sending_member(hold.group).confirm_response(hold, _nothing, may_use_lease=False)

    def _sending_member(self, group_id):
        member = self._members.get(group_id)
        if member is None or member.sender is None:
            raise NotAvailableError(f"{self.name} does not serve the project's volumes")
        return member

    async def _confirm_data(self, hold):
        await self._call(Daemon._confirm_as_owner, self.state.failover[hold.project].owner, hold)

    async def _confirm_shut(self, project):
        def has_shut(machine):
            return machine.has_daemon and is_shut(machine.state, project)

        with trio.move_on_after(SHUT_S) as waiting:
            for machine in self._cluster.machines.values():
                await self.until(partial(has_shut, machine))
        if waiting.cancelled_caught:
            raise NodeUnreachableError("not every node has confirmed that clients wait")
        await self.until(lambda: self._cluster.clients.is_drained)

    async def _deploy_preview(self, request, *, by, deployer):
        """Take the steps of a deploy that concern previews. The images need no pins from the `deployer`."""
        del deployer
        prepared = prepare_deploy(self.state, request, self.clock.wall())
        prepared = await with_data(self.sources, prepared, None)
        entries = tuple(SpecEntry(spec=spec, template=version_of(spec)) for spec in prepared.request.specs)
        await self.proposer.commit(PutServices(**self.proposer.stamp(by), entries=entries, copy=prepared.entry))


async def _run_in(scope, task):
    with scope:
        await task()
