"""The published verdicts on accounts belong to the recorded incidents."""

import tomllib

from simulations.bench.summaries.account_cases import UNSEEN_REPORTS, unseen_reports


def test_thirty_incidents_are_labelled_and_their_selected_lines_are_verbatim():
    reports = unseen_reports()
    labels = tomllib.loads(UNSEEN_REPORTS.with_name("account_labels.toml").read_text(encoding="utf-8"))
    assert len(reports) == 30
    assert labels.keys() == reports.keys()

    for name, report in reports.items():
        evidence = {f"[{item.number}] {item.text}" for item in report.evidence}
        assert evidence.issuperset(labels[name].get("lines", ()))
