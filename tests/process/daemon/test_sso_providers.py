"""One node signs users in through each of two real providers, in set-ups that differ from the usual one."""

import pytest

from tests.support.daemon import running_node
from tests.support.oidc.django_provider import running_django_provider
from tests.support.oidc.provider import AUTHORIZATION_PATH, CLIENT_SECRET, running_provider, session_request

pytestmark = pytest.mark.long


@pytest.fixture
def node():
    with running_node(needs_docker=False) as running:
        yield running


def sign_in(node, account):
    begun = node.get(AUTHORIZATION_PATH).json()
    return node.post("/v1/sso/session", session_request(begun, account))


def role_of(node, reply):
    assert reply.status == 201, reply.text
    return node.get("/v1/session", headers={"authorization": f"Bearer {reply.json()['token']}"}).json()["role"]


def test_django_oauth_toolkit_needs_no_option_and_its_unverified_addresses_match_no_rule(node):
    with running_django_provider() as issuer:
        node.cli("sso", "set", issuer, "--client-id=orca", stdin=CLIENT_SECRET.encode()).good()
        node.cli("sso", "allow", "group:admins", "--role=deployer").good()
        node.cli("sso", "allow", "email:stranger@example.com", "--role=admin").good()

        assert role_of(node, sign_in(node, "admin")) == "deployer"
        denied = sign_in(node, "stranger")
        assert (denied.status, "email_verified" in denied.text) == (403, True), denied.text


@pytest.mark.oidc
def test_hinted_scope_brings_the_groups_and_an_outage_of_the_user_info_ends_no_session(node):
    """The client `eddsa` also has its tokens signed with Ed25519."""
    with running_provider([]) as provider:
        arguments = provider.set_arguments(node.file("provider.pem", provider.ca_pem), "eddsa")
        arguments.remove("--scope=groups")
        node.cli(*arguments, stdin=CLIENT_SECRET.encode()).good()
        node.cli("sso", "allow", "group:viewers", "--role=viewer").good()
        denied = sign_in(node, "viewer")
        assert (denied.status, "`--scope groups`" in denied.text) == (403, True), denied.text

        node.cli("sso", "set", "--scope", "groups").good()
        session = sign_in(node, "viewer")
        with provider.changed(metadata={"userinfo_endpoint": f"{provider.issuer}/absent"}):
            assert sign_in(node, "viewer").status == 503
        assert role_of(node, session) == "viewer"
