"""The `pre-receive` hook on a node: deploy the pushed commit, and reject the push if the deploy fails.

Output reaches the pushing user. The working directory is the repository. The environment provides the API address that
acts as that user (`ORCA_NODE`), the project (`ORCA_PROJECT`), a scratch directory (`ORCA_FOLDER`) and the deploy's
ticket.
"""

import os
import subprocess
import sys
from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Final

import msgspec

from orca.cli.interrupt import run_until_interrupt
from orca.cli.output.console import Console
from orca.cli.parser_and_dispatch import Session, first_error, report_error
from orca.cli.services.deploy_commit import deploy_tree
from orca.commands.deploy import DeployOptions
from orca.errors import InvalidRequestError, OrcaError, PayloadTooLargeError
from orca.model.deploy_ticket import TICKET_VARIABLE
from orca.model.ids import ProjectName
from orca.model.updates.progress import REHEARSAL_MARK, RehearsalRequest

BRANCHES: Final = ("main", "master")
FILES_MAX: Final = 200_000
BYTES_MAX: Final = 4 * 2**30
_NOTE_MAX: Final = 200
_HEADS: Final = "refs/heads/"
_SUBMODULE: Final = b"160000"
_DIRECTORY: Final = b"040000"
_OPTIONS: Final = "prune, rehearse, note=TEXT, lock-id=ID"


def chosen_commit(updates: Iterable[str]) -> str:
    """Return the commit to deploy, given the hook's `OLD NEW REF` lines.

    Tags often accompany a push and are ignored. Raises InvalidRequestError.
    """
    pushed = {ref: new for _, new, ref in (line.split() for line in updates) if ref.startswith(_HEADS)}
    branches = [ref.removeprefix(_HEADS) for ref in pushed]
    if len(branches) == 1 and branches[0] in BRANCHES:
        return pushed[_HEADS + branches[0]]
    names = " or ".join(BRANCHES)
    if len(branches) == 1:
        raise InvalidRequestError(
            f"cannot deploy branch {branches[0]}: only {names} is deployed",
            hint=f"git push REMOTE {branches[0]}:{BRANCHES[0]}",
        )
    what = "several branches" if branches else "no branch"
    raise InvalidRequestError(f"received {what}: push only {names}", hint=f"git push REMOTE {BRANCHES[0]}")


def parse_push_options(environ: Mapping[str, str]) -> DeployOptions:
    """Parse the `git push -o` options. Raises InvalidRequestError for unknown ones."""
    options = DeployOptions()
    for number in range(int(environ.get("GIT_PUSH_OPTION_COUNT", "0"))):
        given = environ.get(f"GIT_PUSH_OPTION_{number}", "")
        name, _, value = given.partition("=")
        if given == "prune":
            options = msgspec.structs.replace(options, prune=True)
        elif given == "rehearse":
            options = msgspec.structs.replace(options, rehearsal=RehearsalRequest())
        elif name == "note" and value:
            options = msgspec.structs.replace(options, note=value)
        elif name in ("lock-id", "under") and value:
            options = msgspec.structs.replace(options, lock=value)
        else:
            raise InvalidRequestError(f"unknown push option {given[:80]!r}; supported: {_OPTIONS}")
    return options


def _git(*words: str, environ: Mapping[str, str] | None = None) -> str:
    """Run git and return its output. Raises InvalidRequestError with its last error line."""
    done = subprocess.run(["git", *words], capture_output=True, env=environ, check=False)  # noqa: S603, S607
    if done.returncode:
        said = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise InvalidRequestError(f"cannot check out the commit: {said or f'exit code {done.returncode}'}")
    return done.stdout.decode(errors="replace").strip()


def check_tree_size(commit: str) -> list[str]:
    """Return the submodules of `commit`. Raises PayloadTooLargeError if its tree exceeds the limits.

    A tiny repository can expand to any number of files and directories, so they are counted before checkout.
    """
    submodules: list[str] = []
    files = size = 0
    command = ["git", "ls-tree", "-r", "-t", "-l", "-z", "--full-tree", commit]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as listing:  # noqa: S603
        assert listing.stdout is not None, "stdout is a pipe"
        rest = b""
        while piece := os.read(listing.stdout.fileno(), 2**16):
            *entries, rest = (rest + piece).split(b"\0")
            for entry in entries:
                facts, _, path = entry.partition(b"\t")
                mode, _, _, length = facts.split()
                files += 1
                if mode == _SUBMODULE:
                    submodules.append(path.decode(errors="replace"))
                elif mode != _DIRECTORY:
                    size += int(length)
                size += len(path)
            if files > FILES_MAX or size > BYTES_MAX:
                listing.kill()
                raise PayloadTooLargeError(
                    f"the commit is too large: the limit is {FILES_MAX} files and {BYTES_MAX >> 30} GiB"
                )
    return submodules


def unpack(commit: str, folder: Path) -> Path:
    """Check out `commit` into a new subdirectory of `folder`."""
    tree = folder / "tree"
    tree.mkdir()
    environ = {**os.environ, "GIT_INDEX_FILE": str(folder / "index")}
    _git("read-tree", commit, environ=environ)
    _git(f"--work-tree={tree}", "checkout-index", "--all", "--force", environ=environ)
    return tree


def deploy_push(session: Session, updates: Iterable[str]) -> int:
    """Deploy the pushed commit and return the exit code."""
    environ = session.console.environ
    commit = chosen_commit(updates)
    options = msgspec.structs.replace(parse_push_options(environ), ticket=int(environ.get(TICKET_VARIABLE, "0")))
    for path in check_tree_size(commit):
        session.console.note(f"warning: {path} is a submodule and is not pushed; its directory is empty")
    subject = _git("log", "-1", "--format=%h %s", commit)[:_NOTE_MAX]
    tree = unpack(commit, Path(environ["ORCA_FOLDER"]).resolve())
    if options.rehearsal is not None:
        tree.with_name(REHEARSAL_MARK).touch()
    os.chdir(tree)  # so that messages use repository-relative paths
    session.console.note(f"deploying {subject}")
    if not options.note:
        options = msgspec.structs.replace(options, note=subject)

    import trio

    return trio.run(
        run_until_interrupt, partial(deploy_tree, session, ProjectName(environ["ORCA_PROJECT"]), tree, options)
    )


def main() -> None:
    """Run the hook. The exit code decides whether git accepts the push."""
    session = Session(Console(), None)
    try:
        code = deploy_push(session, sys.stdin)
    except Exception as error:
        known = first_error(error)
        if not isinstance(known, OrcaError):
            raise
        code = report_error(known, session.console)
    sys.exit(code)


if __name__ == "__main__":
    main()
