"""Every alert rule links to the troubleshooting section that names it, and the quoted messages are real."""

import pytest

from orca.model.alerts.troubleshooting import troubleshooting_link
from orca.model.alerts.views import AlertRule
from tests.unit.docs.pages import DOCS, ROOT, anchors, blocks, code_spans, prose


@pytest.mark.parametrize("rule", AlertRule, ids=lambda rule: rule.value)
def test_rule_links_to_the_section_that_names_it(rule):
    path, _, anchor = troubleshooting_link(rule).partition("#")
    sections = prose((ROOT / path).read_text()).split("\n## ")[1:]
    assert [anchors(f"## {text}") for text in sections if rule.value in code_spans(text)] == [{anchor}]


def test_rule_of_a_later_release_links_to_the_page():
    assert (ROOT / troubleshooting_link(AlertRule("from-the-future"))).is_file()


def test_quoted_messages_are_in_the_source():
    files = [file for package in ("orca", "node", "consensus") for file in (ROOT / package).rglob("*.py")]
    source = "".join(file.read_text() for file in files)
    messages = "".join(blocks((DOCS / "troubleshooting.md").read_text(), "text")).splitlines()
    assert messages
    assert [message for message in messages if not all(part in source for part in message.split("…"))] == []
