"""A reloaded daemon gets its pool although the child that finishes its connections still has the lock."""

import os
import subprocess

import pytest

from node.app_data.pool.lock_file import lock_pool
from orca.errors import ConflictError


def test_lock_that_a_child_has_inherited_is_taken_over_and_still_keeps_others_out(tmp_path):
    path = tmp_path / "lock"
    inherited = lock_pool(path)
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=[inherited]):
        os.close(inherited)
        own = lock_pool(path)

    with pytest.raises(ConflictError, match="another node uses"):
        lock_pool(path)
    os.close(own)
