"""A user's git repository to deploy from."""

import os
import subprocess
import sys
from base64 import b64encode
from dataclasses import dataclass
from pathlib import Path

from tests.support.daemon import Node
from tests.support.paths import ROOT

_AUTHOR = {
    f"GIT_{role}_{what}": value
    for role in ("AUTHOR", "COMMITTER")
    for what, value in (("NAME", "Ann"), ("EMAIL", "ann@example.com"))
}


@dataclass(frozen=True)
class Pushed:
    """The exit code and output of a git command."""

    code: int
    output: str

    def good(self) -> str:
        assert self.code == 0, self.output
        return self.output

    def rejected(self) -> str:
        assert self.code, self.output
        return self.output


@dataclass
class Repository:
    """A repository that ignores the host's git settings."""

    path: Path
    is_new: bool = True
    object_format: str = "sha1"

    def __post_init__(self) -> None:
        if self.is_new:
            self.path.mkdir()
            self.git("init", "--quiet", "--initial-branch=main", f"--object-format={self.object_format}")

    def run(self, *args: str, more: dict[str, str] | None = None) -> Pushed:
        """Run `git ARGS`."""
        plain = {"HOME": str(self.path.parent), "GIT_CONFIG_NOSYSTEM": "1", "GIT_TERMINAL_PROMPT": "0"}
        done = subprocess.run(
            ["git", *args],
            cwd=self.path,
            env={**os.environ, **plain, **_AUTHOR, **(more or {})},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=120,
            check=False,
        )
        return Pushed(done.returncode, done.stdout.decode())

    def git(self, *args: str) -> str:
        return self.run(*args).good().strip()

    def write(self, files: dict[str, str | bytes]) -> None:
        for name, content in files.items():
            file = self.path / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(content.encode() if isinstance(content, str) else content)

    def commit(self, files: dict[str, str | bytes], subject: str = "a change") -> str:
        """Commit these files and all other changes. Return the commit ID."""
        self.write(files)
        self.git("add", "--all")
        self.git("commit", "--quiet", "--allow-empty", "--message", subject)
        return self.git("rev-parse", "HEAD")

    def add_submodule(self, path: str, url: str, inner: Repository, **settings: str) -> str:
        """Commit the head of `inner` as a submodule, without cloning it."""
        (self.path / path).mkdir(parents=True)
        for key, value in {"path": path, "url": url, **settings}.items():
            self.git("config", "--file", ".gitmodules", "--", f"submodule.v1.{path}.{key}", value)
        self.git("update-index", "--add", "--cacheinfo", "160000", inner.git("rev-parse", "HEAD"), path)
        return self.commit({})

    def push(self, node: Node, *args: str, project: str = "shop", token: str = "") -> Pushed:
        """Push `main`, or the given refs, to the node. A token is sent the way CI would send it."""
        shown = f"http.extraHeader=Authorization: Basic {b64encode(f'ci:{token}'.encode()).decode()}"
        settings = ("-c", shown) if token else ()
        options, refs = [one for one in args if one[0] == "-"], [one for one in args if one[0] != "-"]
        return self.run(*settings, "push", *options, address_of(node, project), *(refs or ["main"]))

    def begin_push(self, node: Node) -> subprocess.Popen[bytes]:
        """Start a push in its own process group."""
        command = ["git", "push", address_of(node), "main"]
        return subprocess.Popen(command, cwd=self.path, stderr=subprocess.PIPE, start_new_session=True)


def address_of(node: Node, project: str = "shop") -> str:
    return f"http://127.0.0.1:{node.api}/v1/git/{project}"


def add_helper(folder: Path) -> dict[str, str]:
    """Return an environment in which git finds `git-remote-orca`."""
    folder.mkdir()
    program = folder / "git-remote-orca"
    start = "from orca.cli.git_remote_helper import main; main()"
    program.write_text(f'#!/bin/sh\nPYTHONPATH={ROOT} exec {sys.executable} -c "{start}" "$@"\n')
    program.chmod(0o755)
    return {"PATH": f"{folder}{os.pathsep}{os.environ['PATH']}"}
