"""Choose the probes of an instance from its spec and its image. No I/O."""

from typing import Final

import msgspec

from node.workloads.health.machine import StartPeriod
from orca.model.healthcheck import DOCKER_DEFAULTS, Healthcheck
from orca.model.spec import ExecCheck, ProbeSpec, ServiceSpec

_INTERVAL_S_MIN: Final = 0.1


class ProbeSet(msgspec.Struct, frozen=True, kw_only=True):
    """The probes of one instance. Liveness waits up to `boot_s` for the first readiness."""

    startup: ProbeSpec | None = None
    readiness: ProbeSpec | None = None
    liveness: ProbeSpec | None = None
    boot_s: float = 0.0
    start_period: StartPeriod | None = None


def probes_of(spec: ServiceSpec, of_image: Healthcheck | None = None) -> ProbeSet:
    """Return the probes of `spec`. Its `healthcheck` applies unless it has a readiness probe."""
    probes = ProbeSet(
        startup=spec.startup, readiness=spec.readiness, liveness=spec.liveness, boot_s=spec.deploy.deadline_s
    )
    if spec.healthcheck is None or spec.readiness is not None:
        return probes
    check = spec.healthcheck.over(of_image or Healthcheck()).over(DOCKER_DEFAULTS)
    if not check.command:
        return probes
    probe = ProbeSpec(
        check=ExecCheck(command=check.command),
        interval_s=max(check.interval_s, _INTERVAL_S_MIN),
        timeout_s=check.timeout_s,
        failure_threshold=check.retries,
    )
    return msgspec.structs.replace(
        probes,
        readiness=probe,
        liveness=probe if check.restarts else spec.liveness,
        boot_s=max(probes.boot_s, check.start_period_s),
        start_period=StartPeriod(
            length_s=check.start_period_s, interval_s=max(check.start_interval_s, _INTERVAL_S_MIN)
        ),
    )
