"""Give the view of each project its complete protection. No I/O."""

from collections.abc import Collection

from msgspec.structs import replace

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover.call_gaps import CallGaps
from consensus.scheduler.failover.protection import protection_of
from consensus.scheduler.failover.status import failover_view
from consensus.scheduler.failover.volumes import failover_projects
from consensus.verdict.loss_gaps import Gaps, loss_gaps
from orca.model.failover.protection import ProtectionLevel, protection_with
from orca.model.failover.views import FailoverView
from orca.model.ids import ProjectName


class Verdicts:
    """The gaps that show at present. The `undecided` projects could fail over, so they need `loss_gaps` too."""

    def __init__(self, situation: SchedulingContext, only: Collection[str] = ()) -> None:
        self.undecided: list[ProjectName] = []
        self._views: list[FailoverView] = []
        calls = CallGaps(situation.state, situation.observed.nodes)
        for name, project in failover_projects(situation.state, only or None).items():
            view = failover_view(situation, name, project)
            protection = protection_of(situation, project, view, calls)
            self._views.append(replace(view, protection=protection))
            if protection is not None and protection.level is not ProtectionLevel.UNPROTECTED:
                self.undecided.append(name)

    def views(self, after_loss: Gaps) -> tuple[FailoverView, ...]:
        """Return the views with their complete protection."""
        views = []
        for view in self._views:
            protection = view.protection
            if protection is not None and view.project in self.undecided:
                protection = protection_with([*after_loss[view.project], *protection.gaps])
            views.append(replace(view, protection=protection))
        return tuple(views)


def views_with_protection(situation: SchedulingContext, only: Collection[str] = ()) -> tuple[FailoverView, ...]:
    """Return `failover_views` with their protection. This is too slow for an event loop; see `VerdictDriver`."""
    verdicts = Verdicts(situation, only)
    after_loss = loss_gaps(situation.state, situation.observed, situation.now_ms, verdicts.undecided)
    return verdicts.views(after_loss)
