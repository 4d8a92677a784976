"""Apply the restart policy to a workload's exit, and describe the exit."""

import enum
from typing import Final

from node.runtime.interface import InstanceExited
from orca.model.spec.service import RestartPolicy, RestartSpec

_SIGNAL_BASE: Final = 128
_SIGNALS: Final = {1: "SIGHUP", 2: "SIGINT", 3: "SIGQUIT", 4: "SIGILL", 6: "SIGABRT", 7: "SIGBUS", 8: "SIGFPE"}
_SIGNALS_LATE: Final = {9: "SIGKILL", 11: "SIGSEGV", 13: "SIGPIPE", 14: "SIGALRM", 15: "SIGTERM", 31: "SIGSYS"}

_OUT_OF_MEMORY: Final = "out of memory"


class ExitAction(enum.Enum):
    """The action to take after a workload exits on its own."""

    RESTART = "restart"
    COMPLETE = "complete"
    FAIL = "fail"


def depends_on_cause(restart: RestartSpec, exit_code: int) -> bool:
    """Return whether an exit is either a one-shot that finished or a server that was stopped from outside."""
    return restart.policy is RestartPolicy.ALWAYS and restart.may_finish and exit_code == 0


def exit_action(restart: RestartSpec, exit_code: int, deaths: int, *, is_interrupted: bool = False) -> ExitAction:
    """Return the action after `deaths` consecutive exits, the last with `exit_code`.

    `always` restarts whatever the exit code, unless the workload may finish and did so by itself. The other policies
    complete on exit code 0 and otherwise fail; `on-failure` only after `attempts_max` restarts.
    """
    if depends_on_cause(restart, exit_code) and not is_interrupted:
        return ExitAction.COMPLETE
    if restart.policy is RestartPolicy.ALWAYS:
        return ExitAction.RESTART
    if exit_code == 0:
        return ExitAction.COMPLETE
    if restart.policy is RestartPolicy.NEVER:
        return ExitAction.FAIL
    if restart.attempts_max is not None and deaths > restart.attempts_max:
        return ExitAction.FAIL
    return ExitAction.RESTART


def describe_exit(exited: InstanceExited) -> str:
    """Describe an exit for users, such as `exit code 137 (SIGKILL)`."""
    if exited.is_oom_killed and exited.detail.startswith(_OUT_OF_MEMORY):
        return f"{exited.detail} (exit code {exited.exit_code})"
    number = exited.exit_code - _SIGNAL_BASE
    signal = _SIGNALS.get(number) or _SIGNALS_LATE.get(number)
    if exited.is_oom_killed:
        why = f"{_OUT_OF_MEMORY} (exit code {exited.exit_code})"
    else:
        why = f"exit code {exited.exit_code}" + (f" ({signal})" if signal else "")
    return f"{why}: {exited.detail}" if exited.detail else why
