"""Build with BuildKit, by running `docker buildx build` against this node's engine.

The command gets a configuration directory of its own. Logins, secrets and keys reach it as inherited files in memory,
so they are neither in its arguments nor on a disk, even if the node is killed.
"""

import base64
import hashlib
import os
import re
import subprocess
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Mapping
from contextlib import aclosing, asynccontextmanager, suppress
from pathlib import Path
from typing import Any, BinaryIO, Final

import msgspec
import trio

from node.core.host.system_calls import create_memory_file
from node.core.network.listen_addresses import join_host_port
from node.runtime.docker.container.create_request import normalised_image
from node.runtime.docker.engine.connection import EngineAddress, deadline
from node.runtime.docker.image.build_directory import BuildDirectory
from node.runtime.docker.image.context_tree import ContextTree
from orca.errors import InvalidRequestError, RuntimeFailedError
from orca.host.child_processes import kill_group, reap
from orca.messages.buildx_install import DEBIAN_12_COMMAND
from orca.model.images.build_request import ImageBuild
from orca.model.images.references import DEFAULT_REGISTRY, registry_name

INSTALL_HINT: Final = (
    "For RUN --mount, COPY --chmod, heredocs, $BUILDPLATFORM, $TARGETARCH and build secrets, install the docker CLI "
    "and its buildx plugin (package docker-buildx-plugin or docker-buildx) on the node. "
    f"Debian 12 has neither package; run there as root: {DEBIAN_12_COMMAND}"
)
BUILD_SILENCE_MAX_S: Final = 3600.0
"""A build step may compile for a long time without output."""
PROBE_TIMEOUT_S: Final = 60.0
_LINE_BYTES_MAX: Final = 2**16
_REDACTED_LENGTH_MIN: Final = 6
"""Hiding shorter values would garble the output."""
_STEP_TITLE: Final = re.compile(rb"#\d+ (\[|resolve |FROM )")
"""These lines have no output of a step, and name the base images."""
_OLD_FRONTEND: Final = re.compile(
    r"unknown (instruction|flag)|not supported by the dockerfile|not support", re.IGNORECASE
)

Share = Callable[[bytes], str]
"""Returns a path from which the command can read the content."""


async def why_no_buildkit(engine: EngineAddress) -> str:
    """Return the reason why this node cannot build with BuildKit; empty if it can."""
    if os.environ.get("DOCKER_BUILDKIT", "").lower() in {"0", "false"}:
        return "DOCKER_BUILDKIT=0 is set for the node"
    async with _Command(engine, {}).running() as command:
        try:
            with deadline(PROBE_TIMEOUT_S, "`docker buildx inspect` did not finish"):
                process = await command.start("inspect")
                assert process.stdout is not None, "stdout is a pipe"
                output = b"".join([chunk async for chunk in process.stdout]).decode(errors="replace")
        except OSError as error:
            return f"the node cannot run `docker` ({error.strerror})"
    if re.search(r"^Status:\s+running", output, re.MULTILINE):
        return ""
    said = re.search(r"^error:\s*(.+)", output, re.MULTILINE | re.IGNORECASE)
    return f"`docker buildx` does not work on the node ({said[1]})" if said else "the node has no `docker buildx`"


@asynccontextmanager
async def buildkit_build(
    engine: EngineAddress, files: BinaryIO | Path | ContextTree, request: ImageBuild, logins: Mapping[str, Any]
) -> AsyncIterator[AsyncIterator[str]]:
    """Build like `Images.build`. `logins` are in the engine's format."""
    options = request.options
    async with _Command(engine, logins).running() as command:
        root = command.directory
        if isinstance(files, ContextTree):
            tree = files
        else:
            tree = ContextTree(root, len(options.local_contexts))
            await trio.to_thread.run_sync(tree.unpack, files)
        context = tree.main
        dockerfile = await trio.to_thread.run_sync(_prepare, root, context, request)
        if request.is_confined:
            policy = command.share(msgspec.json.encode(_source_policy(request)))
            command.environment["EXPERIMENTAL_BUILDKIT_SOURCE_POLICY"] = policy
        local = dict(zip(options.local_contexts, map(str, tree.others), strict=True))
        flags = [f"--{name}={value}" for name, value in _flags(request, local, command.share)]
        try:
            process = await command.start("build", *flags, f"--file={dockerfile}", "--", options.url or str(context))
        except (OSError, ValueError) as error:
            raise RuntimeFailedError(f"cannot run `docker buildx build`: {error}") from error
        async with aclosing(_output(process, request)) as lines:
            yield lines


