"""Build the apps, and cache them and the JavaScript toolchain in `~/.cache/orca-tests`."""

import functools
import importlib.metadata
import importlib.util
import shutil
import sys
from pathlib import Path

import trio

from node.runtime.wasm import engine
from node.runtime.wasm.wasi_command_runner import define_host
from tests.support.build_cache import cached, npm_installation, run

HERE = Path(__file__).parent
JCO = ("@bytecodealliance/jco@1.43.0", "@bytecodealliance/componentize-js@0.23.0")
STANDARD_WIT = "node_modules/@bytecodealliance/jco/lib/wit/builtin/0.2.12"
COMPONENTIZE_PY = "import sys; from componentize_py import script; sys.exit(script())"


def missing_toolchain():
    """Return why the apps cannot be built, or None."""
    if importlib.util.find_spec("componentize_py") is None:
        return "needs componentize-py"
    return None if shutil.which("npm") else "needs npm"


@functools.cache
def python_app():
    def build(directory):
        arguments = ("-d", "wit", "-w", "python", "componentize", "guest_app", "-o", "app.wasm")
        run(sys.executable, "-B", "-c", COMPONENTIZE_PY, *arguments, cwd=directory)

    return _app("guest_app.py", importlib.metadata.version("componentize-py"), build)


@functools.cache
def javascript_app():
    def build(directory):
        jco = _toolchain() / "node_modules/.bin/jco"
        run(jco, "componentize", "guest_app.js", "--wit", "wit", "-n", "javascript", "-o", "app.wasm", cwd=directory)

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
    return npm_installation("jco", JCO)


def _cached(name, inputs, make):
    return cached(name, (JCO, inputs), make)


if __name__ == "__main__":
    sys.stdout.write(f"{python_app()}\n{javascript_app()}\n")
