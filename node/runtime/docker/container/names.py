"""Give containers the names that they have under Compose.

A container is created under a name of its own, because its predecessor may still run. As in Compose, it is renamed once
the other name is free. Orca itself never finds a container by name.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

import trio

from node.runtime.docker.container_state_record import Record
from node.runtime.docker.engine.sdk_threads import SdkPool
from node.runtime.docker.errors import DockerApiError
from node.runtime.docker.ownership import LABEL_NAME, LABEL_SERVICE
from node.runtime.interface import Workload
from orca.errors import OrcaError
from orca.model.spec.compose_labels import container_names
from orca.model.spec.job_derivation import is_run

RETRY_S: Final = 10.0
"""No event says that a container outside Orca has gone, such as the stopped one of an adopted project."""


class ContainerNames:
    """Renames this node's containers. `records` returns them all."""

    def __init__(self, calls: SdkPool, records: Callable[[], Iterable[Record]]) -> None:
        self._calls = calls
        self._records = records
        self._may_be_free = trio.Event()

    def choose(self, workload: Workload) -> str:
        """Return the name that a new container is to get; empty if it keeps its own.

        Two projects from one file have the same `container_name`. The first keeps it, or each deploy could swap them.
        """
        if is_run(workload.spec):
            return ""
        others = (record for record in self._records() if record.labels.get(LABEL_SERVICE) != workload.service)
        taken = {record.labels.get(LABEL_NAME) for record in others}
        return next((name for name in container_names(workload.spec, workload.slot) if name not in taken), "")

    async def claim(self, record: Record) -> None:
        """Rename the container, unless its name is in use."""
        name = record.labels.get(LABEL_NAME)
        if not name or record.name == name:
            return
        with suppress(OrcaError, DockerApiError):  # `run` tries again
            await self._calls.change("rename", record.allocation, lambda client: client.rename(record.container, name))
            record.name = name

    def wake(self) -> None:
        """Say that a name may have become free."""
        self._may_be_free.set()

    async def run(self) -> None:
        """Rename the running containers that still wait for their names, until cancelled."""
        while True:
            with trio.move_on_after(RETRY_S):
                await self._may_be_free.wait()
            self._may_be_free = trio.Event()

            for record in [record for record in self._records() if record.is_running and not record.is_ending]:
                await self.claim(record)
