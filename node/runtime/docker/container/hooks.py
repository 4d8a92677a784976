"""Run the `post_start` and `pre_stop` hooks of a container. They are in its labels, so they need no spec."""

from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec
import trio

from node.runtime.docker.container_state_record import Record
from node.runtime.docker.engine.sdk_threads import SdkPool
from node.runtime.docker.errors import DockerApiError
from orca.model.spec.container_options import Hook

if TYPE_CHECKING:
    import docker

POST_START_S: Final = 45.0
"""Time for all `post_start` hooks; less than the reconciler's deadline for a start."""
POLL_S: Final = 0.1


async def run_hooks(calls: SdkPool, record: Record, label: str, timeout_s: float) -> str:
    """Run the hooks in `label` in order until one fails. Return how it failed, or an empty string."""
    deadline = trio.current_time() + timeout_s
    for hook in msgspec.json.decode(record.labels[label], type=tuple[Hook, ...]):
        outcome = f"did not finish within {timeout_s:g} s"
        with trio.move_on_at(deadline):
            try:
                code = await _run(calls, record, hook)
            except DockerApiError as refusal:
                outcome = f"could not run: {refusal.message}"
            else:
                outcome = f"exited with code {code}" if code else ""
        if outcome:
            return f"hook {hook.command[0]!r} {outcome}"
    return ""


async def _run(calls: SdkPool, record: Record, hook: Hook) -> int:
    started = await calls.end("hook", record.allocation, partial(_start, record.container, hook))
    while True:
        state = await calls.query("inspect_hook", lambda client: client.exec_inspect(started))
        if not state["Running"] and state["ExitCode"] is not None:
            return int(state["ExitCode"])
        await trio.sleep(POLL_S)


def _start(container: str, hook: Hook, client: docker.APIClient) -> str:
    made = client.exec_create(
        container,
        list(hook.command),
        user=hook.user,
        privileged=hook.privileged,
        environment=hook.environment,
        workdir=hook.working_dir or None,
    )
    client.exec_start(made["Id"], detach=True)
    return str(made["Id"])