def _source_policy(request: ImageBuild) -> dict[str, Any]:
    """Deny downloads and unchecked registries. BuildKit enforces this since 0.11, whatever the frontend does.

    The last rule that matches decides.
    """
    rules = [("DENY", f"{scheme}://*") for scheme in ("http", "https", "git", "docker-image")]
    rules += [("ALLOW", f"docker-image://{registry}/*") for registry in (DEFAULT_REGISTRY, *request.registries)]
    return {"rules": [{"action": action, "selector": {"identifier": pattern}} for action, pattern in rules]}


def _prepare(root: Path, context: Path, request: ImageBuild) -> str:
    """Return the path of the Dockerfile, writing it if it came as text. Blocks."""
    # With the ID of the last build of this name, BuildKit updates its copy of the context instead of adding another.
    (root / "buildx").mkdir()
    (root / "buildx/.buildNodeID").write_text(hashlib.sha256(f"{request.project} {request.tag}".encode()).hexdigest())
    if request.options.dockerfile_text:
        path = root / "dockerfile/Dockerfile"
        path.parent.mkdir()
        path.write_bytes(request.options.dockerfile_text.encode())
        path.with_name("Dockerfile.dockerignore").write_text("# The client has applied the rules.\n")
        return str(path)
    if request.options.url:
        if request.dockerfile.startswith(("/", "-")) or ".." in request.dockerfile.split("/"):
            raise InvalidRequestError(f"the Dockerfile {request.dockerfile[:200]!r} is outside the remote context")
        return request.dockerfile
    for name in (request.dockerfile, *(("dockerfile",) if request.dockerfile == "Dockerfile" else ())):
        with suppress(OSError, RuntimeError, ValueError):
            path = (context / name.lstrip("/")).resolve(strict=True)
            if path.is_relative_to(context.resolve()) and path.is_file():
                return str(path)
    raise RuntimeFailedError(f"cannot build image {request.tag}: its context has no Dockerfile {request.dockerfile!r}")


def _flags(request: ImageBuild, local_contexts: Mapping[str, str], share: Share) -> Iterator[tuple[str, object]]:
    options = request.options
    args = dict(request.args)
    if request.project is not None and (request.is_confined or "BUILDKIT_CACHE_MOUNT_NS" not in args):
        args["BUILDKIT_CACHE_MOUNT_NS"] = f"orca-{request.project}"
    single = {
        "progress": "plain",
        "network": options.network,
        "target": request.target,
        "platform": options.platform,
        "no-cache": options.no_cache,
        "pull": options.pull,
        "shm-size": options.shm_bytes,
    }
    yield from ((name, value) for name, value in single.items() if value)
    repeated = {
        "tag": map(normalised_image, (request.tag, *options.tags)),
        "build-arg": map("=".join, args.items()),
        "label": map("=".join, options.labels.items()),
        "build-context": map("=".join, {**options.named_contexts, **local_contexts}.items()),
        "secret": (f"id={name},src={share(value)}" for name, value in options.secrets.items()),
        "ssh": (f"{name}={share(key)}" for name, key in options.ssh_keys.items()),
        "allow": options.entitlements,
        "add-host": options.extra_hosts,
        "ulimit": (f"{one.name}={one.soft}:{one.hard}" for one in options.ulimits),
        "no-cache-filter": options.no_cache_stages,
        "cache-from": options.cache_from,
    }
    yield from ((name, value) for name, values in repeated.items() for value in values)


