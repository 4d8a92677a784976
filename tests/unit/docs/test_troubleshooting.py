"""Every alert rule links to the troubleshooting section that names it."""

import pytest

from orca.model.alert import AlertRule
from orca.model.troubleshooting import troubleshooting_link
from tests.unit.docs.pages import ROOT, anchors, code_spans, prose


@pytest.mark.parametrize("rule", AlertRule, ids=lambda rule: rule.value)
def test_rule_links_to_the_section_that_names_it(rule):
    path, _, anchor = troubleshooting_link(rule).partition("#")
    sections = prose((ROOT / path).read_text()).split("\n## ")[1:]
    assert [anchors(f"## {text}") for text in sections if rule.value in code_spans(text)] == [{anchor}]


def test_rule_of_a_later_release_links_to_the_page():
    assert (ROOT / troubleshooting_link(AlertRule("from-the-future"))).is_file()
