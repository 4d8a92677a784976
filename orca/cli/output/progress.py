"""Progress output: redrawn in place on a terminal, one line per update otherwise."""

import time
from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from orca.cli.output.failover import show_protection
from orca.cli.output.previews import show_previews
from orca.cli.output.response_tables import PHASE_STYLES
from orca.cli.output.text_layout import clean, cut, paint
from orca.commands.name_resolution import slot_name
from orca.commands.progress import (
    Accepted,
    BlobUploaded,
    BuildLine,
    BuildStarted,
    Notice,
    Progress,
    Reconnecting,
    SpecWarning,
    Waiting,
)
from orca.commands.rollout_tracker import GoalKind, ReplicaChanged, ServiceProgress, replica_change
from orca.model.deploys.requests import ChangeAction, ServiceChange
from orca.model.ids import display_name
from orca.model.replicas.allocation import Phase
from orca.model.replicas.failure_hints import describe_overdue_stop
from orca.model.services.views import RolloutState
from orca.model.units import format_bytes, format_duration

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.commands.change_outcome import ChangeOutcome
    from orca.commands.rollout_waiter import WaitOutcome
    from orca.model.replicas.allocation import PrepareProgress
    from orca.model.services.views import ServiceView

BAR_CELLS: Final = 20
SPINNER: Final = "⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏"
PAST_TENSE: Final = {
    ChangeAction.CREATE: "created",
    ChangeAction.UPDATE: "updated",
    ChangeAction.REMOVE: "removed",
    ChangeAction.NOTHING: "unchanged",
}


def change_text(change: ServiceChange) -> str:
    """Describe the change made to one service."""
    at = "" if change.action is ChangeAction.REMOVE else f" (revision {change.revision})"
    return f"{display_name(change.service)} {PAST_TENSE[change.action]}{at}"


def bar(progress: PrepareProgress) -> str:
    """Render a progress bar for an image pull or a compilation."""
    if not progress.total:
        done = f" {format_bytes(progress.current)}" if progress.current else ""
        return clean(progress.step) + done
    share = min(progress.current / progress.total, 1.0)
    filled = round(share * BAR_CELLS)
    cells = "█" * filled + "░" * (BAR_CELLS - filled)
    amount = f"{format_bytes(progress.current)} of {format_bytes(progress.total)}" if progress.total >= 1024 else ""
    return f"{clean(progress.step)} {cells} {share * 100:3.0f} % {amount}".rstrip()


