"""Judge the container of a trial. A health check alone proves too little: most servers also start without data."""

import posixpath
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from node.app_data.backups.postgres_backup import QUERY, find_data_directory, run_script
from node.app_data.backups.repository.peer_rpc import Result
from node.app_data.backups.server_scripts import running_databases
from node.app_data.backups.tar_summary import Database, TarSummary
from node.core.secrets.redaction import Redact
from node.runtime.interface import ExecRequest
from node.runtime.volume_tar_validation import FILES
from node.workloads.health.host_header import HostHeaders
from node.workloads.health.probe_runner import ExecOutcome, run_check
from node.workloads.health.probe_selection import ProbeSet
from node.workloads.trials.integrity_checks import IntegrityChecks
from orca.errors import ConflictError, ForbiddenError, NotAvailableError, RuntimeFailedError
from orca.model.replicas.allocation import Endpoint
from orca.model.spec.service import ExecCheck, ProbeSpec, ServiceSpec

if TYPE_CHECKING:
    from node.runtime.docker.container.sandbox import SandboxContainer

STAYS_UP_S: Final = 5.0
"""How long a service without a health check has to keep running."""
DEPENDENT_S: Final = 30.0
"""How long to wait for a service that probably cannot become healthy without the others."""
RECOVERY_S: Final = 1800.0
"""Postgres first replays the WAL of its backup."""
_POLL_S: Final = 0.5
_OUTPUT_BYTES_MAX: Final = 2**18
_EXEC_START_S: Final = 10.0


@dataclass(frozen=True, kw_only=True)
class TrialHealth:
    """`volumes` has the mount target of each volume, and what was restored to it."""

    container: SandboxContainer
    spec: ServiceSpec
    probes: ProbeSet
    volumes: Mapping[str, tuple[str, TarSummary]]
    expects_postgres: bool
    redact: Redact

    @property
    def contents(self) -> dict[str, TarSummary]:
        """What was restored to each mount target."""
        return dict(self.volumes.values())

    async def judge(self) -> Result:
        """Wait until the service is healthy, and check its databases. Raises OrcaError if either fails."""
        health, checks = await self._judge_health(), IntegrityChecks(self._run_check, self.redact)
        if any(summary.databases for summary in self.contents.values()):
            await checks.check(self.volumes, await running_databases(self.container.exec))
        has_probes = any((self.probes.startup, self.probes.readiness, self.probes.liveness))
        is_healthy = health.is_healthy or (checks.has_queried and not has_probes)
        notes = [*([] if is_healthy else [health.note]), *checks.report.notes()]
        return Result(is_healthy=is_healthy, note="; ".join(notes), examined=tuple(checks.examined))

    async def _run_check(self, command: tuple[str, ...]) -> ExecOutcome:
        """A server may crash on damaged data, which ends its container."""
        try:
            return await self._exec(command)
        finally:
            if exited := await self.container.describe_exit():
                raise RuntimeFailedError(f"it exited during the integrity check: {self.redact(exited)[-400:]}")

    async def _judge_health(self) -> Result:
        probes = list(filter(None, (self.probes.startup, self.probes.readiness or self.probes.liveness)))
        is_dependent = bool(self.spec.depends_on) and not self.expects_postgres
        try:
            await self._wait(probes, min(self.probes.boot_s, DEPENDENT_S) if is_dependent else self.probes.boot_s)
        except ForbiddenError as error:
            return Result(note=f"started, but {error.message}")
        except RuntimeFailedError as error:
            if not is_dependent:
                raise
            return Result(note=f"not healthy without the services that it depends on: {error.message}")
        if not any(one.files for one in self.contents.values()):
            return Result(note="its volumes are empty in the backup, so its start proves nothing")
        if probes or self.expects_postgres:
            return Result(is_healthy=True)
        return Result(note=f"it kept running for {STAYS_UP_S:g} s, but has no health check")

    async def _wait(self, probes: list[ProbeSpec], limit_s: float) -> None:
        if not (probes or self.expects_postgres):
            await trio.sleep(STAYS_UP_S)
        began, problem = trio.current_time(), "no check finished"
        with trio.move_on_after(limit_s) as scope:
            while True:
                problem = await self._problem(probes)
                if exited := await self.container.describe_exit():
                    raise RuntimeFailedError(self.redact(exited)[-400:])
                if not problem:
                    return
                if "the database system is" in problem and trio.current_time() < began + RECOVERY_S:
                    scope.deadline = trio.current_time() + limit_s
                await trio.sleep(_POLL_S)
        raise RuntimeFailedError(f"not healthy after {trio.current_time() - began:.0f} s: {self.redact(problem)[:400]}")

    async def _problem(self, probes: list[ProbeSpec]) -> str:
        """The database is checked last too, because the entrypoint may create one at any time before."""
        try:
            await self._check_database()
            for probe in probes:
                await self._probe(probe)
            await self._check_database()
        except (ConflictError, RuntimeFailedError) as error:
            return error.message
        return ""

    async def _check_database(self) -> None:
        found = await find_data_directory(self.container.exec, list(self.contents))
        if found is None and self.expects_postgres:
            raise ConflictError("Postgres does not use the restored database")
        if found is None or not (found.is_serving or self.expects_postgres):
            return
        if posixpath.normpath(f"{FILES}/{found.path}") not in self.contents[found.target].paths(Database.POSTGRES):
            raise NotAvailableError("the backup has no database where Postgres expects one, so it created an empty one")
        await run_script(self.container.exec, "a query", QUERY)

    async def _probe(self, probe: ProbeSpec) -> None:
        check, main_port = probe.check, self.spec.main_port
        run = partial(
            run_check, check, main_port=main_port, redactor=self._redactor, hosts=HostHeaders(self.probes.domains)
        )
        if isinstance(check, ExecCheck):
            result = await run(endpoints=(), timeout_s=probe.timeout_s + _EXEC_START_S, exec_=self._exec)
        else:
            port = check.port or main_port or 0
            endpoints = [Endpoint(port=port, host="127.0.0.1", host_port=port)]
            result = await self.container.in_network(
                partial(run, endpoints=endpoints, timeout_s=probe.timeout_s, exec_=None)
            )
        if not result.ok:
            raise ConflictError(result.detail)

    async def _redactor(self) -> Redact:
        return self.redact

    async def _exec(self, command: tuple[str, ...]) -> ExecOutcome:
        output = b""
        async with self.container.exec(ExecRequest(command=command)) as session:
            while (piece := await session.receive()) is not None:
                output = (output + piece[1])[-_OUTPUT_BYTES_MAX:]
            return ExecOutcome(exit_code=await session.exit_code(), output=output.decode(errors="replace"))
