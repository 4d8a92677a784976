"""Validate a Docker health check. The limits only exclude values that make no sense."""

from collections.abc import Iterator
from typing import Final

from orca.model.spec import RuntimeKind, ServiceSpec
from orca.specs.error_collector import Fault

_AMOUNT_MAX: Final = 2**32


def find_healthcheck_faults(spec: ServiceSpec) -> Iterator[Fault]:
    """Report what prevents `spec.healthcheck` from running."""
    check = spec.healthcheck
    if check is None:
        return
    if spec.runtime is RuntimeKind.WASM:
        yield Fault("healthcheck", "Wasm modules cannot run a health check command", "an http or tcp probe")
    if check.command[:1] == ("",) or any("\0" in word for word in check.command):
        yield Fault("healthcheck.test", "the command is empty or contains NUL", 'a command such as ["pg_isready"]')
    for field in ("interval_s", "timeout_s", "retries", "start_period_s", "start_interval_s"):
        if not 0 <= (value := getattr(check, field)) <= _AMOUNT_MAX:  # NaN fails too
            yield Fault(f"healthcheck.{field}", f"{value:g} is out of range", f"0 to {_AMOUNT_MAX}")
