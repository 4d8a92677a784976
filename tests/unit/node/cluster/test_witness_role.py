"""A witness gives up its engine and its ports only when it can have nothing to look after."""

import pytest

from node.cluster.witness_role import prepare_role, starts_as_witness, wanted_role
from orca.cli.arguments.node_options import apply_node_options, parse_node_arguments
from orca.config import NodeConfig, decode_config
from orca.errors import InvalidRequestError
from tests.support.consensus.scheduler.failover_world import FailoverWorld

WITNESS = NodeConfig(witness=True)
FULL = NodeConfig(witness=False)


def test_new_witness_runs_without_an_engine_a_model_or_public_ports_from_then_on(tmp_path):
    for is_new in (True, False):
        config = prepare_role(WITNESS, tmp_path, is_new=is_new)
        assert (config.docker, config.ai.enabled, config.http_host) == (False, False, "127.0.0.1")


def test_node_that_has_been_full_keeps_its_engine(tmp_path):
    prepare_role(WITNESS, tmp_path, is_new=True)
    assert prepare_role(FULL, tmp_path, is_new=False) == FULL

    assert prepare_role(WITNESS, tmp_path, is_new=False) == WITNESS
    assert not starts_as_witness(tmp_path)


def settings(text, *flags):
    return apply_node_options(decode_config(text.encode(), filename="cluster.toml"), parse_node_arguments(flags))


@pytest.mark.parametrize(
    ("text", "flags", "stays"),
    [
        ("", (), True),
        ("witness = false", (), False),
        ("", ("--no-witness",), False),
        ("witness = true", ("--no-witness",), False),
        ("witness = false", ("--witness",), True),
    ],
)
def test_witness_stays_one_until_it_is_told_otherwise(tmp_path, text, flags, stays):
    (tmp_path / "witness").touch()  # as 0.5.0 has left it
    config = prepare_role(settings(text, *flags), tmp_path, is_new=False)
    assert (config.witness, config.docker, starts_as_witness(tmp_path)) == (stays, not stays, stays)


def test_both_roles_at_once_are_rejected():
    with pytest.raises(InvalidRequestError, match="mutually exclusive"):
        settings("", "--witness", "--no-witness")


def test_failed_join_as_a_witness_does_not_decide_the_role_of_the_next_node(tmp_path):
    prepare_role(WITNESS, tmp_path, is_new=True)
    assert prepare_role(NodeConfig(), tmp_path, is_new=True) == NodeConfig()
    assert not starts_as_witness(tmp_path)


def test_witness_without_a_marker_keeps_its_recorded_role():
    world = FailoverWorld.running(nodes="abcd")
    assert not world.set_witness("d")
    assert wanted_role(NodeConfig(), world.state, "n-d") is None
    assert wanted_role(FULL, world.state, "n-d") is False
