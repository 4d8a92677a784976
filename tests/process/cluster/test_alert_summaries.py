"""A summary is written when its alert fires, every node shows it, and it can follow the notification."""

import pytest

from tests.process.daemon import short_timers
from tests.process.node.alerts.notifications.receiver import receiving
from tests.process.node.alerts.summaries.endpoint import answering
from tests.support.local_cluster import running_cluster
from tests.support.node.api.fake_model import restated
from tests.support.waiting import until

pytestmark = pytest.mark.long
PATIENCE_S = 120.0
SUMMARY = "Currently, crash keeps restarting."
CRASH_WAT = '(module (memory (export "memory") 1) (func (export "_start") unreachable))'
CRASH_TOML = '[[service]]\nname = "crash"\nruntime = "wasm"\nmodule = "crash.wat"\n'


def test_summary_is_written_before_anyone_looks_and_shared_by_all_nodes():
    with answering() as endpoint, receiving() as receiver:
        endpoint.says = restated
        config = f'[ai.summary]\nurl = "{endpoint.url}"\nmodel = "large"\n'
        with running_cluster(3, config, program=short_timers.PROGRAM) as cluster:
            leader = cluster.wait_settled()
            leader.file("crash.wat", CRASH_WAT)
            leader.cli("deploy", leader.file("crash.toml", CRASH_TOML), "--detach").good()

            def is_written():
                # This list of diagnoses starts no model.
                return any(SUMMARY in node.get("/v1/alerts?kept=true").text for node in cluster.nodes)

            until(is_written, "a node writes the summary", PATIENCE_S)
            asked = len(endpoint.asked)
            for node in cluster.nodes:
                assert f"Summary by the model large:\n  {SUMMARY}" in node.cli("alerts").out
            assert len(endpoint.asked) == asked, "the other nodes took over the first one's text"

            leader.cli("alerts", "notify", "add", "ops", receiver.address).good()
            until(lambda: len(receiver.came) > 1, "the summary follows the notification", PATIENCE_S)
            assert [SUMMARY in notice["message"] for notice in receiver.came] == [False, True]
