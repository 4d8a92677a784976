"""The guard in `tests/unit/conftest.py`, which keeps network sockets out of the unit tier."""

import socket

import pytest

from tests.unit import conftest


@pytest.mark.parametrize(("call", "arguments"), [("bind", ()), ("connect", ()), ("sendto", (b"x",))])
def test_socket_use_fails_the_test_before_it_takes_effect(call, arguments, socket_uses, tmp_path):
    path = str(tmp_path / "s")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as one, pytest.raises(pytest.fail.Exception):
        getattr(one, call)(*arguments, path)
    assert socket_uses.pop() == f"socket.{call} {path!r}"
    assert not list(tmp_path.iterdir())


def test_swallowed_failure_is_reported_at_teardown(tmp_path):
    guard = conftest.socket_uses.__wrapped__()
    next(guard)
    with socket.socket(socket.AF_UNIX) as one, pytest.raises(pytest.fail.Exception):
        one.bind(str(tmp_path / "s"))
    with pytest.raises(AssertionError, match="used sockets"):
        next(guard)


def test_socket_pair_is_allowed():
    """Every trio run creates one."""
    left, right = socket.socketpair()
    with left, right:
        left.send(b"x")
        assert right.recv(1) == b"x"
