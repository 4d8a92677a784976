"""What the owner does besides sending: mount the volume, move it into the pool or out of it, and step down."""

from collections.abc import Callable, Iterator

from msgspec.structs import replace

from consensus.state.commands import ConfirmVolume
from consensus.state.records.failover import UNATTACHED, FailoverGroup, FailoverPhase, VolumeChange
from node.app_data.pool.member_record import is_current_epoch
from node.app_data.pool_members.start_guard import MountedVolumes
from orca.model.failover.reports import ChangeReport, CopyReport
from orca.model.ids import NodeId
from simulations.failover.machine import Machine, volume_of
from simulations.failover.pool import PRESENT, MemberDirectory, Volume

Steps = Iterator[None]
"""A task that yields whenever it waits, and is cancelled by dropping it."""


class Ownership:
    """Lasts while its host may serve one epoch. `confirm` waits for the given standby, or else any that counts."""

    def __init__(
        self,
        machine: Machine,
        directory: MemberDirectory,
        confirm: Callable[[NodeId | None], Steps],
        is_in_use: Callable[[], bool],
    ) -> None:
        assert directory.live is not None, "an owner has live data"
        self._machine, self._directory, self._live = machine, directory, directory.live
        self._confirm, self._is_in_use = confirm, is_in_use
        self._place = machine.places[directory.record.group.project]
        self.mounted: MountedVolumes | None = None
        self._change: ChangeReport | None = None
        self._stepped_down_in = 0
        self._order: VolumeChange | int | None = None
        self._task: Steps = iter(())

    def report(self, own: CopyReport) -> CopyReport:
        """Add the state of the volume to the member's report."""
        return replace(own, change=self._change, has_stepped_down=self._stepped_down_in == own.version)

    def tick(self) -> None:
        """Keep the volume mounted, and go on with what the group orders."""
        group = self._directory.record.group
        self._mount(group)
        order = group.version if group.phase is FailoverPhase.STEPPING_DOWN else group.change
        if order != self._order:
            self._order = order
            self._task = iter(()) if order is None else self._perform(group)
        next(self._task, None)

    def _mount(self, group: FailoverGroup) -> None:
        machine, change = self._machine, group.change
        is_leaving = change is not None and change.is_switching and change.is_removal
        if group.volumes and not is_leaving and self._live.writes & PRESENT:
            self._place.plain, self._place.bound = None, self._live
            volume = volume_of(group.project)
            record = machine.state.volumes.get(volume)
            is_unattached = record is not None and record.fingerprint(machine.node) == UNATTACHED
            if is_unattached and machine.has_quorum and is_current_epoch(machine.state, group):
                at_ms, name = machine.plane.wall(), machine.plane.fresh()
                machine.plane.commit(ConfirmVolume(at_ms=at_ms, volume=volume, node=machine.node, fingerprint=name))
        volumes = group.volume_ids if self._place.bound is self._live else frozenset()
        self.mounted = MountedVolumes(group.id, group.epoch, volumes)

    def _perform(self, group: FailoverGroup) -> Steps:
        while not self._machine.is_current:
            yield
        state = self._machine.state
        if not is_current_epoch(state, group) or state.failover[group.project].change != group.change:
            return
        self._machine.served_at = self._machine.state.revision
        stops_writers = bool(group.volumes) if group.change is None else group.change.is_switching
        if stops_writers:
            while self._is_in_use():
                yield
        if group.change is None:
            yield from self._confirm(group.successor)
            self._stepped_down_in = group.version
        else:
            yield from self._perform_change(group.change)

    def _perform_change(self, change: VolumeChange) -> Steps:
        directory, live = self._directory, self._live
        if change.is_switching and directory.record.switched_change != change.id:
            if change.is_removal:
                self._place.plain, self._place.bound = Volume(live.writes, live.writes), None
            else:
                live.writes = PRESENT if self._place.plain is None else self._place.plain.writes
                live.is_retired = False
            yield
            live.sync()
            directory.store(replace(directory.record, switched_change=change.id))
        if not change.is_removal:
            yield from self._confirm(None)
        self._change = ChangeReport(change=change.id, is_switched=change.is_switching)
