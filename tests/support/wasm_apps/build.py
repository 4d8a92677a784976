"""Build the apps, and cache them and the JavaScript toolchain in `~/.cache/orca-tests`."""

import fcntl
import functools
import hashlib
import importlib.metadata
import importlib.util
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import trio

from node.runtime.wasm import engine
from node.runtime.wasm.wasi_command_runner import define_host
from tests.support.paths import CACHE

HERE = Path(__file__).parent
JCO = ("@bytecodealliance/jco@1.42.0", "@bytecodealliance/componentize-js@0.23.0")
STANDARD_WIT = "node_modules/@bytecodealliance/jco/lib/wit/builtin/0.2.12"
COMPONENTIZE_PY = "import sys; from componentize_py import script; sys.exit(script())"
BUILD_S = 900


def missing_toolchain():
    """Return why the apps cannot be built, or None."""
    if importlib.util.find_spec("componentize_py") is None:
        return "needs componentize-py"
    return None if shutil.which("npm") else "needs npm"


@functools.cache
def python_app():
    def build(directory):
        arguments = ("-d", "wit", "-w", "python", "componentize", "guest_app", "-o", "app.wasm")
        _run(sys.executable, "-B", "-c", COMPONENTIZE_PY, *arguments, cwd=directory)

    return _app("guest_app.py", importlib.metadata.version("componentize-py"), build)


@functools.cache
def javascript_app():
    def build(directory):
        jco = _toolchain() / "node_modules/.bin/jco"
        _run(jco, "componentize", "guest_app.js", "--wit", "wit", "-n", "javascript", "-o", "app.wasm", cwd=directory)

    return _app("guest_app.js", "", build)


@functools.cache
def machine_code():
    """Return a node's `wasm/aot` directory with both apps compiled.

    A node compiles at a low priority, which takes minutes beside other tests.
    """

    def compile_apps(directory):
        for app in apps:
            trio.run(engine.WasmEngine(directory, define_host).load, app.parent.name, app)

    apps = (python_app(), javascript_app())
    inputs = (apps, engine.installed_version(), engine.cpu_features(), engine._CONFIG_TAG)
    return _cached("wasm-machine-code", inputs, compile_apps)


def standard_wit():
    return _toolchain() / STANDARD_WIT


def _app(source, version, build):
    def make(directory):
        shutil.copytree(standard_wit(), directory / "wit" / "deps")
        shutil.copy(HERE / "app.wit", directory / "wit")
        shutil.copy(HERE / source, directory)
        build(directory)

    return (
        _cached("wasm-app", (version, (HERE / source).read_text(), (HERE / "app.wit").read_text()), make) / "app.wasm"
    )


def _toolchain():
    def install(directory):
        _run("npm", "install", "--prefix", directory, "--no-audit", "--no-fund", "--save-exact", *JCO, cwd=directory)

    return _cached("jco", (), install)


def _cached(name, inputs, make):
    """Return the directory that `make` fills. Of several test workers, only one calls it."""
    CACHE.mkdir(parents=True, exist_ok=True)
    target = CACHE / f"{name}-{hashlib.sha256(repr((JCO, inputs)).encode()).hexdigest()[:12]}"
    with target.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not target.exists():
            with tempfile.TemporaryDirectory(dir=CACHE) as scratch:
                (directory := Path(scratch) / name).mkdir()
                make(directory)
                directory.rename(target)
    return target


def _run(*command, cwd):
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False, timeout=BUILD_S)
    assert done.returncode == 0, f"{command} failed:\n{done.stdout}{done.stderr}"


if __name__ == "__main__":
    sys.stdout.write(f"{python_app()}\n{javascript_app()}\n")
