"""The programs that the demo generates, and how it reads a node's status."""

import struct

import pytest

from orca.cli.demos.http_binary import make_server
from orca.cli.demos.oom_binary import make_hog
from orca.cli.demos.steps import docker_unavailable_reason
from orca.errors import InvalidRequestError
from tests.support.orca.commands.views import status


@pytest.mark.parametrize(("architecture", "machine"), [("x86_64", 62), ("AMD64", 62), ("aarch64", 183), ("arm64", 183)])
def test_program_is_an_elf_file_of_its_processor(architecture: str, machine: int) -> None:
    program = make_server(architecture, 8080, "hello")
    assert program[:6] == b"\x7fELF\x02\x01"
    assert struct.unpack_from("<HH", program, 16) == (2, machine)
    assert program.endswith(b"\r\n\r\nhello")
    assert len(program) < 1024


def test_unsupported_architecture_is_rejected() -> None:
    with pytest.raises(InvalidRequestError, match="riscv64"):
        make_server("riscv64", 8080, "hello")


@pytest.mark.parametrize(("architecture", "machine"), [("x86_64", 62), ("aarch64", 183)])
def test_memory_hog_program_is_an_elf_file_too(architecture: str, machine: int) -> None:
    program = make_hog(architecture)
    assert struct.unpack_from("<HH", program, 16) == (2, machine)
    assert struct.unpack_from("<Q", program, 64 + 56 + 40)[0] == 2**30
    with pytest.raises(InvalidRequestError, match="riscv64"):
        make_hog("riscv64")


def test_docker_unavailability_reason_comes_from_the_node() -> None:
    assert docker_unavailable_reason(status()) == "no engine answers"
