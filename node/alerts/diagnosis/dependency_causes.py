"""Decide whether another service explains the failure of one. No I/O."""

import difflib
import re
from collections.abc import Callable, Sequence
from typing import Final

from msgspec.structs import replace

from node.alerts.diagnosis.attribution import OF_CLIENT, SERVER_ERROR
from node.alerts.diagnosis.cause_ranking import LogCauses, log_causes
from node.alerts.diagnosis.evidence import changed_ms, dependency_evidence, evidence_of
from node.alerts.diagnosis.log_analysis import is_exception
from node.alerts.diagnosis.observations import Observation
from node.alerts.diagnosis.replica_causes import listener_causes
from node.alerts.diagnosis.result import CONNECTION_ERRORS, SERVER_FAULTS, Diagnosis, Project, own_diagnosis
from node.alerts.diagnosis.server_limits import ServerLimit, server_limit
from node.alerts.possible_causes import observed
from orca.model.alerts.remedies import CauseFix, RemedyAction
from orca.model.alerts.views import AlertRule, CauseKind, PossibleCause
from orca.model.ids import ServiceName, display_name, service_id
from orca.model.references.mentions import addresses_in, is_server_of, serves, service_named

_K = CauseKind
_OF_SERVER: Final = re.compile(
    rf"{SERVER_ERROR.pattern}|\b(?:error|status|returned|answered|code|http)\W{{1,3}}429\b|too many requests|"
    r"certificate has expired|cert_has_expired"
)
"""What a client reports about the state of its server."""


