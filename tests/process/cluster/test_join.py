"""Join, leave and remove nodes, with kills at every step and with invalid tokens.

`ORCA_JOIN_KILLS` is how often a node is also killed at a random moment while it joins.
"""

import os
import queue
import random
import signal
import subprocess
import threading
import time
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from tests.process.cluster.relay import JOIN, relay_to
from tests.support import fork_server
from tests.support.local_cluster import SETTLE_S, Cluster, Peer, allow_more_time, running_cluster
from tests.support.paths import ROOT
from tests.support.waiting import pause, until

pytestmark = pytest.mark.long

LOCKED_OUT_S = 5.0
KILLS = int(os.environ.get("ORCA_JOIN_KILLS", "4"))


def newcomer(directory: Path, name: str = "new") -> Peer:
    (directory / name).mkdir()
    return Peer(directory / name, name=name)


def join(peer, token, *members):
    """Run `orca join --join-only` to completion."""
    peer.peers, peer.token = tuple(one.address for one in members), token
    command, env = [*peer.up_command(), "--join-only"], {**os.environ, "ORCA_JOIN_TOKEN": token}
    done = fork_server.run(command, input=b"", timeout=SETTLE_S, cwd=ROOT, env=env)
    return subprocess.CompletedProcess(command, done.returncode, done.stdout.decode(), done.stderr.decode())


def tokens(member: Peer) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = member.get("/v1/tokens").json()["tokens"]
    return found


def known_nodes(member: Peer) -> set[str]:
    """Return the names of the admitted nodes according to `member`."""
    quorum = member.quorum()
    return {one["name"] for one in quorum["members"]} if quorum is not None else set()


@pytest.mark.medium
def test_invalid_join_tokens_are_rejected_with_a_reason_and_change_nothing(tmp_path: Path) -> None:
    with running_cluster(1) as cluster, running_cluster(1) as other:
        founder, stranger = cluster.nodes[0], other.nodes[0]
        token = founder.make_token()
        foreign = stranger.make_token()
        peer = newcomer(tmp_path)
        wrong = token[:-8] + "aaaaaaaa"
        cases = (
            ("orca-nonsense", 2, "invalid join token"),
            (wrong, 7, "is not valid: mistyped"),
            (foreign, 7, "Nothing was sent"),
        )
        for text, code, expected_text in cases:
            done = join(peer, text, founder)
            assert done.returncode == code, done.stderr
            assert expected_text in done.stderr
            assert text not in done.stdout + done.stderr, "the token is never printed"
        short = founder.make_token(ttl_s=0.2)
        pause(0.5)
        expired = join(peer, short, founder)
        assert expired.returncode == 7
        assert "expired" in expired.stderr
        assert "orca token create" in expired.stderr
        assert known_nodes(founder) == {"n1"}
        assert join(peer, token, founder).returncode == 0
        used = join(newcomer(tmp_path, "late"), token, founder)
        assert used.returncode == 7
        assert "used up" in used.stderr
        again = join(peer, token, founder)
        assert again.returncode == 0, again.stderr
        assert known_nodes(founder) == {"n1", "new"}
        redeemed = {one["id"]: one["nodes"] for one in tokens(founder)}
        assert redeemed[token.split("-")[2]] == ["new"], "joining twice uses the token once"
        secrets = [text.split("-")[3] for text in (token, foreign, short)]
        assert not [one for one in secrets if one in founder.log + stranger.log]


def begin_join(peer, token, port):
    """Start `orca join --join-only` through `port`."""
    peer.peers, peer.token = (f"127.0.0.1:{port}",), token
    command, env = [*peer.up_command(), "--join-only"], {**os.environ, "ORCA_JOIN_TOKEN": token}
    with (peer.directory / "log").open("ab") as log:
        return peer.popen(command, cwd=ROOT, stdout=log, stderr=log, env=env)


def is_one_node_with_one_use(founder: Peer, peer: Peer, token: str) -> None:
    """Assert that after all attempts `peer` is one node, replicates the log, and has used `token` once."""
    peer.start()
    until(lambda: known_nodes(founder) == {"n1", "new"}, "the newcomer is known", SETTLE_S)
    founder.write("kept", "word")
    until(lambda: peer.values("kept") == ["word"], "the newcomer replicates the write", SETTLE_S)
    (made,) = tokens(founder)
    assert (made["uses_left"], made["nodes"]) == (0, ["new"])
    assert token.split("-")[3] not in peer.log + founder.log


