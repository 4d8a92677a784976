"""The `pre-receive` hook on a node: deploy the pushed commit, and reject the push if the deploy fails.

Output reaches the pushing user. The working directory is the repository. The environment provides the API address that
acts as that user (`ORCA_NODE`), the project (`ORCA_PROJECT`), a scratch directory (`ORCA_FOLDER`) and the deploy's
ticket. A webhook checks out its commit in that directory itself, and then runs this program; see `commit_outcome`.
"""

import os
import sys
from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
import trio

from orca.cli.interrupt import run_until_interrupt
from orca.cli.output.console import Console
from orca.cli.output.text_layout import clean
from orca.cli.parser_and_dispatch import Session, first_error, report_error
from orca.cli.services.deploy_commit import CommitDeploy
from orca.commands.consent import Consent
from orca.commands.deploy import DeployOptions
from orca.errors import InvalidRequestError, OrcaError, to_body
from orca.git.commit_outcome import OUTCOME_FILE, TRIED_FILES_VARIABLE, WEBHOOK_VARIABLE
from orca.git.git_checkout import Checkout, MissingContent, checkout_path, describe_commit
from orca.model.deploys.tickets import TICKET_VARIABLE
from orca.model.git.push import BRANCHES
from orca.model.ids import ProjectName
from orca.model.updates.progress import REHEARSAL_MARK, RehearsalRequest

_POINTERS_SHOWN: Final = 5
_HEADS: Final = "refs/heads/"
_OPTIONS: Final = "prune, rehearse, yes, directory=PATH, note=TEXT, lock-id=ID"


def chosen_commit(updates: Iterable[str], console: Console) -> str:
    """Return the commit to deploy, given the hook's `OLD NEW REF` lines.

    Tags often accompany a push and are ignored, as are deletions. Raises InvalidRequestError.
    """
    pushed = {}
    for update in updates:
        _, new, ref = update.rstrip("\n").split(" ", 2)
        if ref.startswith(_HEADS) and new.strip("0"):
            pushed[ref.removeprefix(_HEADS)] = new

    chosen = next((branch for branch in BRANCHES if branch in pushed), None)
    if chosen is not None:
        if len(pushed) > 1:
            console.warning(f"received several branches; only {chosen} is deployed")
        return pushed[chosen]

    names = " or ".join(BRANCHES)
    if len(pushed) == 1:
        (branch,) = pushed
        raise InvalidRequestError(
            f"cannot deploy branch {branch}: only {names} is deployed", hint=f"git push REMOTE {branch}:{BRANCHES[0]}"
        )
    what = "several branches" if pushed else "no branch"
    raise InvalidRequestError(f"received {what}: push {names}", hint=f"git push REMOTE {BRANCHES[0]}")


def parse_push_options(environ: Mapping[str, str]) -> tuple[DeployOptions, str]:
    """Return the `git push -o` options and the directory to deploy. Raises InvalidRequestError for unknown ones."""
    options = DeployOptions(ticket=int(environ.get(TICKET_VARIABLE, "0")))
    directory = "."
    for number in range(int(environ.get("GIT_PUSH_OPTION_COUNT", "0"))):
        given = environ.get(f"GIT_PUSH_OPTION_{number}", "")
        name, _, value = given.partition("=")
        if given == "prune":
            options = msgspec.structs.replace(options, prune=True)
        elif given == "yes":
            options = msgspec.structs.replace(options, consent=Consent(is_given=True))
        elif given == "rehearse":
            options = msgspec.structs.replace(options, rehearsal=RehearsalRequest())
        elif name == "directory" and value:
            directory = value
        elif name == "note" and value:
            options = msgspec.structs.replace(options, note=value)
        elif name in ("lock-id", "under") and value:
            options = msgspec.structs.replace(options, lock=value)
        else:
            raise InvalidRequestError(f"unknown push option {given[:80]!r}; supported: {_OPTIONS}")
    return options, directory


async def check_out_push(console: Console, updates: Iterable[str], folder: Path) -> tuple[str, MissingContent]:
    """Check out the pushed commit in `folder`. Return its description, and what a push does not carry."""
    commit = chosen_commit(updates, console)
    subject = await describe_commit(console.environ, commit)
    checkout = Checkout(folder)
    missing = await checkout.add(console.environ, commit, checkout.tree)

    for directory in missing.submodules:
        name = directory.relative_to(checkout.tree)
        console.warning(clean(f"{name} is a submodule and is not pushed; its directory is empty"))
    if missing.pointers:
        names = [str(file.relative_to(checkout.tree)) for file in missing.pointers]
        shown = ", ".join(names[:_POINTERS_SHOWN])
        if len(names) > _POINTERS_SHOWN:
            shown += f" and {len(names) - _POINTERS_SHOWN} more"
        console.warning(clean(f"Git LFS files are not pushed, so these are only pointers: {shown}"))
    if missing.submodules or missing.pointers:
        console.note("hint: `orca deploy` and webhooks include submodules and LFS files")
    console.note(f"deploying {subject}")
    return subject, missing


def enter_directory(tree: Path, directory: str) -> None:
    """Change to `directory` of `tree`, so that messages use relative paths. Raises InvalidRequestError."""
    path = Path(os.path.realpath(tree / directory))
    if not path.is_relative_to(tree) or not path.is_dir():
        raise InvalidRequestError(
            f"the commit has no directory {directory[:200]!r}",
            hint="give a path from the root of the repository that stays inside it, such as apps/shop",
        )
    os.chdir(path)


async def deploy_push(session: Session, updates: Iterable[str]) -> int:
    """Deploy the pushed commit, or the one that a webhook has checked out, and return the exit code."""
    environ = session.console.environ
    options, directory = parse_push_options(environ)
    folder, webhook = Path(environ["ORCA_FOLDER"]), environ.get(WEBHOOK_VARIABLE)
    missing = MissingContent()
    if webhook is None:
        subject, missing = await check_out_push(session.console, updates, folder)
        options = msgspec.structs.replace(options, note=options.note or subject)
    if options.consent is None:
        remedy = "push with `-o yes`" if webhook is None else f"run `orca webhook run {webhook} --yes`"
        options = msgspec.structs.replace(options, consent=Consent(remedy=remedy))

    tree = checkout_path(folder)
    if options.rehearsal is not None:
        tree.with_name(REHEARSAL_MARK).touch()
    project = ProjectName(environ["ORCA_PROJECT"])
    deploy = CommitDeploy(project, tree, options, missing, environ.get(TRIED_FILES_VARIABLE))
    try:
        enter_directory(tree, directory)
        return await deploy.run(session)
    except Exception as error:
        if isinstance(known := first_error(error), OrcaError):
            deploy.outcome.error = to_body(known)
        raise
    finally:
        tree.with_name(OUTCOME_FILE).write_bytes(msgspec.json.encode(deploy.outcome))


def main() -> None:
    """Run the hook. The exit code decides whether git accepts the push."""
    session = Session(Console(), None)
    try:
        code = trio.run(run_until_interrupt, partial(deploy_push, session, sys.stdin))
    except Exception as error:
        known = first_error(error)
        if not isinstance(known, OrcaError):
            raise
        code = report_error(known, session.console)
    sys.exit(code)


if __name__ == "__main__":
    main()
