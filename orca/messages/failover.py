"""Put a project's switchovers and standbys into words. Never blocks."""

from orca.model.failover.views import FailoverStandbyView, FailoverView
from orca.model.ids import display_name
from orca.model.units import format_duration
from orca.model.wording import PlanText


def switchover_text(view: FailoverView, target_name: str, *, accepts_loss: bool) -> PlanText:
    """Say what happens when the node `target_name` becomes the owner of a project."""
    project = view.project
    if target_name == view.owner_name:
        return PlanText(effect=f"changes nothing, because {target_name} is the owner of {project}")

    lines = [f"{target_name} takes over {', '.join(view.volumes)} from {view.owner_name}"]
    lines += (f"  {display_name(service)} moves to {target_name}" for service in view.services)
    if accepts_loss:
        effect = f"gives up the writes to {project} that the standby lacks, even those that clients saw succeed"
        return PlanText(effect=effect, lines=tuple(lines))

    warnings = list(view.losses_of_a_move)
    if view.is_history_only:
        warnings.append(f"the earlier snapshots of {project} do not move with it, and are deleted")
    effect = f"briefly stops the services that use the volumes of {project}, and loses no write to them"
    return PlanText(effect=effect, lines=tuple(lines), warnings=tuple(warnings))


def lag_text(standby: FailoverStandbyView, now_ms: int) -> str:
    """Say in a word or two how current a standby is."""
    if not standby.is_alive or standby.fault:
        return standby.fault or "unreachable"
    if not standby.has_data:
        return "no copy yet"
    if standby.behind_since_ms is not None:
        return f"{format_duration(max(1, round((now_ms - standby.behind_since_ms) / 1000)))} behind"
    return "current" if standby.is_following else "not following"
