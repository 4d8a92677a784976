"""Remedies for alerts: a fixed set of actions that an operator could also take manually."""

import enum

import msgspec

from orca.model.core_api_view import Observation
from orca.model.ids import ServiceId, SpecRevision
from orca.model.units import Bytes


class RemedyAction(enum.Enum):
    """The only actions that `orca alerts fix` takes."""

    ROLLBACK = "rollback"
    RAISE_MEMORY = "raise-memory"
    SCALE = "scale"
    RESTART = "restart"
    START = "start"


class Remedy(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An action and its parameters. `text` describes it and `because` justifies it.

    `service` is the one to change, which may be a dependency of the alert's. With `needs_operator`, automatic
    remediation never applies it.
    """

    action: RemedyAction
    service: ServiceId
    text: str
    because: str
    revision: SpecRevision | None = None
    replicas: int | None = None
    memory_bytes: Bytes | None = None
    needs_operator: bool = False


class RemediesReply(msgspec.Struct, frozen=True, kw_only=True):
    """Remedies for `alert`, most promising first. If there are none, `reason` says why."""

    observation: Observation
    alert: str
    remedies: tuple[Remedy, ...] = ()
    reason: str = ""
