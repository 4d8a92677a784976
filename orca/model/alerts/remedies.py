"""Remedies for alerts: a fixed set of actions that an operator could also take manually."""

import enum

import msgspec

from orca.model.ids import ServiceId, SpecRevision, display_name, split_service_id
from orca.model.observation import Observation
from orca.model.units import Bytes


class RemedyAction(enum.Enum):
    """The only actions that `orca alerts fix` takes."""

    ROLLBACK = "rollback"
    RAISE_MEMORY = "raise-memory"
    SCALE = "scale"
    RESTART = "restart"
    START = "start"


class CauseFix(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The change that the command of a possible cause makes to `service`.

    A rollback undoes the current revision, or goes back to `revision`. With `is_of_project`, it undoes the last
    release of the service's whole project.
    """

    action: RemedyAction
    service: ServiceId
    revision: SpecRevision | None = None
    is_of_project: bool = False

    @property
    def command(self) -> str:
        """The command that makes the change. `scale` brings back a service that was scaled to zero."""
        name = display_name(self.service)
        if self.is_of_project:
            return f"orca rollback {split_service_id(self.service)[0]}/"
        if self.revision is not None:
            return f"orca rollback {name} --to {self.revision}"
        if self.action is RemedyAction.SCALE:
            return f"orca scale {name}=1"
        return f"orca {self.action.value} {name}"


class Remedy(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An action and its parameters. `text` describes it and `because` justifies it.

    `service` is the one to change, which may be a dependency or a neighbour of the alert's. With `needs_operator`,
    automatic remediation never applies it. With `is_guess`, nothing that Orca observed shows that it helps.
    """

    action: RemedyAction
    service: ServiceId
    text: str
    because: str
    revision: SpecRevision | None = None
    replicas: int | None = None
    memory_bytes: Bytes | None = None
    needs_operator: bool = False
    is_guess: bool = False


class RemediesReply(msgspec.Struct, frozen=True, kw_only=True):
    """The advised `remedies` for `alert`, most promising first. If there are none, `reason` says why.

    `to_try` are guesses, which an operator has to choose by name.
    """

    observation: Observation
    alert: str
    remedies: tuple[Remedy, ...] = ()
    reason: str = ""
    to_try: tuple[Remedy, ...] = ()
