"""Only Orca clients that are too old are rejected."""

import pytest

from node.api.client_release import check_client_release
from orca.errors import ConflictError
from orca.http import Request


def is_rejected(agent, path="/v1/services"):
    headers = () if agent is None else (("user-agent", agent),)
    try:
        check_client_release(Request("GET", path, headers, "", None))
    except ConflictError:
        return True
    return False


@pytest.mark.parametrize("agent", ["orca/0.2.0", "orca/0.5.9"])
def test_old_client_can_only_ask_for_the_version(agent):
    assert is_rejected(agent)
    assert not is_rejected(agent, "/v1/node")


@pytest.mark.parametrize(
    "agent", [None, "orca/0.7.0", "orca/0.10.0", "orca/1.0.0", "orca/dev", "curl/0.1.0", "git/2.39.2 orca/0.6.0"]
)
def test_supported_clients_and_other_programs_pass(agent):
    assert not is_rejected(agent)
