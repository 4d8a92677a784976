"""The arm64 release, under QEMU's user mode, in a cluster with an x86-64 node."""

import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.bundles import PLATFORM, unpack_release
from tests.support.local_cluster import Peer, running_cluster
from tests.support.service_files import HELLO_WAT, module
from tests.support.waiting import until

ARM_LIBC = Path("/usr/aarch64-linux-gnu")
EMULATOR = f"qemu-aarch64 -cpu neoverse-n1 -R 512G -L {ARM_LIBC}"
"""The address space has 39 bits, as on a Raspberry Pi. In a larger one, QEMU 7.2 has no memory for wasmtime's pool."""
EMULATED_S = 200
pytestmark = [
    pytest.mark.skipif(PLATFORM != "linux-64", reason="needs an x86-64 machine"),
    pytest.mark.skipif(not shutil.which("qemu-aarch64"), reason="needs qemu-user"),
    pytest.mark.skipif(not ARM_LIBC.exists(), reason="needs libc6-arm64-cross"),
    pytest.mark.long,
]


@dataclass
class ArmPeer(Peer):
    python: Path = Path()

    popen = staticmethod(subprocess.Popen)

    def up_command(self):
        _, *arguments = super().up_command()
        return [str(self.python), "-I", *arguments]


def emulate(python):
    """Replace `python` with a script that emulates it, so that the node's children are emulated too."""
    program = python.resolve()
    program = program.rename(program.with_name("python-arm64"))
    python.unlink(missing_ok=True)
    python.write_text(f'#!/bin/sh\nexec {EMULATOR} -0 "$0" "{program}" "$@"\n')
    python.chmod(0o755)
    return python


def compile_natively(release, scratch):
    """Write the bytecode of `release`, which is the same on every processor.

    An emulated Python takes minutes for that on a busy machine.
    """
    native_python = unpack_release(PLATFORM, scratch)
    subprocess.run([native_python, "-I", "-m", "compileall", "-q", release / "lib"], check=True)


def test_arm_node_joins_an_x86_node_and_serves_its_module(tmp_path):
    python = emulate(unpack_release("linux-aarch64", tmp_path / "release"))
    compile_natively(tmp_path / "release", tmp_path / "native")
    with running_cluster(1) as cluster:
        (x86,) = cluster.nodes
        arm = ArmPeer(tmp_path, name="arm", python=python, peers=(x86.address,), token=x86.make_token())
        cluster.nodes.append(arm)
        arm.spawn()
        arm.wait_up(EMULATED_S)

        x86.file("hello.wat", HELLO_WAT)
        service = x86.file("service.toml", module(more='[service.placement]\nconstraints = ["arch == arm64"]'))
        x86.cli("deploy", service, timeout_s=EMULATED_S).good()

        (replica,) = x86.wait_ready("default/hello", timeout_s=EMULATED_S)
        assert replica["node"] == arm.id
        for node in (arm, x86):
            until(lambda node=node: node.through_proxy("/hello").text == "module\n", f"{node.name} serves it")
