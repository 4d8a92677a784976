"""What git starts on a node for a push (its hook `pre-receive`): deploys the commit, and refuses it when that fails.

What is printed reaches who pushes. The working directory is the repository, and the environment says where the node
answers for him (`ORCA_NODE`), for which project (`ORCA_PROJECT`), and which folder may be filled (`ORCA_FOLDER`).
"""

import os
import subprocess
import sys
from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from orca.cli.changes import carry_out
from orca.cli.console import Console
from orca.cli.deploys import load_given
from orca.cli.files import FileOptions
from orca.cli.interrupt import run_until_interrupt
from orca.cli.program import Session, single, tell_error
from orca.commands.deploy import DeployInput, DeployOptions, deploy_services
from orca.commands.progress import BuildStarted, Progress, Report
from orca.errors import InvalidRequestError, OrcaError, PayloadTooLargeError
from orca.model.ids import ProjectName, display_name
from orca.model.spec import MountKind
from orca.specs.files import check_inside

if TYPE_CHECKING:
    from orca.client import NodeClient
    from orca.commands.changes import ChangeOutcome

BRANCHES: Final = ("main", "master")
FILES_MAX: Final = 200_000
BYTES_MAX: Final = 4 * 2**30
_NOTE_MAX: Final = 200
_HEADS: Final = "refs/heads/"
_SUBMODULE: Final = b"160000"
_OPTIONS: Final = "prune, note=TEXT, under=ID"


def chosen_commit(updates: Iterable[str]) -> str:
    """The commit to deploy, of the lines `OLD NEW REF` that git gives its hook.

    Tags go along with many a push and mean nothing here. Raises InvalidRequestError.
    """
    pushed = {ref: new for _, new, ref in (line.split() for line in updates) if ref.startswith(_HEADS)}
    branches = [ref.removeprefix(_HEADS) for ref in pushed]
    if len(branches) == 1 and branches[0] in BRANCHES:
        return pushed[_HEADS + branches[0]]
    names = " or ".join(BRANCHES)
    if len(branches) == 1:
        raise InvalidRequestError(
            f"{branches[0]} is not deployed: only {names} is", hint=f"git push REMOTE {branches[0]}:{BRANCHES[0]}"
        )
    what = "several branches" if branches else "no branch"
    raise InvalidRequestError(f"{what} came: push {names}, and nothing else", hint=f"git push REMOTE {BRANCHES[0]}")


def options_of(environ: Mapping[str, str]) -> DeployOptions:
    """What `git push -o` said; raises InvalidRequestError for what is unknown."""
    options = DeployOptions()
    for number in range(int(environ.get("GIT_PUSH_OPTION_COUNT", "0"))):
        given = environ.get(f"GIT_PUSH_OPTION_{number}", "")
        name, _, value = given.partition("=")
        if given == "prune":
            options = msgspec.structs.replace(options, prune=True)
        elif name == "note" and value:
            options = msgspec.structs.replace(options, note=value)
        elif name == "under" and value:
            options = msgspec.structs.replace(options, lock=value)
        else:
            raise InvalidRequestError(f"the push option {given[:80]!r} is unknown; those allowed are: {_OPTIONS}")
    return options


def _git(*words: str, environ: Mapping[str, str] | None = None) -> str:
    """What git prints; raises InvalidRequestError with its last words."""
    done = subprocess.run(["git", *words], capture_output=True, env=environ, check=False)  # noqa: S603, S607
    if done.returncode:
        said = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise InvalidRequestError(f"the commit cannot be unpacked: {said or f'exit code {done.returncode}'}")
    return done.stdout.decode(errors="replace").strip()


