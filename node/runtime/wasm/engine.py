"""The wasmtime engine, its linkers and the on-disk cache of machine code.

wasmtime is imported in a thread when the first module is loaded, so nodes without Wasm workloads never load it.
Compilation runs in another process (`compiler`).
"""

import atexit
import contextlib
import hashlib
import importlib.util
import platform
import queue
import threading
from collections import OrderedDict
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Protocol

import msgspec
import outcome
import trio

from node.runtime.wasm.compiler import (
    COMPONENT_TAG,
    CompileError,
    CompilerCrashError,
    compile_in_subprocess,
    first_lines,
    make_engine,
)
from node.runtime.wasm.guest_threads import Ticker
from orca.errors import ModuleInvalidError, RuntimeFailedError
from orca.host.atomic_files import replace_file
from orca.model.spec.service import WasmWorld

if TYPE_CHECKING:
    import wasmtime
    import wasmtime.component

_CONFIG_TAG: Final = "epoch,pool-or-mmap,cow,stack=512KiB,no-concurrency,v3"
"""Identifies the engine configuration in cache keys; update it whenever `compiler.make_engine` changes."""

_MAGIC: Final = b"orca-aot 1\n"
_DIGEST_BYTES: Final = 32
_PROGRAMS_MAX: Final = 16
"""Programs kept loaded even if no instance uses them."""

_ENTRY_POINTS: Final = {
    WasmWorld.HTTP: ("wasi:http/incoming-handler@0.2.", "handle"),
    WasmWorld.COMMAND: ("wasi:cli/run@0.2.", "run"),
}

_NOT_PLAIN: Final = frozenset(("fd_renumber",))
"""Imports that can move the standard streams, which only the engine's own WASI can track."""


class DefineHost(Protocol):
    """Replaces some of the engine's host functions with Orca's."""

    def __call__(self, linker: wasmtime.Linker, *, has_files: bool) -> None:
        """Define them in `linker`; `has_files` is False for guests with only standard streams."""
        ...


class Program(msgspec.Struct, frozen=True, kw_only=True):
    """Compiled code that any thread can instantiate.

    `world` is what the file declares; a core module is `COMMAND` but can also serve WAGI. `pre` is the linked core
    module, or None for a component. `plain_pre` is the same linked with `guest_stdio_capture` for runs without
    directories, or None if the module is incompatible. A component has a `ComponentLinker`, and the export index of
    the function for each world that it implements.
    """

    digest: str
    world: WasmWorld
    engine: Any
    module: Any = None
    pre: Any = None
    plain_pre: Any = None
    component: Any = None
    linker: Any = None
    entry_points: dict[WasmWorld, Any] = {}


def installed_version() -> str | None:
    """Return the installed wasmtime version, or None, without importing it."""
    found = importlib.util.find_spec("wasmtime")
    places = (found.submodule_search_locations or []) if found is not None else []
    # Use the directory name: `importlib.metadata` would load the email and archive parsers.
    names = [record.name for place in places for record in Path(place).parent.glob("wasmtime-*.dist-info")]
    return names[0].removeprefix("wasmtime-").removesuffix(".dist-info") if len(names) == 1 else None


def cpu_features() -> str:
    """Return the architecture and CPU features, which machine code depends on."""
    try:
        lines = Path("/proc/cpuinfo").read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:
        lines = []
    features = next((line for line in lines if line.startswith(("flags", "Features"))), platform.processor())
    return f"{platform.machine()} {features}"


def parse_cache_file(content: bytes, key: bytes) -> bytes | None:
    """Return the machine code in a cache file, or None if it is corrupt or has another key."""
    head = len(_MAGIC) + 2 * _DIGEST_BYTES
    payload = content[head:]
    expected = _MAGIC + key + hashlib.sha256(payload).digest()
    return payload if content[:head] == expected and payload else None


def make_cache_file(payload: bytes, key: bytes) -> bytes:
    """Encode the cache file for `key` and the machine code `payload`."""
    return _MAGIC + key + hashlib.sha256(payload).digest() + payload


