"""A resolved alert keeps the diagnosis that it had while it fired."""

import pytest
import trio
from msgspec.structs import replace

from node.alerts.diagnosis.history import DiagnosisHistory, with_kept_diagnosis
from orca.model.alerts.views import AlertState, AlertSummary, CauseKind, PossibleCause, SummaryAuthor
from tests.unit.node.alerts.diagnosis.test_root_cause import SURGE, alert


def diagnosed(text, kind=CauseKind.DEPENDENCY_DOWN, **rest):
    cause = PossibleCause(cause=text, because="", command="", kind=kind)
    summary = AlertSummary(text=text, by=SummaryAuthor.TEMPLATE)
    return replace(alert(SURGE, "api"), causes=(cause,), summary=summary, **rest)


def resolved(since_ms):
    return replace(alert(SURGE, "api", since_ms), state=AlertState.RESOLVED, resolved_at_ms=since_ms + 60_000)


def test_best_diagnosis_is_kept_for_its_own_occurrence_only():
    history = DiagnosisHistory()
    history.note([diagnosed("unknown", CauseKind.OTHER), diagnosed("stopped"), diagnosed("back", is_recovering=True)])
    assert with_kept_diagnosis(resolved(0), history.visible_to(())).headline == "stopped"
    assert with_kept_diagnosis(resolved(900_000), history.visible_to(())).summary is None


def test_limited_reader_gets_no_diagnosis_that_names_another_project():
    history = DiagnosisHistory()
    history.note([diagnosed("stopped", root_service="other/db")])
    assert [len(history.visible_to(one)) for one in (("default",), ("other",), ("default", "other"))] == [0, 0, 1]


@pytest.mark.parametrize("damage", [b"", b"[{", b"\xff\xfe", b"{}"])
async def test_diagnoses_survive_a_restart_and_replace_a_damaged_file(tmp_path, nursery, damage):
    path, before, after = tmp_path / "diagnoses.json", DiagnosisHistory(), DiagnosisHistory()
    path.write_bytes(damage)
    before.note([diagnosed("stopped")])
    for history, is_done in ((before, lambda: path.read_bytes() != damage), (after, lambda: after.visible_to(()))):
        nursery.start_soon(history.persist, path)
        with trio.fail_after(60):
            while not is_done():  # noqa: ASYNC110
                await trio.sleep(0.01)
    assert after.visible_to(()) == before.visible_to(())
