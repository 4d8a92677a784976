"""Start a container that reads a shipped file and writes to a volume, as replicas do.

Its image consists of this host's shell and the libraries of that, so it needs no registry.
"""

import io
import re
import subprocess
import tarfile
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final

from node.runtime.docker.engine.sdk_threads import SdkPool
from orca.model.ids import NodeId

_SHELL: Final = "/bin/sh"
_SCRIPT: Final = 'read -r text </shipped && echo "$text" >/volume/copy && read -r text </volume/copy && test "$text"'


class TrialContainer:
    """The test container of one node. Nothing of it remains afterwards."""

    def __init__(self, calls: SdkPool, node: NodeId) -> None:
        self._calls = calls
        self._name = f"orca-host-check-{node}".lower()
        self._unread: list[str] = []

    async def find_problem(self, directory: Path) -> str:
        """Return why the container failed; empty if it worked. Raises RuntimeUnavailableError.

        The file is shipped from `directory`. If the caller does not wait for the result, the next one gets it.
        """
        if self._unread:
            problem = self._unread[-1]
        else:
            problem = await self._calls.change("trial", self._name, lambda client: self._try(client, directory))
        self._unread.clear()
        return problem

    def _try(self, client: Any, directory: Path) -> str:
        import docker.errors

        try:
            self._remove(client)  # what a crash has left
            with tempfile.TemporaryDirectory(dir=directory) as scratch, ExitStack() as stack:
                stack.callback(self._remove, client)
                shipped = Path(scratch, "shipped")
                shipped.write_text("shipped\n")
                problem = self._run(client, shipped)
        except docker.errors.APIError as error:
            problem = str(error.explanation or error)
        self._unread.append(problem)
        return problem

    def _run(self, client: Any, shipped: Path) -> str:
        client.import_image_from_data(_shell_archive(), repository=self._name)
        mounts = [
            {"Type": "bind", "Source": str(shipped), "Target": "/shipped", "ReadOnly": True},
            {"Type": "volume", "Target": "/volume"},
        ]
        host_config = {"Mounts": mounts, "NetworkMode": "none", "LogConfig": {"Type": "json-file"}}
        body = {"Image": self._name, "Cmd": [_SHELL, "-c", _SCRIPT], "HostConfig": host_config}
        client.create_container_from_config(body, self._name)
        client.start(self._name)
        if code := client.wait(self._name)["StatusCode"]:
            return f"{client.logs(self._name, tail=3).decode(errors='replace').strip()} (exit code {code})"
        return ""

    def _remove(self, client: Any) -> None:
        import docker.errors

        with suppress(docker.errors.NotFound):
            client.remove_container(self._name, force=True, v=True)
        with suppress(docker.errors.NotFound):
            client.remove_image(self._name)


def _shell_archive() -> bytes:
    libraries = subprocess.run(["ldd", _SHELL], capture_output=True, text=True, check=False).stdout  # noqa: S603, S607
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w", dereference=True) as archive:
        for path in dict.fromkeys((_SHELL, *re.findall(r"(?<!\S)/\S+", libraries))):
            archive.add(path)
    return content.getvalue()