async def _output(process: trio.Process, request: ImageBuild) -> AsyncGenerator[str]:
    """Yield the command's lines without the values of secrets. Raises RuntimeFailedError if it fails."""
    assert process.stdout is not None, "stdout is a pipe"
    values = (*request.options.secrets.values(), *request.options.ssh_keys.values())
    parts = {line.strip() for value in values for line in value.splitlines()}
    hidden = sorted((one for one in parts if len(one) >= _REDACTED_LENGTH_MIN), key=len, reverse=True)
    rest, reason, is_open = b"", "", True
    while is_open:
        with deadline(BUILD_SILENCE_MAX_S, f"Docker printed nothing while building {request.tag}"):
            chunk = await process.stdout.receive_some()
        is_open = bool(chunk)
        *lines, rest = (rest + (chunk or b"\n")).split(b"\n")
        rest = rest[:_LINE_BYTES_MAX]
        for line in lines:
            for value in () if _STEP_TITLE.match(line) else hidden:
                line = line.replace(value, b"***")
            if text := line.decode(errors="replace").rstrip():
                reason = text[len("error:") :].strip() if text.lower().startswith("error:") else reason
                yield text
    if code := await process.wait():
        hint = (
            "If the Dockerfile is valid, upgrade Docker on the node, or start it with `# syntax=docker/dockerfile:1`."
        )
        raise RuntimeFailedError(
            f"Docker could not build image {request.tag}: {reason or f'docker buildx exited with code {code}'}",
            hint=hint if _OLD_FRONTEND.search(reason) else "",
        )


class _Command:
    """One run of `docker buildx`, with its directory and shared files."""

    directory: Path

    def __init__(self, engine: EngineAddress, logins: Mapping[str, Any]) -> None:
        own = ("DOCKER_", "BUILDX_", "BUILDKIT_", "OTEL_", "SSH_AUTH_SOCK")
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith(own)} | {
            "DOCKER_HOST": engine.url if engine.path else f"tcp://{join_host_port(engine.host, engine.port)}",
            "BUILDX_GIT_INFO": "0",  # or git would run in the context, and obey the configuration there
            "BUILDX_NO_DEFAULT_ATTESTATIONS": "1",
        }
        self._logins = logins
        self._descriptors: list[int] = []
        self._process: trio.Process | None = None

    @asynccontextmanager
    async def running(self) -> AsyncIterator[_Command]:
        """Create the directory. On exit, kill the command and remove everything."""
        try:
            directory = await trio.to_thread.run_sync(BuildDirectory)
        except OSError as error:
            raise RuntimeFailedError(f"cannot create a directory for the build: {error}") from error
        self.directory = directory.path
        try:
            yield self
        finally:
            with trio.CancelScope(shield=True):
                if self._process is not None:
                    await reap(self._process, kill_group)  # the engine cancels a build without a client
                for descriptor in self._descriptors:
                    os.close(descriptor)
                await trio.to_thread.run_sync(directory.remove)

    def share(self, content: bytes) -> str:
        """Return a path from which only the command can read `content`."""
        descriptor = create_memory_file("orca-build")
        self._descriptors.append(descriptor)
        os.fchmod(descriptor, 0o400)
        os.write(descriptor, content)
        return f"/proc/self/fd/{descriptor}"

    async def start(self, *arguments: str) -> trio.Process:
        """Start the command. Raises OSError."""
        config = {"auths": dict(_auths(self._logins)), "cliPluginsExtraDirs": [_user_plugins()]}
        await trio.Path(self.directory, "config.json").symlink_to(self.share(msgspec.json.encode(config)))
        self._process = await trio.lowlevel.open_process(
            ["docker", "buildx", *arguments],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            cwd=self.directory,
            env={**self.environment, "DOCKER_CONFIG": str(self.directory), "TMPDIR": str(self.directory)},
            pass_fds=self._descriptors,
            start_new_session=True,
        )
        return self._process


def _user_plugins() -> str:
    return f"{os.environ.get('DOCKER_CONFIG') or os.path.expanduser('~/.docker')}/cli-plugins"  # noqa: PTH111


def _auths(logins: Mapping[str, Any]) -> Iterator[tuple[str, dict[str, str]]]:
    """Convert logins from the engine's format, whose keys may have any case, to that of `config.json`."""
    for address, login in logins.items():
        fields = {key.lower(): value or "" for key, value in (login or {}).items()}
        token, registry = fields.get("identitytoken", ""), registry_name(address)
        pair = f"{fields.get('username') or '<token>'}:{fields.get('password', '')}"
        if token or fields.get("username"):
            key = f"https://index.{registry}/v1/" if registry == DEFAULT_REGISTRY else registry
            yield key, {"auth": base64.b64encode(pair.encode()).decode(), "identitytoken": token}
