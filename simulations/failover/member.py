"""Make a host's data of one group follow the group's record."""

from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from consensus.state.records.failover import FailoverGroup, FailoverPhase
from node.app_data.replication.trial_writes import TRIAL_EVERY_S, TrialWrites
from orca.model.failover.reports import NO_SNAPSHOT, CopyReport
from orca.model.failover.settings import WriteHold
from orca.model.ids import NodeId
from simulations.failover.ledger import Ledger
from simulations.failover.machine import Machine
from simulations.failover.ownership import Ownership, Steps
from simulations.failover.pool import MemberDirectory, Volume
from simulations.failover.receiver import Receiver
from simulations.failover.sender import Peers, Sender


def may_confirm(group: FailoverGroup, hold: WriteHold) -> bool:
    """Return whether `group` has the ownership under which a request began."""
    return (group.id, group.epoch) == (hold.group, hold.epoch)


class Member:
    """Lasts as long as the daemon. `is_in_use` returns whether a replica on the host may still write to the volume."""

    def __init__(
        self, machine: Machine, directory: MemberDirectory, peers: Peers, ledger: Ledger, is_in_use: Callable[[], bool]
    ) -> None:
        self._machine, self.directory, self._peers, self._ledger = machine, directory, peers, ledger
        self._is_in_use = is_in_use
        self.project = directory.record.group.project
        self.receiver = Receiver(machine, directory, ledger)
        self.sender: Sender | None = None
        self.ownership: Ownership | None = None
        self._trial_writes = TrialWrites()
        self._next_trial_at = 0.0

    def report(self) -> CopyReport:
        """Return what it tells the leader."""
        record = self.directory.record
        now = self._machine.plane.world.now
        live_position = self.directory.live_position()
        own = self.receiver.journal.report(record.report(self._machine.mount, live_position), record)
        if not record.is_owner:
            own = self.receiver.lease.report(own, record.group, now)
            own = replace(own, is_slow=self._trial_writes.pace.is_slow(now))
        own = own if self.ownership is None else self.ownership.report(own)
        if self.sender is None:
            return own
        return self.sender.shipping.report(own, now, self._machine.wall())

    def confirm(
        self, hold: WriteHold, standby: NodeId | None = None, *, may_journal: bool = False, may_use_lease: bool = False
    ) -> Steps:
        """Wait until `standby`, or else any that counts, has all that was written so far. This may never end."""
        sender, ticket = None, 0
        while True:
            if self.sender is not None and self.sender is not sender and may_confirm(self.directory.record.group, hold):
                sender = self.sender
                ticket = sender.shipping.take_ticket(
                    self._machine.plane.world.now, may_journal=may_journal, may_use_lease=may_use_lease
                )
            if sender is not None and sender is self.sender:
                shipping = sender.shipping
                if shipping.is_confirmed(ticket) if standby is None else shipping.has_reached(ticket, standby):
                    return
            yield

    def tick(self) -> bool:
        """Take one step; return whether it has left the group."""
        machine, directory = self._machine, self.directory
        group = machine.state.failover.get(self.project)
        if group is not None and group.id != directory.record.group.id:
            group = None
        if group is not None and group.version > directory.record.group.version:
            self._adopt(group)
        if (group is None and machine.is_current) or machine.node not in directory.record.group.members:
            self.stop_tasks(may_serve=False)
            self._drop_live()
            return True
        if (source := directory.record.live_source(machine.mount)) is not None:
            writes = 0 if source == NO_SNAPSHOT else directory.snapshots[source]
            directory.live = Volume(writes, writes)
            directory.store(replace(directory.record, has_live=True, seal=0))
        self._start_tasks()
        self._time_write(group)
        for task in (self.ownership, self.sender, self.receiver):
            if task is not None:
                task.tick()
        return False

    def stop_tasks(self, *, may_serve: bool) -> None:
        """Stop sending, and serving too unless it `may_serve`."""
        if self.sender is not None:
            self.sender.close()
        self.sender = None
        self.ownership = self.ownership if may_serve else None

    def _adopt(self, group: FailoverGroup) -> None:
        directory, mount = self.directory, self._machine.mount
        after = directory.record.adopted(group)
        is_same_epoch = group.epoch == directory.record.group.epoch and not directory.record.may_have_diverged(group)
        if not (is_same_epoch and after.may_send(mount)):
            self.stop_tasks(may_serve=is_same_epoch and after.may_serve(mount))
        if not is_same_epoch or group.phase is FailoverPhase.ELECTING:
            self.receiver.interrupt()
        if not after.has_live:
            self._drop_live()
        directory.store(after)
        self._machine.plane.world.note(f"{self._machine.node} adopts {group.version} with {after.snapshots}")
        if self.sender is not None:
            self.sender.shipping.adopt(group)

    def _time_write(self, group: FailoverGroup | None) -> None:
        world = self._machine.plane.world
        pace = self._trial_writes.pace
        if world.now >= self._next_trial_at and self._trial_writes.is_wanted(self.directory.record, group, world.now):
            ends_at = world.now + self._machine.write_delay_s()
            self._next_trial_at = ends_at + TRIAL_EVERY_S
            pace.begin(world.now)
            world.at(ends_at, partial(pace.end, ends_at, has_written=True))

    def _drop_live(self) -> None:
        """Containers that still run go on writing to the data where it is set aside."""
        place = self._machine.places[self.project]
        if place.bound is self.directory.live:
            place.bound = None
        self.directory.live = None

    def _start_tasks(self) -> None:
        machine, record = self._machine, self.directory.record
        if self.sender is None and record.may_send(machine.mount):
            self.sender = Sender(machine, self.directory, self._peers, self._ledger)
        if self.ownership is None and record.may_serve(machine.mount):
            hold = WriteHold(project=self.project, group=record.group.id, epoch=record.group.epoch, timeout_s=0.0)
            self.ownership = Ownership(machine, self.directory, partial(self.confirm, hold), self._is_in_use)
