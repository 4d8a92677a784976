"""A slow `orca deploy` that a later change overtakes."""

import subprocess
import sys

from tests.support.service_files import HELLO_WAT, module
from tests.support.waiting import PATIENCE_S


def test_deploy_that_is_still_reading_its_file_loses_to_a_later_one(wasm_node):
    wasm_node.file("hello.wat", HELLO_WAT)
    newer = wasm_node.file("newer.toml", module())
    command, pipe = [sys.executable, "-m", "orca", "deploy", "-"], subprocess.PIPE
    with subprocess.Popen(command, env=wasm_node.environ(), cwd=wasm_node.directory, stdin=pipe, stderr=pipe) as older:
        older.stdin.write(
            module(more="env = { OLDER = '1' }").encode() + b"\n#" + b"-" * 2**18
        )  # returns once it is reading
        wasm_node.cli("deploy", newer, "--detach").good()
        _, errors = older.communicate(timeout=PATIENCE_S)
    assert older.returncode == 4, errors
    assert b"superseded by a deploy of service hello" in errors
    assert wasm_node.service("default/hello")["revision"] == 1
