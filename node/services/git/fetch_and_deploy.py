"""Fetch a commit of a webhook's branch and deploy it like a push."""

import re
import subprocess
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Final

import msgspec
import trio

from consensus.state.records.access import WebhookRecord
from node.api.caller import Caller
from node.services.git.git_runner import PROGRAM
from node.services.git.push_receiver import PUSH_S, REHEARSED_PUSH_S, PushReceiver
from node.services.git.remote_access import is_http_url
from node.services.git.remote_checkout import RemoteCheckout
from orca.errors import ConsentRequiredError, DeployFailedError, ErrorBody, InvalidRequestError, NotDeliveredError
from orca.git.commit_outcome import OUTCOME_FILE, TRIED_FILES_VARIABLE, WEBHOOK_VARIABLE, CommitOutcome
from orca.host.child_processes import run_program
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.units import format_duration

CHECKOUT_S: Final = 1800.0
_BRANCH: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_./-]{0,200}")
_WARNING: Final = "warning: "


def check_source(address: str, branch: str, directory: str = "") -> None:
    """Raise InvalidRequestError for an invalid source."""
    if not is_http_url(address):
        raise InvalidRequestError(
            f"invalid repository URL {address[:200]!r}: must be https://HOST/PATH in ASCII, without credentials",
            hint="store the password or token in a secret and pass its name with --credentials",
        )
    if _BRANCH.fullmatch(branch) is None or ".." in branch:
        raise InvalidRequestError(f"invalid branch name {branch[:80]!r}")
    path = PurePosixPath(directory)
    if path.is_absolute() or ".." in path.parts or not directory.isprintable():
        raise InvalidRequestError(
            f"invalid directory {directory[:200]!r}: must be a path from the root of the repository, such as apps/shop"
        )


@dataclass(frozen=True, kw_only=True)
class CommitOrder:
    """A commit to deploy, unless the files that the project uses have the digest `tried_files`."""

    commit: str
    ticket: int
    tried_files: str
    has_consent: bool


async def deploy_commit(
    receiver: PushReceiver,
    hook: WebhookRecord,
    source: RemoteCheckout,
    order: CommitOrder,
    check_allowed: Callable[[], None],
) -> CommitOutcome:
    """Deploy a commit with the webhook's permissions. Its warnings are added to `source`, even if it fails.

    A failed deploy is an outcome. Raises a group with the error of the checkout, or with DeployFailedError.
    """
    caller = Caller(actor=f"webhook:{hook.id}", origin=hook.repository, role=ApiRole.DEPLOYER, projects=hook.projects)
    limit_s = REHEARSED_PUSH_S if hook.rehearse else PUSH_S
    async with receiver.workspace(hook.project, caller, order.ticket) as (folder, more):
        with trio.move_on_after(CHECKOUT_S) as timeout:
            subject = await source.check_out(order.commit, folder)
        if timeout.cancelled_caught:
            raise NotDeliveredError(f"the checkout timed out after {format_duration(CHECKOUT_S)}")
        check_allowed()  # the checkout may have taken minutes

        environ = receiver.git.environ(more={**more, **hook_environment(hook, order, subject)})
        command = [sys.executable, "-P", "-m", PROGRAM]
        try:
            done = await run_program(command, stderr=subprocess.STDOUT, env=environ, limit_s=limit_s)
        except TimeoutError as error:
            raise DeployFailedError(f"timed out after {format_duration(limit_s)}") from error

        output = done.stdout.decode(errors="replace")
        # The output of builds and replicas is indented, so it cannot pass for a warning.
        source.warnings += [line.removeprefix(_WARNING) for line in output.splitlines() if line.startswith(_WARNING)]
        try:
            outcome = msgspec.json.decode(await trio.Path(folder, OUTCOME_FILE).read_bytes(), type=CommitOutcome)
        except FileNotFoundError as error:  # the program was killed
            raise DeployFailedError(failure_reason(output)) from error

    if done.returncode:
        code = DeployFailedError.code if outcome.error is None else outcome.error.code
        hint = outcome.error.hint if outcome.error and code == ConsentRequiredError.code else ""
        outcome.error = ErrorBody(code=code, message=failure_reason(output), hint=hint)
    return outcome


def hook_environment(hook: WebhookRecord, order: CommitOrder, subject: str) -> Mapping[str, str]:
    """Return the webhook's settings for the hook's program. Most of them are options that git would pass to it."""
    flags = {"prune": hook.prune, "rehearse": hook.rehearse, "yes": order.has_consent}
    options = [f"note={subject}", f"directory={hook.directory or '.'}", *filter(flags.get, flags)]
    environ = {f"GIT_PUSH_OPTION_{number}": option for number, option in enumerate(options)}
    environ["GIT_PUSH_OPTION_COUNT"] = str(len(options))
    return {**environ, WEBHOOK_VARIABLE: hook.id, TRIED_FILES_VARIABLE: order.tried_files}


def failure_reason(said: str) -> str:
    """Extract the reason from a failed deploy's output: everything from the first error, on one line."""
    lines = [line.strip() for line in said.splitlines() if line.strip() and not line.startswith("hint: ")]
    start = next((number for number, line in enumerate(lines) if line.startswith("error: ")), max(len(lines) - 1, 0))
    return "; ".join(lines[start:]).removeprefix("error: ") or "the deploy exited without output"
