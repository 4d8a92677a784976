"""`orca completion` in real shells."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.process.daemon.terminal import terminal
from tests.support.daemon import Node
from tests.support.service_files import HELLO_WAT, module

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def environ(wasm_node: Node) -> dict[str, str]:
    """Return an environment with `orca` on the path and a node that runs `hello`."""
    wasm_node.file("hello.wat", HELLO_WAT)
    wasm_node.cli("deploy", wasm_node.file("service.toml", module())).good()
    wasm_node.cli("restart", "hello").good()
    wasm_node.cli("secrets", "set", "password", stdin=b"x").good()
    return {**wasm_node.environ(), "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}


def need(shell: str) -> None:
    if shutil.which(shell) is None:
        pytest.skip(f"{shell} is missing (apt install {shell})")


def test_bash_completes_subcommands_and_live_names(environ: dict[str, str]) -> None:
    script = """source <(orca completion bash)
    for words in "orca depl" "orca logs hel" "orca secrets rm pa" "orca rollback hello --to 1" \\
      "orca backup ve" "orca address zone a"; do
      COMPREPLY=(); COMP_WORDS=($words); COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
      _orca_completion orca; echo "${COMPREPLY[@]}"
    done"""
    done = subprocess.run(["bash", "-c", script], env=environ, capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["deploy", "hello", "hello.1", "password", "1", "verify", "add"]


def test_fish_completes_subcommands_and_live_names_with_full_descriptions(environ: dict[str, str]) -> None:
    need("fish")
    script = "orca completion fish | source; complete -C 'orca logs hel'; complete -C 'orca deploy --lock-'"
    done = subprocess.run(["fish", "-c", script], env=environ, capture_output=True, text=True, check=True)
    *names, option = done.stdout.splitlines()
    assert [name.split("\t")[0] for name in names] == ["hello", "hello.1"]
    assert option.startswith("--lock-id\tDeploy under a lock")
    assert option.endswith(".")
    script = "orca completion fish | source; complete -C 'orca volume st'"
    done = subprocess.run(["fish", "-c", script], env=environ, capture_output=True, text=True, check=True)
    assert done.stdout.startswith("standby\tKeep a file standby")


def test_zsh_completes_subcommands_and_live_names(environ: dict[str, str], tmp_path: Path) -> None:
    need("zsh")
    setup = "autoload -U compinit; compinit -u; source <(orca completion zsh); PROMPT='ready> '\n"
    with terminal("-f", "-i", environ={**environ, "HOME": str(tmp_path)}, program=("zsh",)) as zsh:
        zsh.type(setup)
        zsh.wait_for("\rready> ")
        zsh.type("orca depl\t")
        zsh.wait_for("deploy ")
        zsh.type("\x15orca logs hel\t")
        zsh.wait_for("hello")
        zsh.type("\x15orca backup repos\t")
        zsh.wait_for("itory")
