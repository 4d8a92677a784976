"""The names by which `forward_auth` finds a service."""

import pytest

from node.network.auth_services import find_auth_service
from tests.support.consensus.desired_state import make_spec

SPECS = [
    make_spec("a", project="blog", aliases=("auth", "SSO", "auth.example.com")),
    make_spec("auth", project="blog"),
    make_spec("localhost", project="blog"),
    make_spec("login", project="shop"),
]


@pytest.mark.parametrize(
    ("host", "service"),
    [
        ("auth", "blog/auth"),
        ("sso", "blog/a"),
        ("auth.default.blog.orca.internal.", "blog/auth"),
        ("auth.example.com", None),
        ("localhost", None),
        ("login", None),
        ("login.default.shop.orca.internal", None),
        ("auth.default.shop.orca.internal", None),
    ],
)
def test_only_services_of_the_project_are_found(host, service):
    assert find_auth_service(SPECS, "blog", host) == service
