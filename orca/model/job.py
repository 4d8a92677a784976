"""The job that one run of a service is, whoever asks for it.

Its label says who: `scheduled-by` a service that runs by the calendar or after events, `one-off` a person
(`orca run`), `deploy-job-of` a service whose rollout it belongs to. The value is what it was made of.
"""

from typing import Final

import msgspec

from orca.model.deploying import DeploySpec, JobSpec
from orca.model.ids import ServiceName
from orca.model.ingress import IngressSpec
from orca.model.spec import (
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

EVENT_VARIABLE: Final = "ORCA_EVENT"
"""The event that a run is for, in JSON; a module has it on its stdin too."""
EVENTS_DROPPED_VARIABLE: Final = "ORCA_EVENTS_DROPPED"
"""For how many events since the run before there was none, because too many came."""


def is_run(spec: ServiceSpec) -> bool:
    """Whether nobody wrote it down as a service: it comes and goes by other rules than what files say."""
    return spec.is_job and any(label in spec.labels for label in (SCHEDULED, ONE_OFF, DEPLOY_JOB))


def run_stem(name: str) -> str:
    """Shorten a service's name so that `-run-` and six digits fit after it."""
    return name[: 63 - len("-run-123456")].rstrip("-")


def with_command(source: WorkloadSource, command: tuple[str, ...]) -> WorkloadSource:
    """`source`, run as a command: `command`, or its own when that is empty."""
    if isinstance(source, WasmModule):
        return msgspec.structs.replace(source, world=WasmWorld.COMMAND, args=command or source.args)
    return msgspec.structs.replace(source, command=command or source.command)


def deploy_job_of(service: ServiceSpec, lender: ServiceSpec, job: JobSpec, name: ServiceName) -> ServiceSpec:
    """The job `name` of a rollout of `service`, made of `lender`; it is never started a second time."""
    made = job_of(lender, name, {DEPLOY_JOB: service.name})
    return msgspec.structs.replace(
        made,
        source=with_command(made.source, job.command) if job.command else made.source,
        replicas=1,
        restart=RestartSpec(policy=RestartPolicy.NEVER),
        singleton=None,
    )


def counts_by_its_end(spec: ServiceSpec) -> bool:
    """Whether a copy is well only once it has ended well: a job that serves nobody meanwhile."""
    serves = bool(spec.ports) or spec.readiness is not None
    return spec.restart.policy is RestartPolicy.NEVER and not serves


def job_of(base: ServiceSpec, name: ServiceName, labels: dict[str, str]) -> ServiceSpec:
    """A job with the workload, files, variables, networks and limits of `base` that takes no requests.

    No second one starts while its node is not heard of: nobody knows how far the first came.
    """
    is_service = base.restart.policy is RestartPolicy.ALWAYS
    return msgspec.structs.replace(
        base,
        name=name,
        ports=(),
        routes=(),
        startup=None,
        readiness=None,
        liveness=None,
        aliases=(),
        internal=False,
        restart=RestartSpec(policy=RestartPolicy.NEVER) if is_service else base.restart,
        drain_timeout_s=0.0,
        ingress=IngressSpec(),
        labels={**base.labels, **labels},
        placement=PlacementSpec(
            labels=base.placement.labels,
            constraints=base.placement.constraints,
            node=base.placement.node,
            prefer=base.placement.prefer,
        ),
        mode=ServiceMode.REPLICATED,
        schedule=None,
        disconnect=DisconnectSpec(replace_after_s=None),
        deploy=DeploySpec(),
        depends_on=(),
    )