def test_joiner_killed_at_every_step_joins_once_and_uses_the_token_once(tmp_path: Path) -> None:
    with running_cluster(1) as cluster, relay_to("127.0.0.1", cluster.nodes[0].mesh) as relay:
        founder, peer = cluster.nodes[0], newcomer(tmp_path)
        token = founder.make_token()
        started = queue.SimpleQueue()
        relay.on_step = lambda: started.get().kill()
        try:
            for step, what in enumerate(JOIN, 1):
                relay.at = step
                started.put(process := begin_join(peer, token, relay.port))
                assert process.wait(SETTLE_S) == -signal.SIGKILL, f"it dies when {what}: {peer.log[-2000:]}"
                assert known_nodes(founder) == ({"n1", "new"} if step == len(JOIN) else {"n1"}), what
            with mock.patch.object(peer, "popen", subprocess.Popen):  # a forked process has its parent's command line
                process = begin_join(peer, token, relay.port)
            listing = Path(f"/proc/{process.pid}/cmdline").read_bytes()
            assert token.encode() not in listing, "the process list does not show the token"
            assert process.wait(SETTLE_S) == 0, peer.log[-2000:]
            assert relay.steps >= len(JOIN), "the test covered every step"
            is_one_node_with_one_use(founder, peer, token)
        finally:
            if peer.is_running:
                peer.kill()


def test_join_succeeds_after_the_member_is_killed_at_every_step(tmp_path: Path) -> None:
    with running_cluster(1) as cluster, relay_to("127.0.0.1", cluster.nodes[0].mesh) as relay:
        founder, peer = cluster.nodes[0], newcomer(tmp_path)
        token = founder.make_token()
        died = threading.Event()

        def on_step() -> None:
            os.kill(founder.pid, signal.SIGKILL)
            died.set()

        relay.at, relay.on_step = 1, on_step
        joining = [begin_join(peer, token, relay.port)]

        def is_over(what: threading.Event | None) -> bool:
            """Return whether `what` is set or, without it, the join is complete. Restarts a join that has timed out."""
            if joining[-1].poll() not in (None, 0):
                joining.append(begin_join(peer, token, relay.port))
            return what.is_set() if what is not None else joining[-1].poll() == 0

        try:
            for step, what in enumerate(JOIN, 1):
                until(lambda: is_over(died), f"the member dies when {what}", SETTLE_S)
                died.clear()
                relay.at = step + 1 if step < len(JOIN) else 0
                assert founder.process is not None
                founder.process.wait(10)
                founder.spawn()  # the next kill may come before it is up
            founder.wait_up()
            until(lambda: is_over(None), "the newcomer is admitted", SETTLE_S)
            is_one_node_with_one_use(founder, peer, token)
        finally:
            joining[-1].kill()
            if peer.is_running:
                peer.kill()


def test_node_killed_repeatedly_while_joining_and_starting_joins_once(tmp_path: Path) -> None:
    with running_cluster(1) as cluster:
        founder, peer = cluster.nodes[0], newcomer(tmp_path)
        token = founder.make_token()
        rng = random.Random(7)
        try:
            for number in range(KILLS):
                allow_more_time()
                peer.peers, peer.token = (founder.address,), token
                peer.spawn()
                pause(rng.uniform(0.02, 0.6))
                peer.kill()
                if number % 2:
                    founder.kill()
                    founder.start()
            peer.peers, peer.token = (founder.address,), token
            is_one_node_with_one_use(founder, peer, token)
        finally:
            if peer.is_running:
                peer.kill()


def gossip_keys(member: Peer) -> set[str]:
    """Return the fingerprints of the members' gossip keys."""
    reply = member.get("/v1/gossip/keys", timeout_s=60)
    return set(reply.json()["reports"][0]["keys"]) if reply.status == 200 else set()


