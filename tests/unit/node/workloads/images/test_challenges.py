"""`WWW-Authenticate` as RFC 9110 defines it, and as registries send it."""

import pytest

from node.workloads.images.challenges import parse_challenges


@pytest.mark.parametrize(
    ("header", "expected"),
    [
        (  # the example of section 11.6.1
            r'Basic realm="simple", Newauth realm="apps", type=1, title="Login to \"apps\""',
            {"basic": {"realm": "simple"}, "newauth": {"realm": "apps", "type": "1", "title": 'Login to "apps"'}},
        ),
        (  # Forgejo
            'Bearer realm="https://a/token",scope="*",Basic realm="https://a/v2",scope="*"',
            {"bearer": {"realm": "https://a/token", "scope": "*"}, "basic": {"realm": "https://a/v2", "scope": "*"}},
        ),
        ('Negotiate, ,BEARER\tRealm = "r" , SERVICE=s', {"negotiate": {}, "bearer": {"realm": "r", "service": "s"}}),
        ('Bearer scope="repository:a:pull,push"', {"bearer": {"scope": "repository:a:pull,push"}}),
        (r'Basic realm="a\", Bearer realm=b"', {"basic": {"realm": 'a", Bearer realm=b'}}),
        ('Bearer realm="first", Bearer realm="second",scope="x"', {"bearer": {"realm": "first"}}),
        ("Negotiate a87/4+, Bearer realm=r", {"negotiate": {}, "bearer": {"realm": "r"}}),
        ('realm="nothing before it"', {}),
        ("", {}),
    ],
)
def test_each_challenge_keeps_its_own_parameters(header, expected):
    assert parse_challenges(header) == expected