class DependencyCheck:
    """Examines the dependencies `used` of the service `seen`, whose log says `logs`."""

    def __init__(
        self,
        seen: Observation,
        logs: LogCauses,
        project: Project,
        used: Sequence[Observation],
        diagnosis_of: Callable[[Observation], Diagnosis],
    ) -> None:
        self._seen, self._logs, self._project, self._used, self._diagnosis_of = seen, logs, project, used, diagnosis_of

    def blame(self) -> Diagnosis | None:
        """Return the diagnosis if the failure concerns a dependency."""
        logs = self._logs
        if (limit := server_limit(logs.line)) is not None:
            return self._server_limit(limit)
        if logs.kind in CONNECTION_ERRORS and logs.is_clear:
            return self._connection_error()
        if logs.kind in SERVER_FAULTS and logs.is_clear:
            server = next((one for one in self._used if is_server_of(logs.line, one.spec)), None)
            return self._failing_server() if server is None else self._server_error(server)
        if logs.is_clear or (
            logs.kind is _K.APPLICATION_ERROR and not addresses_in(logs.line) and self._seen.has_exited
        ):
            return self._failing_server()
        found = self._first_failing(self._used, reads_logs=not self._seen.has_exited)
        found = found or self._unknown_server_error(self._used)
        return found or self._recovered(self._used) or self._failing_server()

    def _failing_server(self) -> Diagnosis | None:
        """Blame the dependency whose error response or expired certificate the service reports."""
        logs = self._logs
        if not logs.is_error or not _OF_SERVER.search(logs.line):
            return None
        hosts = [one.host for one in addresses_in(logs.line)[:1]]
        used = next((one for host in hosts for one in self._used if service_named(host, [one.spec])), None)
        if used is None:
            return None
        if found := self._first_failing([used]) or self._unknown_server_error([used]):
            return found
        if logs.is_clear and logs.kind not in CONNECTION_ERRORS:
            return self._server_error(used)
        because, command = f"{self._seen.name} logs them", f"orca logs {used.name} --tail 50"
        cause = PossibleCause(cause="it responds with errors", because=because, command=command)
        return self._caused_by(used, replace(own_diagnosis(used, [cause]), line=logs.line))

    def _server_limit(self, limit: ServerLimit) -> Diagnosis:
        """Blame the server that refuses work, which may be the service itself or outside the cluster."""
        seen, logs = self._seen, self._logs
        hosts = [one.host for one in addresses_in(logs.line)[:1] if not one.is_numeric]
        if hosts:
            servers = [one for one in self._used if service_named(hosts[0], [one.spec])]
        else:
            servers = [one for one in (*self._used, seen) if is_server_of(limit.product, one.spec)]
        server = servers[0] if servers else seen
        text = f"{'it' if servers else 'its database'} {limit.state}"
        command = f"orca export {server.name}"
        cause = PossibleCause(cause=text, because="the server's error says so", command=command, kind=limit.kind)
        cause = replace(cause, advice=limit.advice)
        found = own_diagnosis(server, [cause], logs if server is seen else None)
        found = replace(found, line=logs.line)
        return found if server is seen else self._caused_by(server, found)

    def _unknown_server_error(self, candidates: Sequence[Observation]) -> Diagnosis | None:
        """Blame a dependency that logs a new error, if the service logs none or only passes one on."""
        line = self._logs.line
        for used in candidates if not self._seen.has_exited else ():
            is_named = any(service_named(one.host, [used.spec]) for one in addresses_in(line))
            is_passed_on = not self._logs.is_error or is_named or SERVER_ERROR.search(line)
            if is_passed_on and log_causes(used.name, used.lines).is_error and not used.is_shielded:
                return self._caused_by(used, self._diagnosis_of(used))
        return None

    def _recovered(self, candidates: Sequence[Observation]) -> Diagnosis | None:
        """Blame a dependency that has become ready since the failure began, if the errors stopped then."""
        seen = self._seen
        for used in candidates if seen.rule is not None else ():
            is_back = used.ready_ms > max(seen.onset_ms, seen.since_ms if seen.failures else seen.ready_ms)
            if is_back and seen.is_quiet_since(used.ready_ms):
                if seen.rule is AlertRule.WORK_STALLED:
                    # The outage is over, but the thread that it ended does not come back.
                    return self._down(used, "was not available", _restart(seen), "That is over, so resume the work")
                found = self._down(used, "was not available", f"orca events --service {used.name}")
                return replace(found, is_recovering=True)
        return None

    def _unresponsive(self, used: Observation) -> Diagnosis | None:
        """Blame a dependency that is ready and listens on the right port, but lets requests time out."""
        if self._logs.kind is not _K.TIMEOUT:
            return None
        because, command = f"requests from {self._seen.name} time out", f"orca stats {used.name} --since 1h"
        cause = PossibleCause(cause="it hangs or is overloaded", because=because, command=command, kind=_K.TIMEOUT)
        found = replace(own_diagnosis(used, [cause]), line=self._logs.line)
        # A database may lose data in a restart, and is more often slow than hung.
        if not (used.spec.mounts or is_server_of(self._logs.line, used.spec)):
            found = replace(found, causes=(cause.fixed_by(_restart(used)),))
        return self._caused_by(used, found)

    def _connection_error(self) -> Diagnosis | None:
        address = next(iter(addresses_in(self._logs.line)), None)
        if address is None or (address.is_numeric and not address.is_loopback):
            port = None if address is None else address.port
            exact = [one for one in self._used if serves(one.spec, port) or is_server_of(self._logs.line, one.spec)]
            candidates = exact or self._used
            found = self._first_failing(candidates)
            if found is None and len(candidates) == 1:
                found = self._wrong_port(candidates[0], port)
            found = found or self._recovered(candidates) or self._unknown_server_error(self._used)
            return self._unresponsive(exact[0]) if found is None and len(exact) == 1 else found
        if address.is_loopback:
            return None
        named = service_named(address.host, [one.spec for one in self._used])
        if named is None:
            return self._unknown_host(address.host)
        used = self._project.observed[named.id]
        if used.view.is_job and not used.spec.is_job:
            return self._down(used, "has exited, and has no restart policy", _restart(used))
        found = self._first_failing([used]) or self._wrong_port(used, address.port) or self._recovered([used])
        return found or self._failing_server() or self._unresponsive(used) or self._with_state_of(used)

    def _first_failing(self, candidates: Sequence[Observation], *, reads_logs: bool = True) -> Diagnosis | None:
        candidates = [one for one in candidates if not one.is_shielded]
        for used in candidates:
            if used.is_stopped:
                action = RemedyAction.START if used.view.is_stopped else RemedyAction.SCALE
                return self._down(used, "is stopped", CauseFix(action=action, service=used.view.id))
            if used.is_down or (used.rule is not None and (self._logs.is_clear or not self._logs.is_error)):
                found = self._diagnosis_of(used)
                if found.causes:
                    return self._caused_by(used, found)
                if used.is_down:
                    return self._down(used, "has no ready replica", f"orca why {used.name}")
        for used in candidates if reads_logs else ():
            found = self._diagnosis_of(used)
            if found.causes and (found.is_observed or log_causes(used.name, used.lines).is_clear or found.affected):
                is_own = (
                    found.root == used.view.id and found.causes[0].kind in OF_CLIENT and not is_exception(found.line)
                )
                if not is_own or server_limit(found.line):
                    return self._caused_by(used, found)
                if found.line and not self._logs.is_clear and used.view.project == self._seen.view.project:
                    return self._client_error(used)
        return None

    def _wrong_port(self, used: Observation, port: int | None) -> Diagnosis | None:
        causes = [] if port is None else listener_causes(used, port)
        if not causes:
            return None
        if causes[0].kind is _K.LOOPBACK_LISTENER or serves(used.spec, port):
            return self._caused_by(used, own_diagnosis(used, causes))
        ports = " and ".join(dict.fromkeys(str(one.port) for one in used.listeners))
        if used.view.revision > 1 and changed_ms(used) > changed_ms(self._seen):
            moved = replace(causes[0], cause=f"it listens on port {ports}, and not on {port}", kind=_K.WRONG_PORT)
            return self._caused_by(used, own_diagnosis(used, [moved]))
        state = (
            f"{used.name} listens on port {ports}" if used.view.project == self._seen.view.project else "it is closed"
        )
        text, command = f"it connects to port {port}, but {state}", f"orca export {self._seen.name}"
        return self._with_state_of(used, [observed(text, "the sockets show it", command, _K.DEPENDENCY_UNREACHABLE)])

    def _unknown_host(self, host: str) -> Diagnosis | None:
        missing = service_id(self._seen.view.project, ServiceName(host))
        if missing in self._project.removed:
            because, command = f"{self._seen.name} connects to it", f"orca events --service {missing}"
            cause = observed(f"{display_name(missing)} was removed", because, command, _K.DEPENDENCY_DOWN)
            own = own_diagnosis(self._seen, (), self._logs)
            return Diagnosis(root=missing, causes=(cause,), evidence=own.evidence, affected=(self._seen.view.id,))
        if self._logs.kind is not _K.UNKNOWN_HOST:
            return None
        similar = difflib.get_close_matches(host, self._project.names, n=1, cutoff=0.6)
        text = f"the host name {host} cannot be resolved"
        text += f", but a service is named {similar[0]}" if similar and similar[0] != host else ""
        return own_diagnosis(self._seen, [replace(self._logs.causes[0], cause=text)], self._logs)

    def _with_state_of(self, used: Observation, causes: Sequence[PossibleCause] = ()) -> Diagnosis:
        own = own_diagnosis(self._seen, causes or self._logs.causes, self._logs)
        if used.view.project != self._seen.view.project:
            return own  # this alert will be visible to readers of the service's project alone
        return replace(own, evidence=(*own.evidence, dependency_evidence(self._seen, used)))

    def _server_error(self, used: Observation) -> Diagnosis:
        """Blame the database for what its client reports."""
        found = own_diagnosis(used, log_causes(used.name, self._seen.lines).causes[:1])
        return self._caused_by(used, replace(found, line=self._logs.line))

    def _client_error(self, used: Observation) -> Diagnosis:
        """Blame the service for what only its database reports."""
        logs = log_causes(self._seen.name, used.lines)
        own = own_diagnosis(self._seen, logs.causes[:1])
        evidence = (evidence_of(used, logs.line, None)[0], dependency_evidence(self._seen, used), *own.evidence)
        return replace(own, evidence=evidence, line=logs.line)

    def _down(self, used: Observation, state: str, step: CauseFix | str, advice: str = "") -> Diagnosis:
        """Blame a dependency that is or was down. `step` brings the work back, or is a command that shows more."""
        cause = observed(f"{used.name} {state}", f"{self._seen.name} uses it", "", _K.DEPENDENCY_DOWN, advice=advice)
        cause = cause.fixed_by(step) if isinstance(step, CauseFix) else replace(cause, command=step)
        return self._caused_by(used, Diagnosis(root=used.view.id, causes=(cause,)))

    def _caused_by(self, used: Observation, found: Diagnosis) -> Diagnosis:
        logged = evidence_of(self._seen, self._logs.line, None)[:1] if self._logs.is_error else ()
        evidence = (*found.evidence, dependency_evidence(self._seen, used), *logged)
        return replace(found, evidence=evidence, affected=(self._seen.view.id, *found.affected))


def _restart(seen: Observation) -> CauseFix:
    return CauseFix(action=RemedyAction.RESTART, service=seen.view.id)
