"""The incident report numbers and redacts its evidence, and keeps quoted text from acting as Markdown."""

from functools import partial

from msgspec.structs import replace

from node.alerts.report.builder import Readings, build_report
from node.alerts.report.markdown import markdown_of
from node.alerts.report.metrics import describe_metrics
from node.core.secrets.redaction import without_secrets
from orca.model.alerts.views import TimelineEntry
from orca.model.deploys.requests import FieldChange, RevisionView
from orca.model.monitoring.timeseries import SeriesPoint, SeriesView
from orca.model.monitoring.views import LogRecord
from tests.support.node.diagnosed_alerts import alert_with_log

WEB = "default/web"
ERROR = "ERROR login as swordfish refused"
ALERT = replace(alert_with_log([ERROR]), timeline=(TimelineEntry(at_ms=500, text="ann deployed revision 2 of web"),))


def revision(number, at_ms, **fields):
    changes = tuple(FieldChange(key=key, before=before, after=after) for key, (before, after) in fields.items())
    return RevisionView(
        revision=number, created_at_ms=at_ms, cause="", workload="", replicas=1, is_current=False, fields=changes
    )


def report(lines=(), revisions=()):
    logs = [LogRecord(service=WEB, allocation="a", slot=0, at_ms=0, stream="stdout", text=one) for one in lines]
    redact = partial(without_secrets, secrets=["swordfish"])
    return build_report(ALERT, Readings(at_ms=9000, redact=redact, revisions={WEB: revisions}, logs={WEB: logs}))


def texts(found, section):
    return [one.text for one in found.evidence if one.section.value == section]


def test_changed_file_is_named_without_its_digests():
    change = {"mounts./app.cfg.content": (f'"sha256:{"a1" * 32}"', f'"sha256:{"b2" * 32}"')}
    found = report(revisions=[revision(2, 500, **change)])
    assert texts(found, "changes") == ["revision 2 of web changed mounts./app.cfg.content"]


def test_new_image_is_one_change():
    change = {"source.digest": ("a", "b"), "source.image": ("web:1", "web:2")}
    found = report(revisions=[revision(2, 500, **change)])
    assert texts(found, "changes") == ["revision 2 of web changed source.image from web:1 to web:2"]


def test_evidence_is_numbered_in_the_order_of_its_sections():
    found = report([ERROR], [revision(2, 500, image=('"web:1"', '"web:2"'))])
    assert [one.number for one in found.evidence] == list(range(1, len(found.evidence) + 1))
    sections = list(dict.fromkeys(one.section.value for one in found.evidence))
    assert sections == ["symptoms", "timeline", "changes", "observations", "logs", "log-context"]
    assert texts(found, "logs") == ["web logged: ERROR login as [redacted] refused"]
    assert "- **[3]** 1970-01-01 00:00:00 UTC `ann deployed revision 2 of web`" in markdown_of(found)


def test_only_recent_changes_are_listed_and_no_secret_is_shown_anywhere():
    changed = revision(2, 500, MODE=("a", "swordfish"), API_KEY=("", "hunter2"), URL=("db://u:hunter2@h", ""))
    found = report([ERROR, "password=hunter2"], [changed, revision(1, -700_000, OLD=("a", "b"))])
    assert texts(found, "changes") == [
        "revision 2 of web changed MODE from a to [redacted]",
        "revision 2 of web set API_KEY (value not shown)",
        "revision 2 of web removed URL, which was db://[redacted]@h",
    ]
    assert "swordfish" not in repr(found)
    assert "hunter2" not in repr(found)


def test_log_context_surrounds_the_most_relevant_line():
    (context,) = texts(report([*map(str, range(20)), ERROR, *map(str, range(20, 40))]), "log-context")
    before, after = map(str, range(14, 20)), map(str, range(20, 26))
    assert context.split("\n") == ["log of web.1:", *before, "ERROR login as [redacted] refused", *after]


def test_quoted_text_cannot_end_its_code_span_or_block():
    markdown = markdown_of(report(["```", "# <img src=x>\x1b[2J"], [revision(2, 500, command=("", "`id` <b>"))]))
    assert "`` revision 2 of web set command to `id` <b> ``" in markdown
    assert "  ````text\n  ```\n  # <img src=x>\n  ````\n" in markdown


def test_metrics_compare_the_incident_with_the_time_before_it():
    def series(metric, *peaks):
        points = tuple(SeriesPoint(at_s, 0.0, peak) for at_s, peak in peaks)
        return SeriesView(figure=metric, node="n", service=WEB, points=points)

    measured = [
        series("error_share", (700, 0.0), (960, 0.5)),
        series("error_share", (1000, 0.25)),
        series("memory_bytes", (1000, 2**29)),
        series("cpu_milli", (700, 100)),
    ]
    assert describe_metrics(measured, 1_000_000, 10) == [
        "highest share of 5xx responses of web on one node: 50% around the incident, 0% before",
        "highest memory use of a replica of web: 512 MiB around the incident",
    ]