def locked_out(cluster: Cluster, removed: Peer) -> None:
    """Wait until the other nodes have dropped `removed`, one has logged why, and it has learned the reason."""
    others = [node for node in cluster.nodes if node is not removed]
    expected_text = f"{removed.name} ({removed.id}) was removed"
    for node in others:
        until(
            lambda node=node: removed.name not in known_nodes(node),  # type: ignore[misc]
            f"{node.name} has dropped {removed.name}",
            LOCKED_OUT_S,
        )
    until(lambda: any(expected_text in node.log for node in others), f"{removed.name} is rejected", LOCKED_OUT_S)
    until(lambda: expected_text in removed.log, f"{removed.name} logs the reason", LOCKED_OUT_S)


@pytest.mark.medium
def test_removed_node_is_permanently_locked_out_within_five_seconds(tmp_path: Path) -> None:
    with running_cluster(3) as cluster:
        leader = cluster.wait_settled()
        removed = next(node for node in cluster.nodes if node is not leader)
        before = removed.id
        old_keys = gossip_keys(leader)
        began = time.monotonic()
        reply = leader.cli("nodes", "rm", removed.name).good()
        assert f"removed {removed.name} ({removed.id})" in reply.out
        locked_out(cluster, removed)
        print(f"locked out after {time.monotonic() - began:.2f} s")  # noqa: T201
        cluster.nodes.remove(removed)
        try:
            until(lambda: len(now := gossip_keys(leader)) == 1 and now != old_keys, "gossip has a new key", SETTLE_S)
            cluster.write("kept", "after", through=leader)
            assert removed.values("kept") == [], "it replicates nothing any more"
            status = removed.cli("status").good()
            assert f"{removed.name} ({removed.id}) was removed from this cluster" in status.out
            reported = removed.cli("token", "create")
            assert reported.code == 7, reported
            assert "no longer accepts commands" in reported.err
            assert "orca token create" in reported.err, "the error has a hint"
            assert removed.get("/v1/services").json()["services"] is not None
            until(lambda: "rotated the data key" in leader.log, "the data key is rotated", SETTLE_S)
            os.kill(removed.pid, signal.SIGKILL)
            removed.process.wait(10)  # type: ignore[union-attr]
            rejected = join(removed, leader.make_token(), leader)
            assert rejected.returncode == 7
            assert before in rejected.stderr
            assert "empty data directory" in rejected.stderr
        finally:
            if removed.is_running:
                removed.kill()


def test_leaving_node_hands_over_its_vote_and_rejoins_as_the_same_node() -> None:
    with running_cluster(4) as cluster:
        leader = cluster.wait_settled()
        before = leader.id
        done = leader.cli("leave", timeout_s=120).good()
        assert "left" in done.out
        assert leader.process is not None
        assert leader.process.wait(20) == 0
        cluster.wait_settled()
        others = cluster.running
        until(lambda: leader.name not in known_nodes(others[0]), "it is no longer a member", SETTLE_S)
        failed = leader.run_up()
        assert failed.code == 7
        assert "has left it" in failed.err
        leader.peers, leader.token = (others[0].address,), others[0].make_token()
        leader.start()
        assert leader.get("/v1/node").json()["facts"]["id"] == before
        cluster.write("kept", "word")
        cluster.wait_values("kept", ["word"])


@pytest.mark.medium
def test_ca_rotation_reissues_every_node_certificate_and_drops_the_old_ca() -> None:
    with running_cluster(3) as cluster:
        leader = cluster.wait_settled()
        old = leader.get("/v1/ca").json()["authorities"][0]["fingerprint"]
        token = leader.make_token()
        leader.cli("ca", "rotate").good()

        def is_over() -> bool:
            reply = leader.get("/v1/ca").json()
            (only, *more) = reply["authorities"]
            return not more and only["fingerprint"] != old and only["nodes"] == 3

        until(is_over, "all nodes have a certificate from the one new CA", SETTLE_S)
        cluster.write("kept", "word")
        cluster.wait_values("kept", ["word"])
        with_old = join(newcomer(leader.directory), token, leader)
        assert with_old.returncode == 7
        assert "predates a CA rotation" in with_old.stderr
        leader.kill()
        cluster.wait_leader(other_than=leader)
        cluster.write("kept", "later")
        leader.start()
        cluster.wait_values("kept", ["word", "later"])
