"""SSH destinations and node addresses."""

import pytest

from orca.client import parse_address
from orca.client.ssh import parse_destination, ssh_argv
from orca.errors import InvalidRequestError


@pytest.mark.parametrize(
    "text", ["My_Alias", "ann@corp.example@host:2222", "root@[fd00::1]:22", "host/srv/a b/api.sock"]
)
def test_address_is_written_as_it_was_given(text):
    assert str(parse_address(f"ssh://{text}")) == f"ssh://{text}"


@pytest.mark.parametrize(
    "text",
    ["", "-v", "ann@-v", "-v@host", "a b", "host\n", "$HOST", "a;b", "@host", "ann:pw@host", "h:0", "h:65536", "::1"],
)
def test_destination_that_ssh_could_misread_is_rejected(text):
    with pytest.raises(InvalidRequestError):
        parse_destination(text)


def test_user_and_port_are_left_to_the_ssh_configuration_unless_given():
    assert {"-l", "-p"}.isdisjoint(ssh_argv(parse_destination("host"), "id"))
    assert ssh_argv(parse_destination("ann@[::1]:2"), "id")[-7:] == ["-l", "ann", "-p", "2", "--", "::1", "id"]
