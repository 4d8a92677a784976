"""`orca shell` in a terminal, and as a script; `orca top`."""

import json
import os
import re
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.process.daemon.slow_link import slow_link
from tests.process.daemon.terminal import Terminal, terminal
from tests.support.daemon import Node
from tests.support.local_cluster import Cluster, running_cluster
from tests.support.screen import screen
from tests.support.service_files import HELLO_WAT, module
from tests.support.waiting import until

pytestmark = pytest.mark.long

PROMPT = "1 of 1 voters"
"""Part of the toolbar, which appears when the shell is ready for input."""
TAB, CTRL_C, CTRL_D, CTRL_R = "\t", "\x03", "\x04", "\x12"


@pytest.fixture(scope="module")
def node(wasm_node: Node) -> Node:
    wasm_node.file("hello.wat", HELLO_WAT)
    wasm_node.cli("deploy", wasm_node.file("hello.toml", module("hello", replicas=2))).good()
    return wasm_node


@pytest.fixture
def shell(node: Node, tmp_path: Path) -> Iterator[Terminal]:
    with terminal("shell", environ={**node.environ(), "XDG_STATE_HOME": str(tmp_path)}) as made:
        made.wait_for(PROMPT)
        yield made


@pytest.mark.medium
def test_commands_run_without_the_orca_prefix_and_the_toolbar_shows_the_cluster(shell: Terminal) -> None:
    shell.type("ps\r")
    shell.wait_for("hello       2")
    shell.wait_for(PROMPT)
    shell.type("nonsense\r")
    shell.wait_for("No such command 'nonsense'")
    shell.wait_for(PROMPT)
    shell.type("exit\r")
    assert shell.ended() == 0


def test_commands_options_and_live_names_are_completed(shell: Terminal) -> None:
    shell.type("histo")
    shell.wait_for("List the revisions")
    shell.type(TAB + " hel")
    shell.wait_for("hello")
    shell.type(TAB + "\r")
    shell.wait_for("deploy")
    shell.wait_for(PROMPT)
    shell.type("logs he")
    shell.wait_for("hello.1")
    shell.type(CTRL_C)
    shell.wait_for(PROMPT)
    shell.type("ps --a")
    shell.wait_for("--all")


def test_follow_up_question_is_about_the_service_of_the_previous_one(node: Node) -> None:
    lines = b"where does hello run? | head 2\nand its logs?\nask --json what about its version\n"
    text, _, reply = node.cli("shell", stdin=lines).good().out.partition("{")
    assert "orca logs hello" in text
    assert json.loads("{" + reply)["about"] == ["hello"]


@pytest.mark.medium
def test_sentence_is_asked_and_changes_nothing(shell: Terminal, node: Node) -> None:
    shell.type("what's the image of hello\r")
    shell.wait_for("topic: version; subject: hello")
    shell.wait_for(PROMPT)
    shell.type("stop hello from crashing please\r")
    shell.wait_for("As a fallback")
    shell.wait_for(PROMPT)
    assert "stopped" not in node.cli("ls").good().out


@pytest.mark.parametrize(
    ("line", "message"),
    [("stauts", "`orca status`"), ("deplyo hello", "`orca deploy`"), ("take backup", "end a question with `?`")],
)
def test_script_stops_at_a_line_that_is_not_a_command(node: Node, line: str, message: str) -> None:
    done = node.cli("shell", stdin=f"{line}\nps\n".encode())
    assert done.code == 2
    assert message in done.err
    assert "ENDPOINT" not in done.out


def test_slow_link_does_not_block_commands_or_typing(node: Node, tmp_path: Path) -> None:
    node.cli("secrets", "set", "password", stdin=b"x").good()
    token = node.cli("token", "create", "--api", "slow", "--role", "admin", "--json").good().json()["token"]
    with slow_link(node.api, 0.15) as (port, flowing):
        environ = {**node.environ(), "XDG_STATE_HOME": str(tmp_path), "ORCA_NODE": f"127.0.0.1:{port}"}
        environ["ORCA_TOKEN"] = token  # the link is a forwarder, so it has no local rights
        with screen("shell", environ=environ, columns=160) as shell:
            shell.wait_for(PROMPT)
            flowing.clear()
            shell.type("secrets rm pa")
            shell.wait_for("password")
            shell.press("C-u")
            shell.type("ps")
            shell.press("Enter")
            flowing.set()
            assert "is unreachable" not in shell.wait_for("ENDPOINT")


def test_output_goes_through_filters(shell: Terminal) -> None:
    shell.type("status --json | json services[].name\r")
    shell.wait_for("\r\nhello")
    shell.wait_for(PROMPT)
    shell.type("ps | grep -v hello | count\r")
    shell.wait_for("\r\n1")


def test_ctrl_c_clears_or_interrupts_and_ctrl_d_exits(shell: Terminal) -> None:
    shell.type("rm -y hel" + CTRL_C)
    shell.wait_for(PROMPT)
    shell.type("events -f\r")
    shell.wait_for("is ready")
    shell.type(CTRL_C)
    shell.wait_for(PROMPT)
    shell.type("version\r")
    shell.wait_for("node 0.")
    shell.wait_for(PROMPT)
    shell.type(CTRL_D)
    assert shell.ended() == 0


