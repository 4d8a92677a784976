"""Guests of the tests, in text form, and a subject that runs them."""

import hashlib
import itertools
import time
from pathlib import Path

import msgspec

from node.runtime.interface import Workload
from node.runtime.wasm.driver import WasmRuntime
from orca.errors import ModuleInvalidError, RuntimeFailedError
from orca.model.ids import AllocationId, BlobDigest, ClusterId, NodeId, ServiceId, ServiceName, SpecRevision
from orca.model.spec.service import PortSpec, Resources, ServiceSpec, WasmModule, WasmWorld
from orca.model.units import Bytes, Instant, WallMs
from tests.support.paths import ROOT

HELLO = ROOT / "orca" / "examples" / "hello" / "hello.wat"

IMPORTS = """
  (import "wasi_snapshot_preview1" "fd_write" (func $fd_write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_read" (func $fd_read (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $proc_exit (param i32)))
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
"""

SAY = """
  (func $say (param $stream i32) (param $from i32) (param $length i32)
    (local $done i32)
    (loop $more
      (i32.store (i32.const 0) (i32.add (local.get $from) (local.get $done)))
      (i32.store (i32.const 4) (i32.sub (local.get $length) (local.get $done)))
      (if (call $fd_write (local.get $stream) (i32.const 0) (i32.const 1) (i32.const 8)) (then (return)))
      (local.set $done (i32.add (local.get $done) (i32.load (i32.const 8))))
      (br_if $more (i32.lt_u (local.get $done) (local.get $length)))))
"""

HEAD = "content-type: text/plain\n\n"

TRAP = '(module (memory (export "memory") 1) (func (export "_start") unreachable))'
LOOP = '(module (memory (export "memory") 1) (func (export "_start") (loop (br 0))))'
OVERFLOW = '(module (memory (export "memory") 1) (func $f (export "_start") (call $f)))'
EATER = """(module (memory (export "memory") 1)
  (func (export "_start")
    (loop (br_if 0 (i32.ne (memory.grow (i32.const 16)) (i32.const -1))))
    unreachable))"""
TOO_BIG = '(module (memory (export "memory") 8192) (func (export "_start")))'
UNKNOWN_IMPORT = '(module (import "wasi_snapshot_preview1" "fly" (func)) (func (export "_start")))'
NO_START = '(module (func (export "run")))'


def escape(text: str) -> str:
    """`text` as the inside of a WAT string."""
    return "".join(f"\\{byte:02x}" for byte in text.encode())


def program(body: str, data: str = "", *, pages: int = 4) -> str:
    """A module whose `_start` is `body`, with `data` at address 1024 and `$say`."""
    return f"""(module {IMPORTS}
  (memory (export "memory") {pages})
  (data (i32.const 1024) "{escape(data)}")
  {SAY}
  (func (export "_start") (local $i i32) {body}))"""


def say(text: str, *, stream: int = 1, at: int = 1024) -> str:
    """A call that writes the `text` that lies at `at`."""
    return f"(call $say (i32.const {stream}) (i32.const {at}) (i32.const {len(text.encode())}))"


