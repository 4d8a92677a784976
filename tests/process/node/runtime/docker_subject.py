"""Makes Docker runtimes and workloads for tests, in a project and cluster of their own."""

import secrets
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from node.runtime.docker import DockerLimits, DockerRuntime
from node.runtime.interface import Workload
from orca.errors import ImageNotFoundError, RuntimeFailedError
from orca.model.ids import AllocationId, ClusterId, NodeId, ProjectName, ServiceName, SpecRevision
from orca.model.images.pins import CONTENT_PREFIX, ImageOrigin, ImagePin, with_pin
from orca.model.spec.service import ContainerImage, PortSpec, ServiceSpec
from orca.model.units import Instant, WallMs
from tests.support.images import WEB_IMAGE, remove_by_label

ENGINE_TIMEOUTS = (
    "engine.connection.CONNECT_TIMEOUT_S",
    "engine.event_watch.PING_TIMEOUT_S",
    "runtime.CONNECT_TIMEOUT_S",
    "runtime.INSPECT_TIMEOUT_S",
)


class RealClock:
    """The host's clocks."""

    def now(self) -> Instant:
        return Instant(time.monotonic())

    def wall(self) -> WallMs:
        return WallMs(int(time.time() * 1000))


class DockerSubject:
    """A `tests.support.contracts.runtime.Subject` on a real engine."""

    has_exec = True
    has_adoption = True
    answers_http = True

    def __init__(self, base_url: str | None = None) -> None:
        tail = secrets.token_hex(4)
        self.cluster = ClusterId(f"c-{tail}")
        self.node = NodeId(f"n-{tail}")
        self.project = ProjectName(f"t{tail}")
        self.base_url = base_url

    def make(self, *, limits: DockerLimits | None = None, spool_dir: Path | None = None) -> DockerRuntime:
        return DockerRuntime(
            self.cluster, self.node, RealClock(), base_url=self.base_url, limits=limits, spool_dir=spool_dir
        )

    def workload(self, *, source: dict[str, Any] | None = None, **fields: Any) -> Workload:
        """Return a replica of the service `web` with spec fields replaced; `source` replaces image fields."""
        image = msgspec.structs.replace(ContainerImage(image=WEB_IMAGE), **(source or {}))
        settings = {"name": ServiceName("web"), "stop_timeout_s": 5.0, **fields}
        spec = ServiceSpec(source=image, project=self.project, **settings)
        return Workload(
            allocation=AllocationId(secrets.token_hex(6)),
            service=spec.id,
            revision=SpecRevision(3),
            template="0123abcd",
            slot=1,
            cluster=self.cluster,
            node=self.node,
            spec=spec,
        )

    def shell(self, script: str, **fields: Any) -> Workload:
        """A replica that runs a shell script."""
        return self.workload(source={"command": ("sh", "-c", script)}, **fields)

    def serving(self) -> Workload:
        return self.workload(ports=(PortSpec(port=8080),))

    def exiting(self, exit_code: int) -> Workload:
        return self.shell(f"exit {exit_code}")

    def printing(self, lines: tuple[str, ...]) -> Workload:
        return self.shell('echo "$LINES_TO_PRINT"; echo last >&2', env={"LINES_TO_PRINT": "\n".join(lines)})

    def crashing(self) -> Workload:
        return self.shell("kill -SEGV $$")

    def unpreparable(self) -> tuple[Workload, type[RuntimeFailedError]]:
        return self.workload(source={"image": "127.0.0.1:1/nobody/nothing:9"}), ImageNotFoundError


@contextmanager
def docker_subject(base_url: str | None = None) -> Iterator[DockerSubject]:
    """A subject whose containers, networks and volumes are removed in the end.

    Its runtimes do not take a busy engine for a hung one; `test_docker_engine` covers that detection.
    """
    subject = DockerSubject(base_url)
    try:
        with pytest.MonkeyPatch.context() as patch:
            for name in ENGINE_TIMEOUTS:
                patch.setattr(f"node.runtime.docker.{name}", 60.0)
            yield subject
    finally:
        remove_by_label(f"orca.cluster={subject.cluster}", host=base_url or "")


def pinned_workload(subject: DockerSubject, image: str, fingerprint: str):
    """Return a workload that is pinned to an image which no registry has."""
    pin = ImagePin(digest=CONTENT_PREFIX + fingerprint, origin=ImageOrigin(fingerprint=fingerprint))
    workload = subject.workload(source={"image": image})
    return replace(workload, spec=with_pin(workload.spec, pin))
