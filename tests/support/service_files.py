"""Service files that the process and system tests deploy."""

from msgspec.structs import replace

from orca.model.spec.compose_labels import CONTAINER_NAME_LABEL, PROJECT_LABEL, SERVICE_LABEL, is_from_compose
from orca.model.spec.service import ServiceSpec
from tests.support.images import WEB_IMAGE

HELLO_WAT = """(module
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "\\10\\00\\00\\00\\21\\00\\00\\00")
  (data (i32.const 16) "content-type: text/plain\\n\\nmodule\\n")
  (func (export "_start") (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))
"""
"""Responds with `module` to every request."""
ENVIRONMENT_WAT = """(module
  (import "wasi_snapshot_preview1" "environ_sizes_get" (func $sizes (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "environ_get" (func $get (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 2)
  (data (i32.const 16) "\\40\\00\\00\\00\\1a\\00\\00\\00\\00\\10\\00\\00")
  (data (i32.const 64) "content-type: text/plain\\n\\n")
  (func (export "_start")
    (drop (call $sizes (i32.const 0) (i32.const 28)))
    (drop (call $get (i32.const 1024) (i32.const 4096)))
    (drop (call $write (i32.const 1) (i32.const 16) (i32.const 2) (i32.const 8)))))
"""
"""Responds with its environment, each variable ended by a zero byte."""


def container(name: str = "web", *, say: str = "one", replicas: int = 1, more: str = "", command: str = "") -> str:
    """A container service on its own path that responds with `say`, or runs another shell `command`."""
    script = (
        command
        or f"mkdir -p /tmp/www/{name} && echo {say} > /tmp/www/{name}/index.html && exec httpd -f -p 8080 -h /tmp/www"
    )
    return f"""
[[service]]
name = "{name}"
image = "{WEB_IMAGE}"
pull = "never"
command = ["sh", "-c", {toml_text(script)}]
port = 8080
path = "/{name}"
replicas = {replicas}
stop_timeout = "1s"
{more}
"""


def worker(name: str, command: str, *, replicas: int = 1, more: str = "") -> str:
    """A container service without a port that runs a shell `command`."""
    return f"""
[[service]]
name = "{name}"
image = "{WEB_IMAGE}"
pull = "never"
command = ["sh", "-c", {toml_text(command)}]
replicas = {replicas}
stop_timeout = "1s"
{more}
"""


def module(name: str = "hello", *, path: str = "hello.wat", replicas: int = 1, more: str = "") -> str:
    """A Wasm service on its own path; `path` is the module's file."""
    return f"""
[[service]]
name = "{name}"
runtime = "wasm"
module = "{path}"
port = 80
path = "/{name}"
replicas = {replicas}
{more}
"""


def toml_text(text: str) -> str:
    """`text` as a TOML string."""
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n") + '"'


def with_defaults_of_service_files(spec: ServiceSpec) -> ServiceSpec:
    """Return a spec from a Compose file without Compose's labels, and with the init that a service file implies."""
    if not is_from_compose(spec):
        return spec
    labels = {name: value for name, value in spec.labels.items() if name not in {PROJECT_LABEL, SERVICE_LABEL}}
    labels.pop(CONTAINER_NAME_LABEL, None)
    return replace(spec, labels=labels, source=replace(spec.source, init=True))
