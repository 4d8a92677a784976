"""Log messages of the gossip protocol follow the node's logging configuration."""

import json

import structlog

from gossip.effects import LogMessage, MessageLevel
from node.cluster.membership.peer_facts import PeerFacts
from node.cluster.membership.service import Membership
from node.core.clock.real_clock import SystemClock, SystemIds
from node.core.monitoring.logging import configure_logging
from node.core.state.observed_state import ObservedTable
from node.store.data_directory import DataDirectory
from node.store.lmdb_environment import Environment
from node.store.node_identity import start_identity
from orca.config import GossipSection, LogFormat


def test_gossip_messages_use_configured_format_stream_and_level(tmp_path, capsys):
    with DataDirectory.open(tmp_path / "data") as directory, Environment.open(directory) as environment:
        identity = start_identity(environment, SystemIds(), "n1")
        facts = PeerFacts(ObservedTable())
        membership = Membership(GossipSection(), identity, SystemClock(), environment, facts, lambda *_: None)
        before = structlog.get_config()
        configure_logging(LogFormat.JSON)
        try:
            for level in MessageLevel:
                membership._on_effect(LogMessage(message="refuted a suspect message", level=level))
        finally:
            structlog.configure(**before)
    out, err = capsys.readouterr()
    assert [json.loads(line)["level"] for line in err.splitlines()] == ["info", "warning"]
    assert out == ""
