"""Apply a command to a copy of the state, so that a plan cannot differ from the change. Never blocks."""

from msgspec.structs import asdict

from consensus.state.cluster import ClusterState
from consensus.state.commands.services_and_plans import ServiceCommand
from consensus.state.handlers.results_and_validation import CommandRejected
from consensus.state.handlers.services import apply_service
from orca.errors import OrcaError, error_classes
from orca.model.ids import StateRevision


def state_after(state: ClusterState, command: ServiceCommand) -> ClusterState:
    """Return the state that `command` would leave. Raises the OrcaError with which it would be rejected."""
    after = ClusterState(**asdict(state.freeze()))
    try:
        apply_service(after, StateRevision(state.revision + 1), command)
    except CommandRejected as rejection:
        raise error_classes().get(rejection.error, OrcaError)(rejection.message) from None
    return after