class WasmEngine:
    """The engine, its linkers and a loader thread that waits for the compiler.

    Any task may call `load`; everything else is used only from threads.
    """

    def __init__(self, cache_dir: Path, define_host: DefineHost) -> None:
        self._cache_dir = cache_dir
        self._define_host = define_host
        self._engine: wasmtime.Engine | None = None
        self._linker: wasmtime.Linker | None = None
        self._plain_linker: wasmtime.Linker | None = None
        self._programs: OrderedDict[str, Program] = OrderedDict()
        self._queue: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()
        self._thread: threading.Thread | None = None
        self.ticker = Ticker(self._advance_epoch)
        self.compilations = 0

    async def load(self, digest: str, path: Path) -> Program:
        """Load the module at `path` with content `digest`, from memory, the cache or the compiler.

        Compilation continues if the caller is cancelled, so the next call finds it cached. Raises `ModuleInvalidError`,
        or `RuntimeFailedError` if the compiler crashes.
        """
        program = self._programs.get(digest)
        if program is not None:
            self._programs.move_to_end(digest)
            await trio.lowlevel.checkpoint()
            return program
        done = trio.Event()
        results: list[outcome.Outcome[Program]] = []
        token = trio.lowlevel.current_trio_token()

        def work() -> None:
            results.append(outcome.capture(self._load, digest, path))
            with contextlib.suppress(trio.RunFinishedError):
                token.run_sync_soon(done.set)

        if self._thread is None:
            self._thread = threading.Thread(target=self._serve, name="orca-wasm-compile", daemon=True)
            self._thread.start()
        self._queue.put(work)
        await done.wait()
        program = results[0].unwrap()
        self._programs[digest] = program
        while len(self._programs) > _PROGRAMS_MAX:
            self._programs.popitem(last=False)
        return program

    def _serve(self) -> None:
        while True:
            self._queue.get()()

    def _advance_epoch(self) -> None:
        if self._engine is not None:
            self._engine.increment_epoch()

    def _prepare_engine(self) -> wasmtime.Engine:
        if self._engine is None:
            self._engine = shared_engine()
            self._linker = _make_linker(self._engine)
            self._define_host(self._linker, has_files=True)
            self._plain_linker = _make_linker(self._engine)
            self._define_host(self._plain_linker, has_files=False)
        return self._engine

    def _load(self, digest: str, path: Path) -> Program:
        if digest in self._programs:
            return self._programs[digest]
        try:
            content = path.read_bytes()
        except OSError as error:
            raise ModuleInvalidError(f"cannot read module {digest} on this node: {error}") from error
        engine = self._prepare_engine()
        key = hashlib.sha256(
            b"\n".join(
                (
                    hashlib.sha256(content).digest(),
                    str(installed_version()).encode(),
                    _CONFIG_TAG.encode(),
                    cpu_features().encode(),
                )
            )
        ).digest()
        cached = self._load_cached(key)
        compiled = None if cached is None else _deserialize(engine, cached)
        if compiled is None:
            self.compilations += 1
            machine_code = _compile(content)
            self._save(key, machine_code)
            compiled = _deserialize(engine, machine_code)
        if compiled is None:
            raise RuntimeFailedError(f"the engine cannot load the machine code it compiled for module {digest}")
        assert self._linker is not None, "the linkers are created with the engine"
        assert self._plain_linker is not None, "the linkers are created with the engine"
        return _describe(digest, engine, (self._linker, self._plain_linker), compiled)

    def _cache_path(self, key: bytes) -> Path:
        return self._cache_dir / f"{key.hex()}.cwasm"

    def _load_cached(self, key: bytes) -> bytes | None:
        try:
            content = self._cache_path(key).read_bytes()
        except OSError:
            return None
        return parse_cache_file(content, key)

    def _save(self, key: bytes, machine_code: bytes) -> None:
        """Write the cache file, ignoring errors, which only cost a recompilation."""
        content = make_cache_file(machine_code, key)
        with contextlib.suppress(OSError):
            self._cache_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._cache_dir.chmod(0o700)
            replace_file(self._cache_path(key), content, is_synced=True, mode=0o600)