def answer(text: str) -> str:
    """A WAGI program that writes `text`, whatever is asked."""
    return program(say(text), text, pages=2 + len(text) // 65536)


def exiting(code: int) -> str:
    """A command that ends with `code`."""
    return program(f"(call $proc_exit (i32.const {code}))")


def printing(lines: tuple[str, ...]) -> str:
    """A command that prints `lines` to stdout and `last` to stderr."""
    text = "".join(f"{line}\n" for line in lines)
    body = say(text) + say("last\n", stream=2, at=1024 + len(text.encode()))
    return program(body, text + "last\n", pages=2 + len(text.encode()) // 65536)


def flooding(megabytes: int, head: str = "") -> str:
    """A program that writes `head` and then that much `x`, 64 KiB at a time."""
    return program(
        say(head, at=1024)
        + "(memory.fill (i32.const 65536) (i32.const 120) (i32.const 65536))"
        + f"""(loop $again
            (call $say (i32.const 1) (i32.const 65536) (i32.const 65536))
            (local.set $i (i32.add (local.get $i) (i32.const 1)))
            (br_if $again (i32.lt_u (local.get $i) (i32.const {megabytes * 16}))))""",
        head,
    )


def sleeping(milliseconds: int, text: str = "") -> str:
    """A program that sleeps in `poll_oneoff`, then writes `text`."""
    nanoseconds = milliseconds * 1_000_000
    return program(
        f"""(i32.store (i32.const 216) (i32.const 1))
        (i64.store (i32.const 224) (i64.const {nanoseconds}))
        (drop (call $poll (i32.const 200) (i32.const 300) (i32.const 1) (i32.const 400)))"""
        + (say(text) if text else ""),
        text,
    )


ECHO = program(
    say(HEAD)
    + """(block $end (loop $again
      (i32.store (i32.const 0) (i32.const 65536))
      (i32.store (i32.const 4) (i32.const 65536))
      (br_if $end (call $fd_read (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 16)))
      (br_if $end (i32.eqz (i32.load (i32.const 16))))
      (call $say (i32.const 1) (i32.const 65536) (i32.load (i32.const 16)))
      (br $again)))""",
    HEAD,
)

CAT_COMPONENT = """(component
  (import "wasi:io/error@0.2.0" (instance $errors (export "error" (type (sub resource)))))
  (alias export $errors "error" (type $error))
  (import "wasi:io/streams@0.2.0" (instance $streams
    (export "input-stream" (type $in (sub resource)))
    (export "output-stream" (type $out (sub resource)))
    (alias outer 1 $error (type $outer))
    (export "error" (type $error (eq $outer)))
    (type $failure (variant (case "last-operation-failed" (own $error)) (case "closed")))
    (export "stream-error" (type $stream-error (eq $failure)))
    (export "[method]output-stream.blocking-splice" (func (param "self" (borrow $out)) (param "src" (borrow $in))
      (param "len" u64) (result (result u64 (error $stream-error)))))))
  (alias export $streams "input-stream" (type $in))
  (alias export $streams "output-stream" (type $out))
  (import "wasi:cli/stdin@0.2.0" (instance $stdin (alias outer 1 $in (type $outer))
    (export "input-stream" (type $stream (eq $outer))) (export "get-stdin" (func (result (own $stream))))))
  (import "wasi:cli/stdout@0.2.0" (instance $stdout (alias outer 1 $out (type $outer))
    (export "output-stream" (type $stream (eq $outer))) (export "get-stdout" (func (result (own $stream))))))
  (core module $memory (memory (export "memory") 1))
  (core instance $memory (instantiate $memory))
  (alias core export $memory "memory" (core memory $m))
  (core func $in (canon lower (func $stdin "get-stdin")))
  (core func $out (canon lower (func $stdout "get-stdout")))
  (core func $splice (canon lower (func $streams "[method]output-stream.blocking-splice") (memory $m)))
  (core module $code
    (import "host" "memory" (memory 1))
    (import "host" "in" (func $in (result i32)))
    (import "host" "out" (func $out (result i32)))
    (import "host" "splice" (func $splice (param i32 i32 i64 i32)))
    (func (export "run") (result i32) (local $in i32) (local $out i32)
      (local.set $in (call $in))
      (local.set $out (call $out))
      (loop $again
        (call $splice (local.get $out) (local.get $in) (i64.const 65536) (i32.const 0))
        (br_if $again (i32.eqz (i32.load8_u (i32.const 0)))))
      (i32.const 0)))
  (core instance $code (instantiate $code (with "host" (instance (export "memory" (memory $m))
    (export "in" (func $in)) (export "out" (func $out)) (export "splice" (func $splice))))))
  (func $run (result (result)) (canon lift (core func $code "run")))
  (instance $exported (export "run" (func $run)))
  (export "wasi:cli/run@0.2.0" (instance $exported)))"""


class RealClock:
    """The host's clocks."""

    def now(self) -> Instant:
        return Instant(time.monotonic())

    def wall(self) -> WallMs:
        return WallMs(time.time_ns() // 1_000_000)


class WasmSubject:
    """What the contract suite and the tests here run on; everything under `directory`."""

    has_exec = False
    has_adoption = False
    answers_http = True

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.blobs = directory / "blobs"
        self.blobs.mkdir()
        self._numbers = itertools.count(1)

    def make(self) -> WasmRuntime:
        return WasmRuntime(
            ClusterId("c-test"),
            NodeId("n-test"),
            RealClock(),
            cache_dir=self.directory / "cache",
            read_blob=self.read_blob,
        )

    def read_blob(self, digest: BlobDigest) -> Path:
        return self.blobs / digest.partition(":")[2]

    def blob(self, content: str | bytes) -> BlobDigest:
        raw = content.encode() if isinstance(content, str) else content
        digest = hashlib.sha256(raw).hexdigest()
        (self.blobs / digest).write_bytes(raw)
        return BlobDigest(f"sha256:{digest}")

    def workload(
        self,
        content: str | bytes,
        *,
        ports: tuple[PortSpec, ...] = (),
        world: WasmWorld = WasmWorld.AUTO,
        timeout_s: float = 60.0,
        memory_bytes: int | None = None,
        spec: ServiceSpec | None = None,
        args: tuple[str, ...] = (),
    ) -> Workload:
        number = next(self._numbers)
        source = WasmModule(
            module=self.blob(content), name="guest.wat", world=world, request_timeout_s=timeout_s, args=args
        )
        resources = Resources(memory_bytes=None if memory_bytes is None else Bytes(memory_bytes))
        base = spec or ServiceSpec(name=ServiceName("web"), source=source)
        return Workload(
            allocation=AllocationId(f"alloc{number:07d}"),
            service=ServiceId("default/web"),
            revision=SpecRevision(1),
            template=f"template-{number}",
            slot=0,
            cluster=ClusterId("c-test"),
            node=NodeId("n-test"),
            spec=msgspec.structs.replace(base, source=source, ports=ports or base.ports, resources=resources),
        )

    def serving(self) -> Workload:
        return self.workload(HELLO.read_text(), ports=(PortSpec(port=80), PortSpec(port=8080)))

    def exiting(self, exit_code: int) -> Workload:
        return self.workload(exiting(exit_code))

    def printing(self, lines: tuple[str, ...]) -> Workload:
        return self.workload(printing(lines))

    def crashing(self) -> Workload:
        return self.workload(TRAP)

    def unpreparable(self) -> tuple[Workload, type[RuntimeFailedError]]:
        workload = self.workload("")
        self.read_blob(workload.spec.source.module).unlink()  # type: ignore[union-attr]
        return workload, ModuleInvalidError