def measure(commit: str) -> list[str]:
    """The submodules of `commit`; raises PayloadTooLargeError for more than a folder should get.

    A few bytes of a repository can stand for any number of files, so they are counted before there is one.
    """
    submodules: list[str] = []
    files = size = 0
    command = ["git", "ls-tree", "-r", "-l", "-z", "--full-tree", commit]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as listing:  # noqa: S603
        assert listing.stdout is not None, "it was asked for"
        rest = b""
        while piece := os.read(listing.stdout.fileno(), 2**16):
            *entries, rest = (rest + piece).split(b"\0")
            for entry in entries:
                facts, _, path = entry.partition(b"\t")
                mode, _, _, length = facts.split()
                files += 1
                if mode == _SUBMODULE:
                    submodules.append(path.decode(errors="replace"))
                else:
                    size += int(length)
            if files > FILES_MAX or size > BYTES_MAX:
                listing.kill()
                raise PayloadTooLargeError(
                    f"the commit is too large: at most {FILES_MAX} files with {BYTES_MAX >> 30} GiB are deployed"
                )
    return submodules


def unpack(commit: str, folder: Path) -> Path:
    """The files of `commit` in a new directory of `folder`."""
    tree = folder / "tree"
    tree.mkdir()
    environ = {**os.environ, "GIT_INDEX_FILE": str(folder / "index")}
    _git("read-tree", commit, environ=environ)
    _git(f"--work-tree={tree}", "checkout-index", "--all", "--force", environ=environ)
    return tree


def check_services(given: DeployInput, project: ProjectName, tree: Path) -> None:
    """Raise InvalidRequestError for services that a push to `project` does not bring.

    That are those of another project, and those that want files of the node, or of `tree` when the push is over.
    """
    for spec in given.specs:
        if spec.project != project:
            raise InvalidRequestError(
                f"{display_name(spec.id)} is of the project {spec.project}, and this is where {project} is pushed to",
                hint=f"leave the project out of the file, or push to {spec.project}",
            )
    for build in given.builds:
        for path in (Path(build.context), Path(build.context, ".dockerignore")):
            check_inside(path, tree)
    for spec in given.specs:
        for mount in spec.mounts:
            if mount.kind is MountKind.BIND and Path(mount.source).is_relative_to(tree):
                raise InvalidRequestError(
                    f"{display_name(spec.id)} mounts {Path(mount.source).relative_to(tree)} of the repository, "
                    "which is not there after the push",
                    hint="use a named volume for data, or mount it with `:ro` to ship up to 16 MiB with the revision",
                )


async def deploy_tree(session: Session, project: ProjectName, tree: Path, options: DeployOptions) -> int:
    """`orca deploy` of `tree`, which is the working directory; its exit code."""

    async def change(client: "NodeClient", report: Report) -> "ChangeOutcome":
        def tell(news: Progress) -> None:
            if isinstance(news, BuildStarted):
                news = msgspec.structs.replace(news, context=os.path.relpath(news.context, tree))
            report(news)

        given = await load_given(client, (".",), FileOptions(project=project, is_foreign=True))
        check_services(given, project, tree)
        return await deploy_services(client, given, tell, options)

    return await carry_out(session, change)


def deploy_push(session: Session, updates: Iterable[str]) -> int:
    """Do what this program is there for; the exit code."""
    environ = session.console.environ
    commit = chosen_commit(updates)
    options = options_of(environ)
    for path in measure(commit):
        session.console.note(f"warning: {path} is a submodule, which a push does not bring: its folder is empty")
    subject = _git("log", "-1", "--format=%h %s", commit)[:_NOTE_MAX]
    tree = unpack(commit, Path(environ["ORCA_FOLDER"]).resolve())
    os.chdir(tree)  # what is said about files then names them as the repository does
    session.console.note(f"deploying {subject}")
    if not options.note:
        options = msgspec.structs.replace(options, note=subject)

    import trio

    return trio.run(
        run_until_interrupt, partial(deploy_tree, session, ProjectName(environ["ORCA_PROJECT"]), tree, options)
    )


def main() -> None:
    """Deploy what stands on stdin; the exit code says whether git may take it."""
    session = Session(Console(), None)
    try:
        code = deploy_push(session, sys.stdin)
    except Exception as error:
        known = single(error)
        if not isinstance(known, OrcaError):
            raise
        code = tell_error(known, session.console)
    sys.exit(code)


if __name__ == "__main__":
    main()
