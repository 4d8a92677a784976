"""The steps of the single-node `orca demo`."""

import platform
import secrets
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from orca.cli.parser_and_dispatch import Session

if TYPE_CHECKING:
    from collections.abc import Callable

    from orca.cli.demos.node import DemoNode
    from orca.cli.output.console import Console
    from orca.client import NodeClient
    from orca.model.services.views import AllocationView, ServiceView, StatusReply

WASM_SERVICE: Final = "hello"
WASM_PATH: Final = "/hello"
CONTAINER_SERVICE: Final = "box"
CONTAINER_HOST: Final = "box.example"
CONTAINER_PORT: Final = 8080
HEAL_S_MAX: Final = 60.0
CLEAN_S_MAX: Final = 90.0
_SERVICE_TOML: Final = """\
[[service]]
name = "{name}"
image = "{image}"
port = {port}
domain = "{host}"
health = "/"
init = false

[service.build]
context = "."
"""
_DOCKERFILE: Final = """\
FROM scratch
COPY server /server
ENTRYPOINT ["/server"]
"""


def make_narrator(console: Console) -> Callable[..., None]:
    """Return a function that prints and flushes a narration line, except with `--json` or `--quiet`."""

    def say(text: str, style: str = "") -> None:
        if not console.as_json and not console.is_quiet:
            console.line(text, style)
            console.out.flush()

    return say


