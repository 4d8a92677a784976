"""The command line as a process, against a node's API on a real socket."""

import os
import signal
import subprocess
import sys
import termios
from collections.abc import AsyncGenerator
from functools import partial
from pathlib import Path

import msgspec
import pytest
import trio

from node.runtime.interface import ExecRequest
from orca.errors import ConflictError
from orca.model.ids import ProjectName, ServiceId
from orca.model.replicas.allocation import Phase
from orca.model.services.views import AllocationsReply, RolloutState, ServicesReply, ServiceView
from tests.support import fork_server
from tests.support.node.api.fake_node import REPLICA, WEB, FakeControl, event, spec
from tests.support.node.api.raw import serving
from tests.support.orca.commands.views import allocation_view, service
from tests.support.paths import ROOT

pytestmark = pytest.mark.long


class Story(FakeControl):
    """A node that shows `views`; a deploy makes it show the next of `scenes`, one every change."""

    def __init__(self) -> None:
        super().__init__()
        self.views: tuple[ServiceView, ...] = (service("web", allocation_view("web", ready=True, id=str(REPLICA))),)
        self.scenes: list[tuple[ServiceView, ...]] = []
        self.specs[WEB] = spec("web")
        self.revisions[WEB] = 1

    async def services(self, project: ProjectName | None = None, only: tuple[ServiceId, ...] = ()) -> ServicesReply:
        shown = tuple(view for view in self.views if not only or view.id in only)
        return ServicesReply(observation=self.observation(), services=shown)

    async def allocations(self, service: ServiceId | None = None) -> AllocationsReply:
        return AllocationsReply(observation=self.observation(), allocations=())

    async def wait_change(self, after: int) -> int:
        if self.scenes:
            self.views = self.scenes.pop(0)
            self._changes += 1
            return self.change_count()
        return await super().wait_change(after)


@pytest.fixture
async def story() -> Story:
    return Story()


@pytest.fixture
async def node(story: Story) -> AsyncGenerator[str]:
    async with serving(story) as addresses:
        host, port = addresses.tcp[0]
        yield f"{host}:{port}"


