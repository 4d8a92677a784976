"""A witness gives up its engine and its ports only when it can have nothing to look after."""

from node.cluster.witness_role import prepare_role, starts_as_witness
from orca.config import NodeConfig

WITNESS = NodeConfig(witness=True)


def test_new_witness_runs_without_an_engine_a_model_or_public_ports_from_then_on(tmp_path):
    for is_new in (True, False):
        config = prepare_role(WITNESS, tmp_path, is_new=is_new)
        assert (config.docker, config.ai.enabled, config.http_host) == (False, False, "127.0.0.1")


def test_node_that_has_been_full_keeps_its_engine(tmp_path):
    prepare_role(WITNESS, tmp_path, is_new=True)
    assert prepare_role(NodeConfig(), tmp_path, is_new=False) == NodeConfig()

    assert prepare_role(WITNESS, tmp_path, is_new=False) == WITNESS
    assert not starts_as_witness(tmp_path)