class Demo:
    """Single-node demo. Each step is announced before it runs."""

    def __init__(self, session: Session, node: DemoNode, *, is_kept: bool) -> None:
        self.console = session.console
        self.say = make_narrator(session.console)
        self.node = node
        self.is_kept = is_kept
        self.image = f"orca-demo-{secrets.token_hex(4)}:latest"
        self.cluster = ""
        self.result: dict[str, Any] = {}

    async def run(self) -> None:
        """Run the demo. Raises OrcaError on failure."""
        from orca.cli.output import response_tables
        from orca.client import open_client

        self.say(f"Starting a node in {self.node.directory}", "bold")
        await self.node.start()
        async with open_client(self.node.address) as client:
            status = await client.status()
            self.cluster = status.cluster
            self.say(f"  API http://127.0.0.1:{self.node.api_port}, proxy http://127.0.0.1:{self.node.http_port}")
            await self._deploy(client, "a WebAssembly HTTP service", _hello_directory())
            refusal = docker_unavailable_reason(await self._settled(client))
            if refusal:
                self.say(f"Docker is unavailable ({refusal}); continuing with WebAssembly only", "yellow")
            else:
                directory = await self._write_container()
                await self._deploy(client, "a container, building its image from scratch", directory)
        self.say(
            "Requesting both services through the proxy" if not refusal else "Requesting the service through the proxy",
            "bold",
        )
        await self._request("hello.example", WASM_PATH)
        if not refusal:
            await self._request(CONTAINER_HOST, "/")
        await (self._kill_node() if refusal else self._kill_container())
        async with open_client(self.node.address) as client:
            status = await client.status()
        self.result["status"] = status
        if self.is_kept:
            self.result["node"] = {
                "api": str(self.node.address),
                "process": self._process_id(),
                "directory": str(self.node.directory),
                "end": self._cleanup_command(),
            }
        self.say("")
        if self.console.as_json:
            self.console.data(self.result)
        elif not self.console.is_quiet:
            response_tables.status(status, self.console)
        self._print_next_steps()

    async def _settled(self, client: NodeClient) -> StatusReply:
        """Return the status once the node has probed its runtimes."""
        import trio

        for _ in range(60):
            status = await client.status()
            kinds = {one.kind.value: one for node in status.nodes for one in node.facts.runtimes}
            if "docker" in kinds and (kinds["docker"].is_available or kinds["docker"].reason):
                return status
            await trio.sleep(0.1)
        return status

    async def _deploy(self, client: NodeClient, what: str, directory: Path) -> None:
        import trio

        from orca.cli.output.progress import ProgressView
        from orca.cli.services.service_files import FileOptions, load_files
        from orca.commands.deploy import deploy_services

        self.say(f"Deploying {what}", "bold")
        given = await trio.to_thread.run_sync(load_files, [str(directory)], FileOptions())
        started_at = time.monotonic()
        view = ProgressView(self.console)
        outcome = await deploy_services(client, given, view)
        view.finish()
        error = outcome.wait.error() if outcome.wait is not None else None
        if error is not None:
            raise error
        self.say(f"  healthy after {time.monotonic() - started_at:.1f} s", "green")

    async def _write_container(self) -> Path:
        """Write a deployable directory: a service file, a Dockerfile and a generated server binary."""
        import trio

        from orca.cli.demos.http_binary import make_server

        directory = trio.Path(self.node.directory / CONTAINER_SERVICE)
        await directory.mkdir()
        program = make_server(platform.machine(), CONTAINER_PORT, "Hello from a container that Orca runs!\n")
        await (directory / "server").write_bytes(program)
        await (directory / "server").chmod(0o755)
        await (directory / "Dockerfile").write_text(_DOCKERFILE)
        text = _SERVICE_TOML.format(name=CONTAINER_SERVICE, image=self.image, port=CONTAINER_PORT, host=CONTAINER_HOST)
        await (directory / "service.toml").write_text(text)
        return Path(directory)

    async def _request(self, host: str, path: str) -> None:
        answer = await self.node.request_with_retry(host, path, HEAL_S_MAX)
        self.say(f"  curl -H 'Host: {host}' http://127.0.0.1:{self.node.http_port}{path}")
        self.say(f"    {answer.splitlines()[0] if answer else '(empty)'}", "cyan")
        self.result.setdefault("answers", {})[f"{host}{path}"] = answer

    async def _kill_container(self) -> None:
        """Kill the container and measure the time until its replacement responds."""
        import trio

        from orca.cli.demos.node import docker_kill
        from orca.client import open_client

        async with open_client(self.node.address) as client:
            before = _only_replica(await client.services(), CONTAINER_SERVICE)
            self.say(f"Killing the container of {CONTAINER_SERVICE}.1", "bold")
            started_at = time.monotonic()
            container = await trio.to_thread.run_sync(docker_kill, before.id)
            self.say(f"  docker kill {container}")
            with trio.fail_after(HEAL_S_MAX):
                async with client.watch_services((before.service,)) as replies:
                    async for reply in replies:
                        if _is_healed(before, reply.services):
                            break
            await self.node.request_with_retry(CONTAINER_HOST, "/", HEAL_S_MAX)
        self._healed(time.monotonic() - started_at, "responds again")

    async def _kill_node(self) -> None:
        """Kill the node and measure the time from its restart until the service responds."""
        self.say("Killing the node with SIGKILL and restarting it", "bold")
        await self.node.kill()
        started_at = time.monotonic()
        await self.node.start()
        await self.node.request_with_retry("hello.example", WASM_PATH, HEAL_S_MAX)
        self._healed(time.monotonic() - started_at, "responds again, restored from the node's store")

    def _healed(self, elapsed_s: float, how: str) -> None:
        self.result["healed_s"] = round(elapsed_s, 3)
        self.say(f"  recovered: the service {how}, {elapsed_s:.2f} s after the kill", "green")

    def _print_next_steps(self) -> None:
        self.say("")
        self.say("Next steps:", "bold")
        for command, why in (
            ("orca init root@n1 root@n2 root@n3", "turn three servers into a cluster"),
            ("orca up", "or run a permanent node here"),
            ("orca deploy service.toml", "or a compose.yaml; waits until healthy"),
            ("orca status, orca ps, orca logs web -f", "inspect it"),
            ("orca scale web=3, orca rollback web", "scale it or roll it back"),
            ("orca help", "list all commands"),
        ):
            self.say(f"  {command:<40} {why}")
        tutorial = Path(__file__).parents[2] / "docs/tutorial.md"
        self.say(f"The tutorial makes a Compose app survive the loss of a server: {tutorial}")

    async def keep(self) -> None:
        """Print how to reach and stop the node."""
        self.say("")
        self.say(f"The node is still running (process {self._process_id()}):", "bold")
        self.say(f"  export ORCA_NODE={self.node.address}; orca status")
        self.say(f"  to clean up: {self._cleanup_command()}")

    def _process_id(self) -> int:
        return self.node.process.pid if self.node.process is not None else 0

    def _cleanup_command(self) -> str:
        """Return a shell command that removes everything the demo created. It requires ORCA_NODE to be set."""
        from orca.cli.demos.node import removal_command
        from orca.model.images.references import HOLD_REGISTRY

        has_container = f"{CONTAINER_HOST}/" in self.result.get("answers", {})
        names = f"{WASM_SERVICE} {CONTAINER_SERVICE}" if has_container else WASM_SERVICE
        steps = [f"orca rm {names} --yes", removal_command([self.node])]
        holds = f"docker images '{HOLD_REGISTRY}/{self.cluster}/*' --format '{{{{.Repository}}}}:{{{{.Tag}}}}'"
        return "; ".join([*steps, f"docker rmi {self.image} $({holds})"] if has_container else steps)

    async def clean(self) -> None:
        """Remove the demo's services, node, image and files."""
        import trio

        from orca.cli.demos.node import docker_clean
        from orca.client import open_client
        from orca.commands.progress import ignore
        from orca.commands.remove import remove_services
        from orca.errors import OrcaError

        with suppress(OSError):  # the terminal or the pipe may be gone, and the node must stop all the same
            self.say("")
            self.say("Cleaning up", "bold")
        with trio.move_on_after(CLEAN_S_MAX / 3):
            try:
                async with open_client(self.node.address, timeout_s=5.0) as client:
                    names = [service.id for service in (await client.services()).services]
                    await remove_services(client, names, ignore, timeout_s=20.0)
            except OrcaError as error:
                with suppress(OSError):
                    self.console.note(f"failed to remove the services: {error.message}", "yellow")
        await self.node.stop()
        if (self.node.directory / CONTAINER_SERVICE).exists() and self.cluster:
            for left in await trio.to_thread.run_sync(docker_clean, self.cluster, self.image):
                self.console.problem(f"failed to clean up: {left}", "yellow")
        await trio.to_thread.run_sync(self.node.remove_files)


def docker_unavailable_reason(status: StatusReply) -> str:
    """Return why Docker is unavailable, or an empty string if it is available."""
    for node in status.nodes:
        for runtime in node.facts.runtimes:
            if runtime.kind.value == "docker":
                return "" if runtime.is_available else runtime.reason or "not available"
    return "the node has no Docker runtime"


def _hello_directory() -> Path:
    import orca.model

    return Path(orca.model.__file__).parent.parent / "examples" / WASM_SERVICE


def _only_replica(reply: Any, name: str) -> AllocationView:
    from orca.commands.name_resolution import resolve_replica

    return resolve_replica(name, reply.services)


def _is_healed(before: AllocationView, services: tuple[ServiceView, ...]) -> bool:
    """Return whether a replica other than `before`, or a restarted one, is ready."""
    return any(
        replica.is_ready and (replica.id != before.id or replica.restarts > before.restarts)
        for service in services
        for replica in service.allocations
    )