_shared: list[wasmtime.Engine] = []
_shared_lock: Final = threading.Lock()


def shared_engine() -> wasmtime.Engine:
    """Return the process-wide engine; there is not enough address space for many engine pools."""
    with _shared_lock:
        if not _shared:
            _shared.append(make_engine())
            atexit.register(_shared.clear)  # while the binding can still free it
        return _shared[0]


def _make_linker(engine: wasmtime.Engine) -> wasmtime.Linker:
    import wasmtime

    linker = wasmtime.Linker(engine)
    linker.define_wasi()
    linker.allow_shadowing = True
    return linker


def _compile(content: bytes) -> bytes:
    """Compile `content` to tagged machine code. Raises `ModuleInvalidError` or `RuntimeFailedError`."""
    try:
        return compile_in_subprocess(content)
    except CompileError as error:
        raise ModuleInvalidError(str(error)) from error
    except CompilerCrashError as error:
        raise RuntimeFailedError(f"the WebAssembly compiler failed: {error}") from error


def _deserialize(engine: wasmtime.Engine, machine_code: bytes) -> Any:
    """Load tagged machine code as a `Module` or `Component`; None if it was built for another engine."""
    import wasmtime
    import wasmtime.component

    try:
        if machine_code[:1] == COMPONENT_TAG:
            return wasmtime.component.Component.deserialize(engine, machine_code[1:])
        return wasmtime.Module.deserialize(engine, machine_code[1:])
    except wasmtime.WasmtimeError:
        return None


def _describe(
    digest: str, engine: wasmtime.Engine, linkers: tuple[wasmtime.Linker, wasmtime.Linker], compiled: Any
) -> Program:
    """Link `compiled` into a `Program`; `linkers` are for guests with and without directories."""
    import wasmtime

    if not isinstance(compiled, wasmtime.Module):
        return _describe_component(digest, engine, compiled)
    if not any(export.name == "_start" for export in compiled.exports):
        raise ModuleInvalidError("the module exports no `_start`; build it as a WASI p1 command (wasm32-wasip1)")
    try:
        pre = linkers[0].instantiate_pre(compiled)
        can_be_plain = not any(import_.name in _NOT_PLAIN for import_ in compiled.imports)
        plain_pre = linkers[1].instantiate_pre(compiled) if can_be_plain else None
    except wasmtime.WasmtimeError as error:
        raise ModuleInvalidError(
            f"the module has imports that WASI p1 does not provide: {first_lines(error)}"
        ) from error
    return Program(digest=digest, world=WasmWorld.COMMAND, engine=engine, module=compiled, pre=pre, plain_pre=plain_pre)


def _describe_component(digest: str, engine: wasmtime.Engine, compiled: wasmtime.component.Component) -> Program:
    import wasmtime

    from node.runtime.wasm.component_linker import ComponentLinker

    exports = list(compiled.type.exports(engine))
    entry_points = {
        world: index
        for world, (prefix, function) in _ENTRY_POINTS.items()
        for name in exports
        if name.startswith(prefix) and (index := compiled.get_export_index(function, compiled.get_export_index(name)))
    }
    if not entry_points:
        raise ModuleInvalidError(
            "the component exports neither wasi:http/incoming-handler@0.2 nor wasi:cli/run@0.2; "
            f"it exports {', '.join(exports) or 'nothing'}"
        )
    try:
        linker = ComponentLinker(engine, compiled)
    except wasmtime.WasmtimeError as error:
        raise ModuleInvalidError(f"cannot link the component: {first_lines(error)}") from error
    world = next(iter(entry_points))
    return Program(
        digest=digest, world=world, engine=engine, component=compiled, linker=linker, entry_points=entry_points
    )
