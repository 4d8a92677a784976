"""Keep the diagnoses of firing alerts, because the state that explains an alert is gone once it resolves."""

from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Final

import msgspec
import structlog
import trio
from msgspec.structs import replace

from node.core.tasks.wakeup import Wakeup
from orca.host.atomic_files import replace_file
from orca.model.alerts.views import AlertState, AlertView, CauseKind
from orca.model.ids import ProjectName

FILE_NAME: Final = "diagnoses.json"
KEPT_MAX: Final = 200
SAVE_PAUSE_S: Final = 5.0
SKEW_MS: Final = 10_000
"""Nodes date the same occurrence differently if they know different reports of it."""
_log = structlog.get_logger("orca.alerts")


class DiagnosisHistory:
    """The best diagnosis of the last occurrence of each alert that this node has seen firing."""

    def __init__(self) -> None:
        self._kept: dict[str, AlertView] = {}
        self._changed = Wakeup()

    def visible_to(self, projects: Collection[ProjectName]) -> tuple[AlertView, ...]:
        """Return the diagnoses that concern only `projects`, or all of them."""
        return tuple(one for one in self._kept.values() if not projects or (one.service and one.is_within(projects)))

    def note(self, firing: Iterable[AlertView]) -> None:
        """Keep each diagnosis, unless an earlier one of the same occurrence says more."""
        for one in firing:
            known = self._kept.get(one.id)
            if known is None or one.since_ms > known.since_ms + SKEW_MS or _worth(one) > _worth(known):
                self._kept.pop(one.id, None)
                self._kept[one.id] = one
                self._changed.notify()
        while len(self._kept) > KEPT_MAX:
            del self._kept[next(iter(self._kept))]

    async def persist(self, path: Path) -> None:
        """Load the saved diagnoses, then save changes until cancelled."""
        saved = 0
        self._kept = {one.id: one for one in await trio.to_thread.run_sync(_load, path)} | self._kept
        while True:
            await self._changed.wait(saved)
            saved = self._changed.count
            try:
                await trio.to_thread.run_sync(_save, path, tuple(self._kept.values()))
            except OSError:
                saved = -1  # a full disk is an incident too, so try again
            await trio.sleep(SAVE_PAUSE_S)


def with_kept_diagnosis(alert: AlertView, kept: Sequence[AlertView]) -> AlertView:
    """Give a resolved alert the best diagnosis of the incident that it was part of."""
    if alert.state is not AlertState.RESOLVED:
        return alert
    began_ms, until_ms = alert.since_ms - SKEW_MS, alert.resolved_at_ms or alert.last_ms
    fitting = (
        one
        for one in kept
        if alert.id in (one.id, *one.stands_for) and one.since_ms <= until_ms
        if max((one.last_ms, one.since_ms, *(step.at_ms for step in one.timeline))) >= began_ms
    )
    best = max(fitting, key=_worth, default=None)
    if best is None or best.summary is None:
        return alert
    return replace(
        alert,
        summary=replace(best.summary, is_pending=False),
        causes=best.causes,
        evidence=best.evidence,
        root_service=best.root_service,
        root_node=best.root_node,
        affected=best.affected,
        timeline=best.timeline,
        changes=best.changes,
        failure=best.failure,
        output=best.output,
    )


def _worth(alert: AlertView) -> tuple[int, ...]:
    is_known = any(one.kind is not CauseKind.OTHER for one in alert.causes[:1])
    size = len(alert.affected) + len(alert.stands_for)
    has_all_logs = not any(item.is_gap for item in alert.evidence)
    clarity = (alert.observed_cause is not None, is_known, bool(alert.root_node))
    return *clarity, size, not alert.is_recovering, has_all_logs, len(alert.evidence)


def _load(path: Path) -> tuple[AlertView, ...]:
    try:
        return msgspec.json.decode(path.read_bytes(), type=tuple[AlertView, ...])
    except FileNotFoundError:
        return ()
    except (OSError, ValueError, msgspec.MsgspecError) as error:
        _log.warning("cannot read the diagnoses of earlier alerts", path=str(path), reason=str(error))
        return ()


def _save(path: Path, alerts: tuple[AlertView, ...]) -> None:
    replace_file(path, msgspec.json.encode(alerts), is_synced=False, mode=0o600, draft_name=f"{path.stem}.partial")
