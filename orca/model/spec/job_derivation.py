"""Derive the job for a single run of a service.

A label records what started the run: `scheduled-by` (a cron or event trigger), `one-off` (`orca run`) or
`deploy-job-of` (a rollout). Its value names the source.
"""

from typing import Final

import msgspec

from orca.model.ids import ServiceName
from orca.model.spec.connectivity import joined_namespaces, without_identity
from orca.model.spec.ingress import IngressSpec
from orca.model.spec.rollout import DeploySpec, JobSpec
from orca.model.spec.service import (
    DisconnectSpec,
    PlacementSpec,
    RestartPolicy,
    RestartSpec,
    ServiceMode,
    ServiceSpec,
    WasmModule,
    WasmWorld,
    WorkloadSource,
)

SCHEDULED: Final = "scheduled-by"
ONE_OFF: Final = "one-off"
DEPLOY_JOB: Final = "deploy-job-of"

CRON_ACTOR: Final = "schedule"
"""The actor of the commands that start and remove scheduled runs."""
RUN_OVERDUE: Final = "run_overdue"
"""The `figure` of the event about a run that keeps the next from starting."""
RUN_TIMED_OUT: Final = "run_timed_out"
"""The `figure` of the event about a run that was stopped at its time limit."""

EVENT_VARIABLE: Final = "ORCA_EVENT"
"""The triggering event as JSON. A Wasm module also receives it on stdin."""
EVENTS_DROPPED_VARIABLE: Final = "ORCA_EVENTS_DROPPED"
"""Number of events since the previous run that were dropped because too many arrived."""


def is_run(spec: ServiceSpec) -> bool:
    """Return whether `spec` is a generated run rather than a user-defined service."""
    return spec.is_job and any(label in spec.labels for label in (SCHEDULED, ONE_OFF, DEPLOY_JOB))


def run_stem(name: str) -> str:
    """Shorten a service's name so that `-run-` and six digits fit after it."""
    return name[: 63 - len("-run-123456")].rstrip("-")


def with_command(source: WorkloadSource, command: tuple[str, ...]) -> WorkloadSource:
    """Return `source` set up to run `command`, or its own command if that is empty."""
    if isinstance(source, WasmModule):
        return msgspec.structs.replace(source, world=WasmWorld.COMMAND, args=command or source.args)
    return msgspec.structs.replace(source, command=command or source.command)


def deploy_job_of(service: ServiceSpec, lender: ServiceSpec, job: JobSpec, name: ServiceName) -> ServiceSpec:
    """Build deploy job `name` for a rollout of `service`, based on `lender`. It never restarts."""
    made = job_of(lender, name, {DEPLOY_JOB: service.name})
    return msgspec.structs.replace(
        made,
        source=with_command(made.source, job.command) if job.command else made.source,
        replicas=1,
        restart=RestartSpec(policy=RestartPolicy.NEVER),
        singleton=None,
    )


def one_off_of(base: ServiceSpec, target: str, suffix: str) -> ServiceSpec:
    """Build the job that runs the command of `base` once. `target` is what the user asked to run."""
    job = job_of(base, ServiceName(f"{run_stem(base.name)}-run-{suffix}"), {ONE_OFF: target})
    return msgspec.structs.replace(job, replicas=1, scale=None, restart=RestartSpec(policy=RestartPolicy.NEVER))


def is_healthy_on_completion(spec: ServiceSpec) -> bool:
    """Return whether a replica counts as healthy only after a successful exit: a job that serves no requests."""
    serves = bool(spec.ports) or spec.readiness is not None
    return spec.restart.policy is RestartPolicy.NEVER and spec.is_job and not serves


def job_of(base: ServiceSpec, name: ServiceName, labels: dict[str, str]) -> ServiceSpec:
    """Build a job that serves no requests from the workload, files, variables, networks and limits of `base`.

    It is not replaced while its node is unreachable, because its progress is unknown.
    """
    is_service = base.restart.policy is RestartPolicy.ALWAYS or base.restart.may_finish
    return msgspec.structs.replace(
        without_identity(base.as_written()),
        name=name,
        ports=(),
        routes=(),
        startup=None,
        readiness=None,
        liveness=None,
        healthcheck=None,
        internal=False,
        restart=RestartSpec(policy=RestartPolicy.NEVER) if is_service else base.restart,
        drain_timeout_s=0.0,
        ingress=IngressSpec(unheld_calls=base.ingress.unheld_calls),
        labels={**base.labels, **labels},
        placement=PlacementSpec(
            labels=base.placement.labels,
            constraints=base.placement.constraints,
            architecture=base.placement.architecture,
            node=base.placement.node,
            prefer=base.placement.prefer,
            beside=tuple(dict.fromkeys(joined_namespaces(base).values())),
        ),
        mode=ServiceMode.REPLICATED,
        schedule=None,
        standby=None,
        postgres=None,
        failover=None,
        updates=None,
        disconnect=DisconnectSpec(replace_after_s=None),
        deploy=DeploySpec(),
        depends_on=(),
    )
