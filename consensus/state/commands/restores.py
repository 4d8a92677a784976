"""Commands about the restore of a whole project."""

import msgspec

from consensus.state.commands.base import Change, SystemCommand
from consensus.state.records.restores import ServiceGoal
from orca.model.ids import ProjectName, ServiceId
from orca.model.restores.views import RestorePhase, VolumeSource


class RestoreProject(Change, frozen=True, kw_only=True, tag="restore_project"):
    """Stop the project, replace its volumes with `sources`, and start it with `goals`. Its request ID names it.

    It is rejected unless the project is still at `release`. `only_volume` is set if the user asked for that one alone.
    `is_undo` only says how to describe it.
    """

    project: ProjectName
    sources: tuple[VolumeSource, ...]
    goals: dict[ServiceId, ServiceGoal] = msgspec.field(default_factory=dict)
    release: int = 0
    only_volume: str = ""
    is_undo: bool = False


class CancelRestore(Change, frozen=True, kw_only=True, tag="cancel_restore"):
    """End a restore with the data from before it. If it `gives_up` putting that back, the services stay stopped."""

    project: ProjectName
    gives_up: bool = False


class ForgetReplacedData(Change, frozen=True, kw_only=True, tag="forget_replaced_data"):
    """Give up the data that the project's restores have replaced, and `with_history` all else of a removed project."""

    project: ProjectName
    with_history: bool = False


class ReportRestore(SystemCommand, frozen=True, kw_only=True, tag="report_restore"):
    """The sources with the keys `finished` need no more work in `phase`, or that has ended in a `failure`.

    If it concerns data in a pool, `epoch` is the ownership under which the work was done and confirmed.
    Before a failed update is undone, a report with `kept` names what that update has left, and finishes nothing.
    """

    project: ProjectName
    restore: str
    phase: RestorePhase
    finished: tuple[str, ...] = ()
    kept: tuple[VolumeSource, ...] = ()
    epoch: int | None = None
    failure: str = ""


RestoreCommand = RestoreProject | CancelRestore | ForgetReplacedData | ReportRestore
