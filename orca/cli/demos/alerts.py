"""`orca demo --break`: deploy failing services and show their alerts.

With Docker, a container exceeds its memory limit. Then a Wasm module exits because a setting is missing. If a language
model is installed, it summarizes each alert. The alerts are the real output of `orca alerts show`.
"""

import platform
import struct
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orca.cli.demos.steps import CONTAINER_SERVICE, Demo, docker_unavailable_reason
from orca.cli.parser_and_dispatch import first_error

if TYPE_CHECKING:
    from orca.client import NodeClient
    from orca.model.alerts.views import AlertView

ALERT_S_MAX: Final = 90.0
_SUMMARY_TIMEOUT_S: Final = 330.0
_POLL_S: Final = 0.25
_HOG_TOML: Final = """\
[[service]]
name = "hog"
image = "{image}"

[service.build]
context = "."

[service.resources]
memory = "16Mi"
"""
_DOCKERFILE: Final = """\
FROM scratch
COPY hog /hog
ENTRYPOINT ["/hog"]
"""
_CRASH_TOML: Final = """\
[[service]]
name = "{name}"
runtime = "wasm"
module = "./crash.wat"
"""
_LAST_WORDS: Final = "warning: settings.env is damaged at line 3\nerror: environment variable DATABASE_URL is not set\n"
_CRASH_WAT: Final = """\
(module
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "{memory}")
  (func (export "_start")
    (drop (call $write (i32.const 2) (i32.const 0) (i32.const 1) (i32.const 200)))
    (call $exit (i32.const 1))))
"""


class AlertsDemo(Demo):
    """Demo of failing services and their alerts."""

    async def run(self) -> None:
        """Run the demo. Raises OrcaError on failure."""
        from orca.client import open_client

        self.say(f"Starting a node in {self.node.directory}", "bold")
        await self.node.start()
        async with open_client(self.node.address, timeout_s=_SUMMARY_TIMEOUT_S) as client:
            self.cluster = (await client.status()).cluster
            refusal = docker_unavailable_reason(await self._settled(client))
            alerts = []
            if refusal:
                self.say(f"Docker is unavailable ({refusal}); continuing with WebAssembly", "yellow")
            else:
                what = "a container that exceeds its memory limit"
                alerts.append(await self._break(client, what, "hog", await self._write_hog()))
            crash = await self._write_crash("crash", _LAST_WORDS)
            what = "a WebAssembly module that lacks a required setting"
            alerts.append(await self._break(client, what, "crash", crash))
        if self.console.as_json:
            self.console.data({"alerts": alerts})

    async def _break(self, client: NodeClient, what: str, name: str, directory: Path) -> AlertView:
        """Deploy a failing service and show its alert."""
        from orca.cli.alerting.alerts import explain, show_when_written

        try:
            alert = await self._wait_for_alert(client, what, name, directory)
        except BaseExceptionGroup as errors:
            raise first_error(errors) from errors
        self.say("")
        if self.console.as_json:
            return (await client.alert_causes(alert.id, has_prose=True)).alert

        alert = (await client.alert_causes(alert.id)).alert
        explain(alert, self.console)
        await show_when_written(client, alert, self.console)
        return alert

    async def _write_crash(self, name: str, log: str) -> Path:
        memory = struct.pack("<II", 8, len(log)) + log.encode()  # an iovec, then the text that it points to
        module = _CRASH_WAT.format(memory="".join(f"\\{byte:02x}" for byte in memory))
        return await self._write(name, {"service.toml": _CRASH_TOML.format(name=name), "crash.wat": module})

    async def _write_hog(self) -> Path:
        from orca.cli.demos.oom_binary import make_hog

        program = make_hog(platform.machine())
        files: dict[str, str | bytes] = {"hog": program, "Dockerfile": _DOCKERFILE}
        # Cleanup looks for built images under this name.
        return await self._write(CONTAINER_SERVICE, {**files, "service.toml": _HOG_TOML.format(image=self.image)})

    async def _write(self, name: str, files: dict[str, str | bytes]) -> Path:
        import trio

        directory = trio.Path(self.node.directory / name)
        await directory.mkdir()
        for file, content in files.items():
            await (directory / file).write_bytes(content.encode() if isinstance(content, str) else content)
            await (directory / file).chmod(0o755)
        return Path(directory)

    async def _wait_for_alert(self, client: NodeClient, what: str, name: str, directory: Path) -> AlertView:
        """Start a deploy that will fail, and poll until an alert reports repeated failures."""
        import trio

        from orca.errors import NotAvailableError

        with trio.move_on_after(ALERT_S_MAX):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._deploy_expecting_failure, client, what, directory)
                while True:
                    alerts = (await client.alerts()).alerts
                    for one in alerts:
                        if one.subject == name and (one.last_ms > one.since_ms or "-loop" in one.id):
                            nursery.cancel_scope.cancel()
                            return one
                    await trio.sleep(_POLL_S)
        raise NotAvailableError(f"no alert fired within {ALERT_S_MAX:g} s")

    async def _deploy_expecting_failure(self, client: NodeClient, what: str, directory: Path) -> None:
        from orca.errors import DeployFailedError

        try:
            await self._deploy(client, what, directory)
        except DeployFailedError as error:
            self.say(f"  {error.message}", "dim")