class ProgressView:
    """`Report` callback that prints progress to the console."""

    def __init__(self, console: Console) -> None:
        self.console = console
        self.warnings: list[str] = []
        self._frame = 0
        self._last_printed: dict[str, str] = {}
        self._reported_states: set[tuple[str, str]] = set()

    def __call__(self, news: Progress) -> None:
        """Show one progress update."""
        match news:
            case Waiting(step=step):
                self._waiting(step.services, step.changes)
            case Accepted(changes=changes):
                for change in changes:
                    self.console.note(change_text(change), "bold")
            case BlobUploaded(digest=digest, bytes_total=size, is_new=is_new):
                if is_new:
                    self.console.note(f"uploaded {digest[:19]}, {format_bytes(size)}", "dim")
            case BuildStarted(tag=tag, context=context):
                self.console.note(f"building {clean(tag)} from {clean(context)}", "bold")
            case BuildLine(text=text):
                self.console.note("  " + clean(text), "dim")
            case SpecWarning(text=text):
                self.warnings.append(text)
                self.console.note(f"warning: {clean(text)}", "yellow")
            case Notice(text=text):
                self.console.note(clean(text), "bold")
            case Reconnecting(reason=reason):
                self._print_once("node", f"{clean(reason)}; workloads keep running, retrying")

    def finish(self) -> None:
        """Erase the live area."""
        self.console.clear_live()

    def _print_once(self, key: str, text: str) -> None:
        if self._last_printed.get(key) != text:
            self._last_printed[key] = text
            self.console.note(text, "yellow")

    def _waiting(self, services: tuple[ServiceProgress, ...], changes: tuple[ReplicaChanged, ...]) -> None:
        self._last_printed.pop("node", None)
        for change in changes:
            if (
                change.is_stop_overdue
                and (text := describe_overdue_stop(display_name(change.service))) not in self.warnings
            ):
                self(SpecWarning(text=text))
        if self.console.is_quiet or self.console.as_json:
            return
        if self.console.is_live:
            self._frame += 1
            self.console.live(self.live_lines(services))
            return
        for change in changes:
            # Pulls report many times per second; without a terminal, print every 10%.
            text = replica_line(change, is_coloured=False)
            # Print each state of a restarting replica only once, but always print when it runs.
            if change.phase is Phase.RUNNING or (change.allocation, _coarse(change)) not in self._reported_states:
                self._reported_states.add((change.allocation, _coarse(change)))
                self._print_plain(change.allocation, text, _coarse(change))
        for progress in services:
            if progress.message and not progress.is_settled:
                self._print_plain(
                    progress.goal.service, f"{display_name(progress.goal.service)}: {clean(progress.message)}"
                )

    def _print_plain(self, key: str, text: str, identity: str = "") -> None:
        if self._last_printed.get(key) != (identity or text):
            self._last_printed[key] = identity or text
            self.console.note(cut(text, 240))

    def live_lines(self, services: tuple[ServiceProgress, ...]) -> list[str]:
        """Return the live area: one line per service and one per replica in transition."""
        is_coloured = self.console.is_error_coloured
        lines = []
        for progress in services:
            lines.append(self._service_line(progress, is_coloured))
            if progress.view is None or progress.is_done:
                continue
            shown = [
                replica
                for replica in progress.view.allocations
                if replica.phase not in (Phase.STOPPED, Phase.COMPLETED)
                and (replica.revision == progress.goal.revision or replica.phase is Phase.STOPPING)
            ]
            lines += [
                "  " + replica_line(replica_change(replica), is_coloured=is_coloured)
                for replica in sorted(shown, key=lambda replica: (replica.slot, replica.revision))
            ]
        return lines

    def _service_line(self, progress: ServiceProgress, is_coloured: bool) -> str:
        name = display_name(progress.goal.service)
        if progress.failure is not None:
            return paint(f"✗ {name} {clean(progress.failure.message)}", "red", is_coloured=is_coloured)
        if progress.is_done:
            return paint(f"✓ {name} {done_text(progress)}", "green", is_coloured=is_coloured)
        mark = SPINNER[self._frame % len(SPINNER)]
        view = progress.view
        count = f" {view.ready}/{view.replicas} ready" if view and progress.goal.kind is GoalKind.HEALTHY else ""
        why = f" · {clean(progress.message)}" if progress.message else ""
        return f"{mark} {name}{count}{why}"


def done_text(progress: ServiceProgress) -> str:
    """Describe a goal that has been reached."""
    view = progress.view
    if progress.goal.kind is GoalKind.GONE or view is None:
        return "is removed"
    if view.is_stopped:
        return "is stopped"
    if view.is_job:
        done = sum(replica.phase is Phase.COMPLETED for replica in view.allocations)
        return f"completed {done}/{view.replicas}"
    if view.rollout.is_paused:
        return "is paused"
    if view.rollout.state is RolloutState.AWAITING:
        return "is awaiting promotion"
    return f"is healthy, {view.ready}/{view.replicas} ready"


def _waiting_line(view: ServiceView) -> str:
    """Describe the operator action that a rollout is waiting for, or return an empty string."""
    if view.rollout.is_paused:
        return f"is paused; continue with `orca resume {display_name(view.id)}`"
    return f"is awaiting promotion: {view.rollout.message}" if view.rollout.state is RolloutState.AWAITING else ""


def replica_line(change: ReplicaChanged, *, is_coloured: bool) -> str:
    """Format one replica's name, state, progress and reason."""
    state = change.phase.value
    style = PHASE_STYLES[change.phase]
    if change.phase is Phase.RUNNING:
        state, style = ("ready", "green") if change.is_ready else ("running, not ready", "yellow")
    parts = [f"{display_name(change.service)}.{change.slot + 1}", paint(state, style, is_coloured=is_coloured)]
    if change.phase is Phase.PREPARING and change.progress is not None:
        parts.append(bar(change.progress))
    if change.reason:
        parts.append(f"({clean(change.reason)})")
    return " ".join(parts)


def _coarse(change: ReplicaChanged) -> str:
    progress = change.progress
    tenth = progress.current * 10 // progress.total if progress is not None and progress.total else 0
    step = progress.step if progress is not None else ""
    return f"{change.phase.value} {change.is_ready} {change.reason} {step if tenth else ''} {tenth}"


