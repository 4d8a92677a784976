"""The logs of replaced Wasm replicas are readable from any node."""

import json

from tests.support.local_cluster import running_cluster
from tests.support.waiting import until

PRINTER = """(module
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "\\10\\00\\00\\00\\04\\00\\00\\00")
  (data (i32.const 16) "WORD\\n")
  (func (export "_start") (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))
"""
JOB = (
    '[[service]]\nname = "job"\nmodule = "job.wat"\nworld = "command"\nrestart = "never"\nplacement = { node = "n2" }\n'
)


def test_another_node_returns_the_previous_logs_and_warns_when_their_node_is_down():
    with running_cluster(2) as cluster:
        first, second = cluster.nodes
        until(lambda: len(first.get("/v1/status").json()["nodes"]) == 2, "both nodes are known")
        for word in ("one", "two"):
            first.file("job.wat", PRINTER.replace("WORD", word))
            first.cli("deploy", first.file("job.toml", JOB)).good()
        until(lambda: any((second.data / "previous-logs").glob("*.jsonl")), "the first replica is removed")

        (line,) = map(json.loads, first.cli("logs", "job", "--previous", "--json").good().out.splitlines())
        assert (line["text"], line["revision"], line["slot"]) == ("one", 1, 0)

        second.kill()
        done = first.cli("logs", "job", "--previous").good()
        assert done.out == ""
        assert f"previous logs may be incomplete: n2 ({second.id}) is unreachable" in done.err
