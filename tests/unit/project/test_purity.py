"""The purity contract covers the modules that declare themselves pure, and rejects one that is not."""

import grimp
import pytest
from importlinter import configuration

from tests.unit.project.purity import PureModulesContract, declares_purity, pure_modules


@pytest.mark.parametrize(
    ("text", "is_pure"),
    [
        ('"""Rank nodes. No I/O."""\n', True),
        ('"""Rank nodes. No\nI/O; shared with the simulator.\n\nMore.\n"""\n', True),
        ('"""Run the ranking.\n\nNo I/O happens before the first call.\n"""\n', False),
        ('"""Run the ranking."""\n\n\ndef rank():\n    """No I/O."""\n', False),
        ("", False),
    ],
)
def test_only_the_first_paragraph_of_a_module_declares_purity(text, is_pure):
    assert declares_purity(text) is is_pure


def test_protocols_and_data_safety_rules_are_declared_pure():
    expected = {"consensus", "gossip", "orca.model", "orca.specs", "node.app_data.replication.shipping"}
    assert expected <= set(pure_modules())


@pytest.mark.parametrize(("imported", "is_kept"), [("typing", True), ("trio", False)])
def test_contract_rejects_a_forbidden_import_in_a_pure_package(imported, is_kept):
    configuration.configure()
    graph = grimp.ImportGraph()
    for name in (*pure_modules(), "trio"):
        graph.add_module(name)
    graph.add_import(importer="consensus.raft", imported=imported, line_number=1, line_contents=f"import {imported}")

    session = {"root_packages": ["consensus"], "include_external_packages": "True"}
    contract = PureModulesContract("purity", session, {"forbidden_modules": ["trio"]})
    assert contract.check(graph, verbose=False).kept is is_kept
