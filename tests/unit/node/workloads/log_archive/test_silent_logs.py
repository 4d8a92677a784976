"""A silent log is not polled, and its next line is still copied at once."""

import errno
import os
import struct
from types import SimpleNamespace

import pytest
import trio

from consensus.state.cluster import ClusterState
from node.runtime.interface import LogStream, Workload
from node.runtime.wasm.logs import AllocationLog
from node.workloads.log_archive import directory_watch, recorder
from node.workloads.log_archive.api_tail import ApiTail
from node.workloads.log_archive.directory_watch import DirectoryWatch
from node.workloads.log_archive.file_tail import FileTail
from node.workloads.log_archive.recorder import COPY_S, POLL_S, WATCH_RETRY_S, LogRecorder
from orca.errors import NotAvailableError, RuntimeFailedError
from orca.model.replicas.allocation import Allocation
from orca.model.spec.service import ContainerImage, LogSpec, RuntimeKind, ServiceSpec
from tests.support.fakes.runtime import FakeRuntime, Script

REPLICA = "aaaa"
SETTLE_S = 3 * COPY_S
HOURS_S = 3 * 3600
SOURCES = ("docker files", "wasm files", "api")


class RuntimeWithFiles(FakeRuntime):
    """Stands in for a Docker engine whose log files can be read."""

    files = None

    async def log_files(self, allocation):
        await self.status(allocation)
        return self.files


class Node:
    """A recorder with one replica. `copied` has the lines that reached the archive, and `looks` counts its reads."""

    def __init__(self, source, archive, path):
        self.source = source
        self.archive = archive
        self.copied = []
        self.looks = 0
        self.reaches_member = True
        self.state = ClusterState()

        kind = RuntimeKind.WASM if source == "wasm files" else RuntimeKind.DOCKER
        self.runtime = RuntimeWithFiles(kind) if source == "docker files" else FakeRuntime(kind)
        self.runtime.files = archive.files
        self.wasm_log = AllocationLog(path / "wasm" / "logs" / REPLICA, LogSpec(), self.wall)
        self.recorder = LogRecorder(
            store=archive.store,
            clock=self,
            runtimes={kind: self.runtime},
            state=lambda: self.state,
            open_finder=self.open_finder,
            wasm_logs=path / "wasm" / "logs",
            is_new_node=True,
        )
        self.recorder.on_lines.subscribe(lambda _allocation, _times_ms, texts: self.copied.extend(texts))

    def wall(self):
        return self.runtime.engine.wall()

    async def open_finder(self, _project, _allocation):
        return self.find_masks

    async def find_masks(self, _text):
        if not self.reaches_member:
            raise NotAvailableError("no member responds")

    async def start(self, nursery):
        await nursery.start(self.runtime.run, lambda event: self.recorder.on_event(self.runtime.kind, event))
        nursery.start_soon(self.recorder.run)

        spec = ServiceSpec(project="shop", name="web", source=ContainerImage(image="web"))
        workload = Workload(
            allocation=REPLICA, service=spec.id, revision=1, template="t", slot=0, cluster="c", node="n", spec=spec
        )
        await self.runtime.create(workload)
        await self.runtime.start(REPLICA)

    def print(self, text):
        if self.source == "docker files":
            self.archive.print(text)
        elif self.source == "wasm files":
            self.wasm_log.write(LogStream.STDOUT, f"{text}\n".encode())
        else:
            self.runtime.engine.print_line(REPLICA, text)

    async def looks_within(self, seconds):
        """Let the recorder settle, and return how often it looks at the log in the `seconds` after that."""
        await trio.sleep(SETTLE_S)
        before = self.looks
        await trio.sleep(seconds)
        return self.looks - before


@pytest.fixture
def node(source, archive, tmp_path, monkeypatch):
    made = Node(source, archive, tmp_path)

    async def run_inline(function, *arguments, **_options):
        await trio.lowlevel.checkpoint()
        return function(*arguments)

    def count_calls(owner, name):
        original = getattr(owner, name)

        def counted(*arguments, **options):
            made.looks += 1
            return original(*arguments, **options)

        monkeypatch.setattr(owner, name, counted)

    monkeypatch.setattr(trio.to_thread, "run_sync", run_inline)  # the virtual clock does not wait for threads
    monkeypatch.setattr(recorder, "DockerRuntime", RuntimeWithFiles)
    count_calls(FileTail, "backlog_bytes")
    count_calls(FakeRuntime, "logs")
    yield made
    for instance in made.recorder._instances.values():
        if isinstance(instance.tail, FileTail):
            instance.tail.close()


@pytest.mark.parametrize("source", SOURCES)
async def test_silent_log_is_not_read_and_its_next_line_is_copied_at_once(node, nursery, autojump_clock):
    await node.start(nursery)
    printed = []
    for text in ("the very first", "same", "same"):
        assert await node.looks_within(HOURS_S) == 0
        node.print(text)
        printed.append(text)
        await trio.sleep(POLL_S / 10)
        assert node.copied == printed