def test_question_mark_shows_help_and_keeps_the_line(shell: Terminal) -> None:
    shell.type("scale ?")
    shell.wait_for("Usage: scale")
    shell.type("hello=2\r")
    shell.wait_for("hello is healthy")


def test_watched_command_runs_again_until_ctrl_c(shell: Terminal) -> None:
    shell.type("watch -n 0.2 ps\r")
    shell.wait_for("every 0.2 s: ps")
    shell.wait_for("every 0.2 s: ps")
    shell.type(CTRL_C)
    shell.wait_for(PROMPT)
    shell.type("version\r")
    shell.wait_for("node 0.")


def test_continuation_lines_are_joined_and_unicode_is_kept(shell: Terminal) -> None:
    shell.type("help \\\r")
    shell.wait_for("…")
    shell.type("watch\r")
    shell.wait_for("repeat a command")
    shell.wait_for(PROMPT)
    shell.type("logs größe\r")
    shell.wait_for("größe")


def test_history_is_searchable_and_persistent(node: Node, tmp_path: Path) -> None:
    environ = {**node.environ(), "XDG_STATE_HOME": str(tmp_path)}
    with terminal("shell", environ=environ) as first:
        first.wait_for(PROMPT)
        first.type("history hello\r")
        first.wait_for("deploy")
        first.wait_for(PROMPT)
        first.type(CTRL_D)
        first.ended()
    assert (tmp_path / "orca" / "shell_history").stat().st_mode & 0o077 == 0
    with terminal("shell", environ=environ) as second:
        second.wait_for(PROMPT)
        second.type(CTRL_R + "hist")
        second.wait_for("history hello")
        second.type("\r\r")
        second.wait_for("deploy")


def test_shell_survives_a_resize_and_ten_thousand_pasted_lines(shell: Terminal) -> None:
    shell.resize(20, 60)
    shell.type("\x1b[200~" + "# line\n" * 10_000 + "\x1b[201~\r")
    shell.type("version\r")
    shell.wait_for("node 0.")


def test_script_stops_at_the_first_line_that_fails_with_its_code(node: Node) -> None:
    done = node.cli("shell", stdin=b"ps | head 1\n# fine so far\nhistory nobody\nversion\n")
    assert done.code == 3
    assert "ID" in done.out
    assert "node 0." not in done.out
    assert node.cli("shell", "-c", "ps | grep hello | count").good().out == "2\n"
    assert node.cli("shell", "-c", "ps | sed x").code == 2


def test_top_shows_the_cluster_and_applies_changes_after_confirmation(node: Node) -> None:
    with screen("top", environ=node.environ()) as top:
        top.wait_for("1 of 1 nodes")
        top.wait_for("2/2  healthy")
        top.press("s", "3", "Enter")
        top.wait_for("3/3  healthy")
        top.wait_for("hello was scaled")  # events arrive on their own stream
        top.press("r")
        top.wait_for("Restart hello (3 replicas)?")
        top.press("Enter")
        top.wait_for("nothing was changed")
        top.press("d")
        assert "hello.3" in top.wait_for("is correctly placed")
        top.press("Escape", "5")
        top.wait_for("logs of hello")
        top.resize(40, 160)
        until(lambda: all(text in top.look() for text in ("─ 3 alerts ─", "FREE")), "a large screen shows more at once")
        top.press("q")
        top.wait_for("ended with 0")
    assert node.cli("top").code == 2


def test_shell_and_top_fail_over_to_another_node(tmp_path: Path) -> None:
    with running_cluster(3) as cluster:
        cluster.wait_settled()
        _outlive(cluster, tmp_path)
        with screen(
            "shell", environ={**cluster.nodes[1].environ(), "XDG_STATE_HOME": str(tmp_path)}, columns=120
        ) as shell:
            shell.wait_for("n2>")
            shell.type("use n3")
            shell.press("Enter")
            shell.wait_for(" n3 · ")
            until(lambda: re.search(r"· \d+ alert", shell.look()), "the toolbar counts the dead node's alert", 60)


def _outlive(cluster: Cluster, tmp_path: Path) -> None:
    victim = cluster.nodes[0]
    environ = {**victim.environ(), "XDG_STATE_HOME": str(tmp_path)}
    with terminal("shell", environ=environ) as shell, screen("top", environ=environ) as top:
        shell.wait_for_toolbar("3 of 3 voters")
        top.wait_for("3 of 3 nodes")
        shell.type("stat")
        os.kill(victim.pid, signal.SIGKILL)
        shell.wait_for("as of")
        shell.type("us\r")
        shell.wait_for("is unreachable")
        shell.wait_for("seen by n")
        shell.wait_for_toolbar("2 of 3 alive")
        assert f"{victim.name} is unreachable; switched to" in top.wait_for("2 of 3 nodes")
