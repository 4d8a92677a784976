"""Mutations of volume moves, standbys and fencing. Each replaces one rule, as in `simulations.mutations.nodes`."""

from collections.abc import Sequence
from typing import Final

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.moves.volume_moves import Runs, StartProgress
from consensus.state.cluster import ClusterState
from consensus.state.handlers import volume_moves as move_handlers
from consensus.state.handlers.volumes.cleanup import add_leftovers
from consensus.state.records.volume_transfers import Cleanup, FileStandbyRecord, MoveRecord, VolumeRef
from node.app_data.volumes.transfer.ownership_fence import OwnershipFence
from orca.model.ids import NodeId, StateRevision
from orca.model.units import WallMs
from simulations.fault_selection import only_faults
from simulations.mutations.nodes import NodeBug
from simulations.nodes.fault_settings import VOLUME_FAULTS
from simulations.nodes.volumes import host, identity, move_jobs, sender
from simulations.nodes.volumes.context import Steps
from simulations.nodes.volumes.disk import Manifest, VolumeDisk
from simulations.nodes.volumes.sender import Sender
from simulations.scenarios.volumes import VolumesPlan


class SkipsFence(OwnershipFence):
    """Trusts the state that it replays after a restart."""

    def __init__(self, node: NodeId, served_at: StateRevision) -> None:
        super().__init__(node, served_at)
        self.is_confirmed = True


class FencesOnlyAfterServing(OwnershipFence):
    """Skips the fence on a node that never served a copy, although a standby may have followed a move to it."""

    def __init__(self, node: NodeId, served_at: StateRevision) -> None:
        super().__init__(node, served_at)
        self.is_confirmed = not served_at


class SwitchesBeforeStop(Sender):
    """Hands a volume over without waiting for its replicas to stop."""

    def _wait_until_stopped(self, *_: object) -> Steps[None]:
        yield 0.0

    def _check_still(self, *_: object) -> Steps[None]:
        yield 0.0


class CopiesWithoutPause(Sender):
    """Takes a live copy for a consistent standby."""

    def _pause(self, *_: object) -> Steps[None]:
        yield 0.0

    def _thaw(self, _session: object, _transfer: MoveRecord | FileStandbyRecord) -> Steps[None]:
        yield 0.0


class MissesShortRuns:
    """Misses a replica that starts, writes and exits during the last pass of a refresh."""

    @staticmethod
    def put(_before: Runs, _after: Runs) -> bool:
        """Notice nothing."""
        return False


class DeletesSourceEarly:
    """Releases the source's data before a replica has started on the target."""

    @staticmethod
    def put(_situation: SchedulingContext, _move: MoveRecord) -> StartProgress:
        """Report success at once."""
        return StartProgress(waits_for="", is_proven=True)


class DeletesFormerOwner:
    """Deletes the data of a former owner instead of setting it aside."""

    @staticmethod
    def put(
        state: ClusterState, transfer: str, volumes: Sequence[VolumeRef], node: NodeId, action: Cleanup, at_ms: WallMs
    ) -> None:
        """Replace the action."""
        add_leftovers(state, transfer, volumes, node, Cleanup.DELETE if action is Cleanup.SET_ASIDE else action, at_ms)


class KeepsOneGeneration:
    """Refreshes a standby's only copy in place."""

    @staticmethod
    def put(_manifest: Manifest) -> str:
        """Always choose the same copy."""
        return "a"


class SwitchesUnsynced:
    """Takes a volume over before its files are on disk."""

    @staticmethod
    def put(_disk: VolumeDisk) -> None:
        """Sync nothing."""


class ForgetsToUninstall:
    """Leaves the copy of a failed move in the volume's place."""

    @staticmethod
    def put(_disk: VolumeDisk, _transfer: str, _volume: str) -> None:
        """Do nothing."""


class StartsOnAnyVolume:
    """Takes a volume of the right name for the data."""

    @staticmethod
    def put(*_: object) -> bool:
        """Accept it."""
        return True


class CopiesAnyVolume:
    """Refreshes a standby from whatever has the volume's name."""

    @staticmethod
    def put(_recorded: str, _found: str) -> bool:
        """Accept it."""
        return True


BUGS: Final = (
    NodeBug(part=SkipsFence, place=host, name="OwnershipFence", put=SkipsFence),
    NodeBug(part=FencesOnlyAfterServing, place=host, name="OwnershipFence", put=FencesOnlyAfterServing),
    NodeBug(part=SwitchesBeforeStop, place=host, name="Sender", put=SwitchesBeforeStop),
    NodeBug(part=CopiesWithoutPause, place=host, name="Sender", put=CopiesWithoutPause),
    NodeBug(part=MissesShortRuns, place=sender, name="may_have_started", put=MissesShortRuns.put),
    NodeBug(part=DeletesSourceEarly, place=move_jobs, name="start_progress", put=DeletesSourceEarly.put),
    NodeBug(part=DeletesFormerOwner, place=move_handlers, name="add_leftovers", put=DeletesFormerOwner.put),
    NodeBug(part=KeepsOneGeneration, place=Manifest, name="next_generation", put=property(KeepsOneGeneration.put)),
    NodeBug(part=SwitchesUnsynced, place=VolumeDisk, name="sync", put=SwitchesUnsynced.put),
    NodeBug(part=ForgetsToUninstall, place=VolumeDisk, name="uninstall", put=ForgetsToUninstall.put),
    NodeBug(part=StartsOnAnyVolume, place=identity, name="has_own_data", put=StartsOnAnyVolume.put),
    NodeBug(part=CopiesAnyVolume, place=sender, name="is_same_volume", put=CopiesAnyVolume.put),
)
PLANS: Final = (
    VolumesPlan(
        name="promotions",
        nodes=3,
        services=3,
        mood=only_faults(VOLUME_FAULTS, standby=4.0, move=4.0, promote=1.0, owner_outage=15.0),
    ),
    VolumesPlan(
        name="moves",
        nodes=3,
        services=3,
        chaos_s=40.0,
        mood=only_faults(VOLUME_FAULTS, move=1.0, cancel=2.0, transfer_crash=0.02, power=10.0),
    ),
    VolumesPlan(
        name="successors",
        nodes=5,
        services=3,
        chaos_s=35.0,
        mood=only_faults(VOLUME_FAULTS, standby=60.0, move=3.0, promote=1.0, owner_outage=100.0),
    ),
    VolumesPlan(
        name="deaths",
        nodes=3,
        services=3,
        mood=only_faults(VOLUME_FAULTS, standby=1.0, death=0.3, restart=2.0, slow_network=0.05),
    ),
    VolumesPlan(name="prunes", nodes=3, services=3, mood=only_faults(VOLUME_FAULTS, standby=2.0, recreate=4.0)),
)
"""Plans tried for each mutation: outages of owners that have standbys, interrupted moves, outages just after a move,
refreshes of databases that keep exiting, and volumes that are recreated empty.
"""