@pytest.mark.parametrize("source", SOURCES)
async def test_every_line_is_copied_once_whatever_the_pause_before_it(node, nursery, autojump_clock):
    await node.start(nursery)
    printed = []
    for quarters in range(4 * round(SETTLE_S)):
        await trio.sleep(quarters / 4)
        printed.append(str(quarters))
        node.print(printed[-1])
        if quarters % 7 == 0:
            assert await node.recorder.catch_up(lambda _origin: True) == []

    assert await node.looks_within(60) == 0
    assert node.copied == printed


@pytest.mark.parametrize("source", SOURCES)
async def test_line_from_just_before_the_watch_begins_is_copied(node, nursery, autojump_clock, monkeypatch):
    wait_for_output = recorder._wait_for_output

    async def print_and_wait(*arguments):
        if not node.copied:
            node.print("in between")
        await wait_for_output(*arguments)

    monkeypatch.setattr(recorder, "_wait_for_output", print_and_wait)
    await node.start(nursery)
    await trio.sleep(SETTLE_S)
    assert node.copied == ["in between"]


@pytest.mark.parametrize("source", ["docker files"])
async def test_watch_outlasts_a_rotation(node, nursery, autojump_clock):
    await node.start(nursery)
    node.print("old file")
    await trio.sleep(SETTLE_S)
    node.archive.rotate()
    assert await node.looks_within(60) == 0

    node.print("new file")
    await trio.sleep(POLL_S)
    assert node.copied == ["old file", "new file"]


@pytest.mark.parametrize("source", SOURCES)
async def test_log_that_cannot_be_watched_is_polled_until_it_can(node, nursery, autojump_clock, monkeypatch):
    def exceed_the_limit(*_arguments):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with monkeypatch.context() as broken:
        broken.setattr(directory_watch, "add_inotify_watch", exceed_the_limit)
        broken.setattr(ApiTail, "wait_for_line", exceed_the_limit)
        await node.start(nursery)
        await trio.sleep(SETTLE_S)
        node.print("polled")
        await trio.sleep(COPY_S + POLL_S)
        assert node.copied == ["polled"]

    await trio.sleep(WATCH_RETRY_S)
    assert await node.looks_within(60) == 0


@pytest.mark.parametrize("source", ["api"])
async def test_stream_is_closed_while_the_engine_is_down_and_no_line_is_lost(node, nursery, autojump_clock):
    await node.start(nursery)
    await trio.sleep(SETTLE_S)
    node.runtime.engine.go_down()
    await trio.sleep(SETTLE_S)
    assert node.recorder._instances[REPLICA].watch is None

    node.print("unseen")
    node.runtime.engine.come_up()
    assert await node.looks_within(60) == 0
    assert node.copied == ["unseen"]


@pytest.mark.parametrize("source", ["api"])
async def test_container_without_a_log_is_not_polled(node, nursery, autojump_clock):
    error = RuntimeFailedError("configured logging driver does not support reading")
    node.runtime.script(REPLICA, Script(failures={"logs": error}))
    await node.start(nursery)
    assert await node.looks_within(HOURS_S) == 0


@pytest.mark.parametrize("source", SOURCES)
async def test_log_of_a_watched_instance_is_closed_when_someone_removes_it(node, nursery, autojump_clock):
    await node.start(nursery)
    node.print("last")
    await trio.sleep(SETTLE_S)
    instance = node.recorder._instances[REPLICA]
    assert instance.watch is not None

    node.runtime.engine.vanish(REPLICA)
    await trio.sleep(SETTLE_S)
    assert node.archive.store.cursor(REPLICA).is_closed
    assert instance.watch is None


async def test_write_wakes_only_its_own_directory_unless_events_were_lost(tmp_path, nursery, autojump_clock):
    watch = DirectoryWatch(nursery)
    for name in ("written", "silent"):
        (tmp_path / name).mkdir()
    written = watch.next_write(tmp_path / "written")
    silent = watch.next_write(tmp_path / "silent")

    (tmp_path / "written" / "log").write_text("line")
    await trio.sleep(1)
    assert written.is_set()
    assert not silent.is_set()

    overflow = struct.pack("iIII", -1, 0x4000, 0, 0)
    watch._dispatch(overflow)
    assert silent.is_set()


@pytest.mark.parametrize("source", SOURCES)
async def test_lines_wait_in_the_runtime_until_a_member_can_mask_them(node, nursery, autojump_clock):
    replica = Allocation(id=REPLICA, service="shop/web", slot=0, node="n", revision=1, template="t", created_at_ms=1)
    node.state = SimpleNamespace(allocations={REPLICA: replica}, services={})
    node.reaches_member = False
    await node.start(nursery)
    node.print("first")
    await trio.sleep(SETTLE_S)
    assert node.copied == []

    node.reaches_member = True
    await trio.sleep(SETTLE_S)
    assert node.copied == ["first"]
