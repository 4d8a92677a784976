"""A Wasm service takes its volume along, on hosts where Docker is enabled but not installed."""

import re

from tests.support.local_cluster import Peer, running_cluster
from tests.support.paths import ROOT
from tests.support.waiting import until

SERVICE = f"""
[[service]]
name = "hello"
module = "{ROOT}/orca/examples/hello/hello.wat"
port = 80
health = "/healthz"
volumes = ["notes:/notes"]
"""


def test_wasm_volume_moves_and_is_removed_and_bad_requests_change_nothing(monkeypatch, tmp_path):
    up_command = Peer.up_command
    monkeypatch.setattr(Peer, "up_command", lambda self: [one for one in up_command(self) if one != "--no-docker"])
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/missing.sock")
    with running_cluster(2) as cluster:
        first, second = cluster.nodes
        until(lambda: len(first.get("/v1/status").json()["nodes"]) == 2, "both nodes are known")
        runtimes = {one["kind"]: one["is_available"] for one in first.get("/v1/node").json()["facts"]["runtimes"]}
        assert runtimes == {"wasm": True, "docker": False}
        first.cli("cordon", "n2").good()
        first.cli("deploy", first.file("hello.toml", SERVICE)).good()
        old, new = (one.data / "volumes/default/notes" for one in cluster.nodes)
        (old / "note").write_text("kept")
        for args, code, text in (
            (("move", "notes", "--to", "n2"), 4, "n2 is cordoned"),
            (("move", "notes", "--to", "n9"), 3, "available nodes: n1, n2"),
            (("move", "note", "--to", "n2"), 3, "available volumes: default/notes"),
            (("move", "notes"), 2, "--to NODE"),
            (("move", "notes", "--cancel"), 3, "is not being moved"),
            (("rm", "notes", "--to", "n2"), 2, "--to applies only to"),
            (("standby", "notes", "--every", "often"), 2, "--every"),
            (("standby", "notes"), 4, "cannot be paused"),
            (("promote", "notes"), 3, "has no file standby"),
        ):
            done = second.cli("volume", *args)
            assert (done.code, text in done.err) == (code, True), done
        first.cli("uncordon", "n2").good()

        second.cli("drain", "n1", "--with-volumes").good()
        assert (new / "note").read_text() == "kept"
        assert [one["node"] for one in second.get("/v1/allocations").json()["allocations"]] == [second.id]
        until(lambda: not old.exists(), "the source deletes its data")
        assert "move_volume" in first.cli("audit").good().out

        first.cli("undrain", "n1").good()
        apart = f"{SERVICE}replicas = 2\nplacement = {{ replicas_per_node_max = 1 }}\n"
        first.cli("deploy", first.file("hello.toml", apart)).good()
        (old / "other").write_text("split off")
        assert "can use no other" in first.cli("volume", "rm", "notes", "--from", "n1").err
        first.cli("deploy", first.file("hello.toml", SERVICE)).good()
        for command in (("status",), ("doctor",), ("volume", "ls")):
            assert "is split into separate copies" in first.cli(*command).out
        assert first.cli("scale", "hello=2").code == 4
        first.cli("volume", "rm", "notes", "--from", "n1").good()
        assert "no other node" in first.cli("volume", "rm", "notes", "--from", "n2").err
        first.cli("scale", "hello=2").good()
        assert {one["node"] for one in first.get("/v1/allocations").json()["allocations"]} == {second.id}
        assert (old.exists(), (new / "note").read_text()) == (False, "kept")

        first.cli("rm", "hello", "--yes").good()
        until(lambda: not first.get("/v1/allocations").json()["allocations"], "the replica is gone")
        assert re.search(r"default/notes +n2 +[\d.]+ K?i?B +orphan", first.cli("volume", "ls").good().out)
        first.cli("volume", "rm", "notes").good()
        assert not list(new.parent.iterdir())
        assert first.cli("volume", "ls").good().out == "no volumes\n"