def summary(outcome: ChangeOutcome, console: Console, elapsed_s: float) -> None:
    """Print the result of a change, one line per successful service."""
    if outcome.update is not None:
        console.line(f"{outcome.update.project}: {clean(outcome.update.text)}", "green")
        if outcome.wait is None:
            console.note("not waiting; check progress with: orca updates", "dim")
    else:
        _service_summary(outcome, console, elapsed_s)


def _service_summary(outcome: ChangeOutcome, console: Console, elapsed_s: float) -> None:
    if outcome.wait is None:
        for change in outcome.changes:
            console.line(change_text(change))
        console.note("not waiting; check progress with: orca status", "dim")
        return
    views = {view.id: view for view in outcome.wait.services}
    failed = {failure.service for failure in outcome.wait.failures}
    for change in outcome.changes:
        if change.service in failed:
            continue
        view = views.get(change.service)
        if change.action is ChangeAction.REMOVE or view is None:
            end = "is removed" if change.action is ChangeAction.REMOVE else "is up to date"  # nothing to wait for
            console.line(f"{display_name(change.service)} {end}", "green")
            continue
        if not view.is_stopped and (waiting := _waiting_line(view)):
            console.line(f"{display_name(view.id)} {clean(waiting)}, revision {view.revision}", "yellow")
            continue
        if view.is_stopped:
            text = "is stopped"
        elif view.ready < view.replicas and not view.is_job:
            text = f"is rolled out, but only {view.ready}/{view.replicas} are ready"
            console.line(f"{display_name(view.id)} {text}, revision {view.revision}", "yellow")
            continue
        elif view.is_job:
            done = sum(replica.phase is Phase.COMPLETED for replica in view.allocations)
            text = f"completed {done}/{view.replicas}"
        else:
            text = f"is healthy, {view.ready}/{view.replicas} ready"
        console.line(f"{display_name(view.id)} {text}, revision {view.revision}", "green")
    show_protection(outcome.failover, console)
    show_previews(outcome.project_copies, round(time.time() * 1000), console)
    for silent in outcome.wait.silent:
        console.note(f"warning: {clean(silent.name)} may not be routing to it yet: {clean(silent.reason)}", "yellow")
    if not failed:
        console.note(f"done in {format_duration(elapsed_s)}", "dim")


def failures(wait: WaitOutcome, console: Console, deployed: Sequence[ServiceChange] = ()) -> None:
    """Print the unhealthy replicas with their reasons and last log lines, and the revision still serving.

    `deployed` has the changes if they were those of a deploy.
    """
    projects = _projects_to_roll_back(wait, deployed)
    for failure in wait.failures:
        console.problem(f"error: {display_name(failure.service)}: {clean(failure.message)}", "red bold")
        for replica in failure.unhealthy[:3]:
            reason = f": {clean(replica.reason)}" if replica.reason else ""
            restarts = f" ({replica.restarts} restarts)" if replica.restarts and "restart" not in replica.reason else ""
            console.problem(f"  {slot_name(replica)} ({replica.id}) {replica.phase.value}{reason}{restarts}", "yellow")
            for line in wait.logs.get(replica.id, ()):
                console.problem(f"    | {clean(line)}")
        hidden = len(failure.unhealthy) - 3
        if hidden > 0:
            console.problem(f"  … and {hidden} more replicas")
        if (diagnosis := wait.diagnoses.get(failure.service)) is not None and diagnosis.summary is not None:
            console.problem(f"  diagnosis: {clean(diagnosis.summary.text)}", "bold")
        if failure.serving is not None:
            console.problem(f"  revision {failure.serving} keeps serving")
        name = display_name(failure.service)
        is_alone = failure.service.partition("/")[0] not in projects
        way_back = f"; orca rollback {name}" if failure.serving is not None and is_alone else ""
        console.problem(f"hint: orca ps {name}; orca logs {name}{way_back}")
    for project in projects:
        console.problem(f"hint: to undo this deploy for every service: orca rollback {project}/")


def _projects_to_roll_back(wait: WaitOutcome, deployed: Sequence[ServiceChange]) -> list[str]:
    """Return the projects in which the deploy updated several services, and one that failed is still current."""
    if any(change.action is ChangeAction.REMOVE for change in deployed):
        return []
    revisions = {change.service: change.revision for change in deployed if change.action is ChangeAction.UPDATE}
    updated = [view for view in wait.services if revisions.get(view.id) == view.revision and not view.is_job]
    counts, failed = Counter(view.project for view in updated), {failure.service for failure in wait.failures}
    return sorted({view.project for view in updated if view.id in failed and counts[view.project] > 1})
