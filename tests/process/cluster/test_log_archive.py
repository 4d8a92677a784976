"""The logs of replaced Wasm replicas are searchable from any node."""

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


def test_another_node_finds_a_line_from_before_two_deploys_and_a_crash_and_warns_when_its_node_is_gone():
    with running_cluster(2) as cluster:
        first, second = cluster.nodes
        until(lambda: len(first.get("/v1/status").json()["nodes"]) == 2, "both nodes are known")
        for word in ("one", "two", "six"):
            first.file("job.wat", PRINTER.replace("WORD", word))
            first.cli("deploy", first.file("job.toml", JOB)).good()
        second.kill()
        second.start()

        def found(*arguments):
            return [json.loads(one) for one in first.cli("logs", *arguments, "--json").good().out.splitlines()]

        def texts(query):
            return [json.loads(one)["text"] for one in first.get(f"/v1/logs?{query}").text.splitlines()]

        until(lambda: texts("history=true") == ["one", "two", "six"], "n2 is reachable again")
        (line,) = found("job", "--since", "yesterday", "--grep", "^ON", "-i")
        assert (line["text"], line["revision"], line["slot"]) == ("one", 1, 0)
        assert [one["text"] for one in found("job", "--previous")] == ["one", "two"]
        assert texts(f"until_ms={line['at_ms']}") == ["one"]
        assert texts("limit=2&project=default") == ["two", "six"]
        assert first.get("/v1/logs?grep=(").status == 400

        second.kill()
        done = first.cli("logs", "job", "--previous").good()
        assert done.out == ""
        assert f"previous logs may be incomplete: n2 ({second.id}) is unreachable" in done.err
        assert f"n2 ({second.id}) is unreachable" in first.cli("logs", "job", "--since", "1h").good().err
