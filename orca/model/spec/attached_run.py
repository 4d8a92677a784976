"""Mark a run whose standard streams go to a client instead of a log."""

from typing import Final

from msgspec.structs import replace

from orca.model.spec.job_derivation import ONE_OFF
from orca.model.spec.service import ServiceSpec

_LABEL: Final = "one-off-attached"


def as_attached(run: ServiceSpec) -> ServiceSpec:
    """Return `run` such that it starts only once a client has attached to it."""
    return replace(run, labels={**run.labels, _LABEL: run.name})


def is_attached(spec: ServiceSpec) -> bool:
    """Return whether `spec` waits for a client. A job that merely inherits the label has another name."""
    return ONE_OFF in spec.labels and spec.labels.get(_LABEL) == spec.name