async def orca(node: str, *args: str, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    command = [sys.executable, "-m", "orca", *args, "--node", node]
    if "--" in args:
        command = [sys.executable, "-m", "orca", "--node", node, *args]
    run = partial(fork_server.run, command, input=stdin, timeout=60, cwd=ROOT, env=os.environ)
    return await trio.to_thread.run_sync(run)


def service_file(directory: Path, name: str = "web") -> str:
    path = directory / "service.toml"
    path.write_text(f'[[service]]\nname = "{name}"\nimage = "web:1"\n')
    return str(path)


async def until_it_has_threads(pid: int, count: int) -> None:
    """Return once the process has so many threads: one of them waits for its input."""
    tasks = trio.Path(f"/proc/{pid}/task")
    while len(list(await tasks.iterdir())) < count:  # noqa: ASYNC110 - the kernel tells nobody
        await trio.sleep(0.01)


IN_DESTRUCTORS = """
from orca.cli import interrupt, main

class Busy:
    def __del__(self):
        sum(range(100_000))

interrupt.exit_on_interrupt()
print("ready", flush=True)
while True:
    Busy()
"""
"""A program that is nearly always where Python forgets a KeyboardInterrupt."""

PATIENT_COMPLETION = """
import runpy
from orca.cli.arguments import name_completion

name_completion.RESPONSE_S_MAX = 30.0
runpy.run_module("orca", run_name="__main__")
"""
"""`python -m orca`, except that completion waits for a slow node."""

FAILED_REPLICA = allocation_view("web", 0, 2, phase=Phase.BACKOFF, reason="exit code 1", restarts=5, id=str(REPLICA))


def rolling(*, fails: bool) -> list[tuple[ServiceView, ...]]:
    """A second revision of web, look by look."""
    old = allocation_view("web", 0, 1, ready=True)
    last = (
        service("web", old, FAILED_REPLICA, revision=2, state=RolloutState.FAILED, message="web.1 does not stay up")
        if fails
        else service("web", allocation_view("web", 0, 2, ready=True), revision=2, state=RolloutState.COMPLETED)
    )
    return [(service("web", old, allocation_view("web", 0, 2), revision=2),), (last,)]


async def test_deploy_ends_when_the_rollout_is_complete(story: Story, node: str, tmp_path: Path) -> None:
    story.scenes = rolling(fails=False)
    done = await orca(node, "deploy", service_file(tmp_path), "--note", "because")
    assert done.returncode == 0, done.stderr
    assert done.stdout == b"web is healthy, 1/1 ready, revision 2\n"
    assert b"web.1 ready" in done.stderr
    (verb, _, request) = story.calls[0]
    assert (verb, getattr(request, "note", "")) == ("deploy", "because")


async def test_failed_deploy_shows_the_replica_reason_and_logs(story: Story, node: str, tmp_path: Path) -> None:
    story.scenes = rolling(fails=True)
    done = await orca(node, "deploy", service_file(tmp_path))
    assert done.returncode == 1
    assert b"error: web: web.1 does not stay up" in done.stderr
    assert b"exit code 1" in done.stderr
    assert b"    | line 2" in done.stderr
    assert b"revision 1 keeps serving" in done.stderr


async def test_failed_deploy_in_json_is_one_document_and_one_error(story: Story, node: str, tmp_path: Path) -> None:
    story.scenes = rolling(fails=True)
    done = await orca(node, "--json", "deploy", service_file(tmp_path))
    assert done.returncode == 1
    outcome = msgspec.json.decode(done.stdout)
    assert outcome["wait"]["failures"][0]["serving"] == 1
    assert outcome["wait"]["logs"][REPLICA] == ["line 0", "line 1", "line 2"]
    assert msgspec.json.decode(done.stderr)["error"]["code"] == "deploy_failed"


async def test_wait_times_out_before_the_rollout_ends(story: Story, node: str, tmp_path: Path) -> None:
    story.scenes = rolling(fails=False)[:1]
    done = await orca(node, "deploy", service_file(tmp_path), "--timeout", "300ms")
    assert done.returncode == 1
    assert b"is not healthy after 300ms" in done.stderr


async def test_ctrl_c_leaves_the_rollout_alone_and_reports_it(story: Story, node: str, tmp_path: Path) -> None:
    story.scenes = rolling(fails=False)[:1]
    command = [sys.executable, "-m", "orca", "deploy", service_file(tmp_path), "--node", node]
    process = await trio.lowlevel.open_process(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, cwd=ROOT)
    assert process.stderr is not None
    said = b""
    with trio.fail_after(60):
        while b"web.1" not in said:
            said += await process.stderr.receive_some()
        process.send_signal(signal.SIGINT)
        async for chunk in process.stderr:
            said += chunk
        assert await process.wait() == 130
    await process.stderr.aclose()
    assert process.stdout is not None
    await process.stdout.aclose()
    assert b"continues in the background" in said
    assert b"Traceback" not in said
    assert [call[0] for call in story.calls] == ["deploy"]


async def test_ctrl_c_does_not_wait_for_standard_input(node: str) -> None:
    command = [sys.executable, "-m", "orca", "deploy", "-", "--node", node]
    process = await trio.lowlevel.open_process(
        command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, cwd=ROOT
    )
    assert process.stdin is not None
    assert process.stderr is not None
    with trio.fail_after(60):
        await until_it_has_threads(process.pid, 2)
        process.send_signal(signal.SIGINT)
        said = b"".join([chunk async for chunk in process.stderr])
        assert await process.wait() == 130
    assert said == b""
    await process.stdin.aclose()
    await process.stderr.aclose()


async def test_ctrl_c_before_the_command_starts_is_not_lost_in_a_destructor() -> None:
    command = [sys.executable, "-c", IN_DESTRUCTORS]
    process = await trio.lowlevel.open_process(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, cwd=ROOT)
    assert process.stdout is not None
    assert process.stderr is not None
    with trio.fail_after(60):
        assert (await process.stdout.receive_some()).startswith(b"ready")
        process.send_signal(signal.SIGINT)
        assert b"".join([chunk async for chunk in process.stderr]) == b""
        assert await process.wait() == 130
    await process.stdout.aclose()
    await process.stderr.aclose()


async def test_command_started_in_the_background_by_a_script_ignores_ctrl_c(
    story: Story, node: str, tmp_path: Path
) -> None:
    story.scenes = rolling(fails=False)[:1]
    script = f"trap '' INT; exec {sys.executable} -m orca deploy {service_file(tmp_path)} --node {node}"
    process = await trio.lowlevel.open_process(["bash", "-c", script], stderr=subprocess.PIPE, cwd=ROOT)
    assert process.stderr is not None
    said = b""
    with trio.fail_after(60):
        while b"web.1" not in said:
            said += await process.stderr.receive_some()
        process.send_signal(signal.SIGINT)
        story.scenes = rolling(fails=False)[1:]
        await story.notify()
        said += b"".join([chunk async for chunk in process.stderr])
        assert await process.wait() == 0
    await process.stderr.aclose()


async def test_wrong_file_lists_all_problems_and_reaches_no_node(node: str, story: Story, tmp_path: Path) -> None:
    path = tmp_path / "service.toml"
    path.write_text('[[service]]\nname = "web"\nimag = "x"\nreplicas = "many"\n')
    done = await orca(node, "deploy", str(path))
    assert done.returncode == 2
    assert b"service.toml:3" in done.stderr
    assert b"service.toml:4" in done.stderr
    assert story.calls == []


async def test_standard_input_is_a_file_too(story: Story, node: str) -> None:
    done = await orca(node, "deploy", "-", "--detach", stdin=b'[[service]]\nname = "web"\nimage = "web:1"\n')
    assert done.returncode == 0, done.stderr
    assert done.stdout == b"web created (revision 2)\n"


async def test_plan_changes_nothing_and_signals_changes_by_exit_code(story: Story, node: str, tmp_path: Path) -> None:
    path = service_file(tmp_path)
    done = await orca(node, "plan", path)
    assert done.returncode == 0
    assert b"+ web would be created" in done.stdout
    assert (await orca(node, "plan", path, "--exit-code")).returncode == 10
    assert story.calls == []


async def test_node_error_has_its_exit_code(story: Story, node: str, tmp_path: Path) -> None:
    story.reject = [ConflictError("route example.com/ is taken by shop/api")]
    done = await orca(node, "deploy", service_file(tmp_path))
    assert done.returncode == 4
    assert done.stderr.endswith(b"error: route example.com/ is taken by shop/api\n")


async def test_read_commands_print_tables_and_json(node: str) -> None:
    assert b"web   docker" in (await orca(node, "status")).stdout
    assert str(REPLICA).encode() in (await orca(node, "ps", "web")).stdout
    assert b"web.1" in (await orca(node, "stats")).stdout
    assert b"* 1" in (await orca(node, "history", "web")).stdout
    for verb in (["status"], ["ps"], ["stats"], ["history", "web"], ["events"], ["version"]):
        done = await orca(node, *verb, "--json")
        assert done.returncode == 0
        assert isinstance(msgspec.json.decode(done.stdout), dict)


async def test_unknown_service_suggests_similar_names(node: str) -> None:
    done = await orca(node, "logs", "wbe")
    assert done.returncode == 3
    assert done.stderr == b"error: no such service or replica 'wbe'\nhint: did you mean web?\n"


async def test_logs_carry_the_replica_and_json_one_record_a_line(node: str) -> None:
    done = await orca(node, "logs", "web.1")
    assert done.stdout.splitlines() == [b"web.1 | line 0", b"web.1 | line 1", b"web.1 | line 2"]
    done = await orca(node, "logs", "web", "--json", "--tail", "2")
    assert [msgspec.json.decode(line)["text"] for line in done.stdout.splitlines()] == ["line 1", "line 2"]
    assert (await orca(node, "logs", "web", "-t", "-n", "2")).stdout.startswith(b"web.1 | 1970-01-01T00:00:00.001Z ")
    summary = msgspec.json.decode((await orca(node, "logs", "web", "--summarize", "--json")).stdout)
    assert [(one["count"], one["line"]) for one in summary["kinds"]] == [(3, "line 2")]


async def test_events_of_one_service_can_be_limited(story: Story, node: str) -> None:
    await story.publish(*(event(number, WEB) for number in range(1, 6)))
    done = await orca(node, "events", "web", "-n", "2")
    assert [line.split()[-1] for line in done.stdout.splitlines()] == [b"4", b"5"]


async def test_exec_passes_input_output_and_exit_code(story: Story, node: str) -> None:
    done = await orca(node, "exec", "-i", "-e", "A=1", "-u", "me", "web", "--", "cat", "-x", stdin=b"hello")
    assert done.stdout == b"hello"
    assert done.stderr == b"cat -x"
    request = story.calls[0][2]
    assert getattr(request, "env", None) == {"A": "1"}
    assert getattr(request, "command", None) == ("cat", "-x")
    done = await orca(node, "exec", "web", "--", "exit", "7")
    assert done.returncode == 7


async def test_removal_without_yes_fails_instead_of_prompting(story: Story, node: str) -> None:
    done = await orca(node, "rm", "web")
    assert done.returncode == 2
    assert b"--yes" in done.stderr
    assert story.calls == []
    story.scenes = [()]
    done = await orca(node, "rm", "web", "--yes")
    assert (done.returncode, done.stdout) == (0, b"web is removed\n")


async def test_scaling_resolves_every_name_before_the_first_change(story: Story, node: str) -> None:
    done = await orca(node, "scale", "web=3", "nope=1")
    assert done.returncode == 3
    assert story.calls == []
    done = await orca(node, "scale", "web=3", "--detach")
    assert (done.returncode, done.stdout) == (0, b"web updated (revision 1)\n")


async def test_usage_errors_exit_with_2_and_say_where_help_is(node: str) -> None:
    done = await orca(node, "scale")
    assert done.returncode == 2
    assert b"hint: orca scale --help" in done.stderr
    done = await orca(node, "--json", "deploy", "x", "--timeout", "soon")
    assert done.returncode == 2
    assert msgspec.json.decode(done.stderr)["error"]["code"] == "usage"


async def test_unreachable_node_is_exit_code_5_but_version_still_works() -> None:
    done = await orca("127.0.0.1:1", "ps")
    assert done.returncode == 5
    assert b"orca up" in done.stderr
    done = await orca("127.0.0.1:1", "version")
    assert done.returncode == 0
    assert done.stdout.startswith(b"orca ")


async def test_closed_output_pipe_is_not_an_error(node: str) -> None:
    command = f"{sys.executable} -m orca ps --node {node} | true"
    done = await trio.run_process(["bash", "-c", command], capture_stderr=True, check=False, cwd=ROOT)
    assert done.stderr == b""


async def test_terminal_is_raw_during_exec_and_restored_afterwards(story: Story, node: str) -> None:
    master, slave = os.openpty()
    termios.tcsetwinsize(slave, (33, 77))
    before = termios.tcgetattr(slave)
    command = [sys.executable, "-m", "orca", "--node", node, "exec", "web", "--"]
    try:
        with trio.fail_after(60):
            first = await trio.run_process(
                [*command, "exit", "7"], stdin=slave, stdout=slave, stderr=slave, check=False, cwd=ROOT
            )
            assert first.returncode == 7
            assert termios.tcgetattr(slave) == before
            request = story.calls[0][2]
            assert isinstance(request, ExecRequest)
            assert (request.tty, request.stdin, request.rows, request.columns) == (True, True, 33, 77)
            process = await trio.lowlevel.open_process(
                [*command, "cat"], stdin=slave, stdout=slave, stderr=slave, cwd=ROOT, start_new_session=True
            )
            said = b""
            while not said.endswith(b"cat"):
                await trio.lowlevel.wait_readable(master)
                said += os.read(master, 1000)
            os.write(master, b"\x03!")  # Ctrl-C is for the program inside
            while not said.endswith(b"\x03!"):
                await trio.lowlevel.wait_readable(master)
                said += os.read(master, 1000)
            assert process.poll() is None
            process.kill()
            await process.wait()
    finally:
        os.close(master)
        os.close(slave)


async def test_shell_completes_subcommands_and_live_names(story: Story, node: str) -> None:
    async def complete(*words: str) -> list[bytes]:
        environ = {
            **os.environ,
            "ORCA_NODE": node,
            "_ORCA_COMPLETE": "bash_complete",
            "COMP_WORDS": " ".join(("orca", *words)),
            "COMP_CWORD": str(len(words)),
        }
        command = [sys.executable, "-c", PATIENT_COMPLETION]
        done = await trio.run_process(command, env=environ, capture_stdout=True, cwd=ROOT)
        return [line.partition(b",")[2] for line in done.stdout.splitlines()]

    assert sorted(await complete("st")) == [b"start", b"stats", b"status", b"stop"]
    assert await complete("logs", "w") == [b"web", b"web.1"]
    assert await complete("restart", "w") == [b"web"]
    assert b"--follow" in await complete("logs", "--f")


def test_read_only_commands_are_grouped_as_such_and_accept_no_write_action() -> None:
    from orca.cli.subcommands import READ_ONLY_COMMANDS, SUBCOMMANDS, is_read_only

    assert {one.name for one in SUBCOMMANDS if one.group == "Look"} > READ_ONLY_COMMANDS
    changing = {"exec", "nodes", "quorum", "ca", "gossip", "alerts"}
    assert not READ_ONLY_COMMANDS & changing, "these have words that change something"
    assert is_read_only(("alerts",))
    assert is_read_only(("alerts", "show", "web"))
    assert not is_read_only(("alerts", "ack", "web"))
    assert is_read_only(("ps", "web"))
