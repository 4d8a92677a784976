"""The OpenAPI document matches the server: structure, references, routes and codes."""

import re
from collections.abc import Iterator
from typing import Any

import pytest

from node.api.openapi import make_document, route_errors
from node.api.routing import BodyKind
from node.services.endpoints import deploys
from orca.errors import error_classes
from tests.support.node.api.endpoints import ROUTES

DOCUMENT = make_document(ROUTES)


def walk(value: object) -> Iterator[dict[str, Any]]:
    if isinstance(value, dict):
        yield value
        for child in value.values():
            yield from walk(child)
    elif isinstance(value, list):
        for child in value:
            yield from walk(child)


def operations() -> Iterator[tuple[str, str, dict[str, Any]]]:
    for path, methods in DOCUMENT["paths"].items():
        for method, operation in methods.items():
            yield path, method, operation


def test_every_reference_resolves() -> None:
    references = [found["$ref"] for found in walk(DOCUMENT) if "$ref" in found]
    assert len(references) > 100
    for reference in references:
        found: Any = DOCUMENT
        for part in reference.removeprefix("#/").split("/"):
            found = found[part]
        assert found, reference


def test_every_route_is_there_once_with_a_unique_id() -> None:
    assert {(path, method.upper()) for path, method, _ in operations()} == {(r.path, r.method) for r in ROUTES}
    names = [operation["operationId"] for _, _, operation in operations()]
    assert len(set(names)) == len(names) == len(ROUTES)


EXPECTED_ROUTES = {
    "GET /v1/registries", "PUT /v1/registries/{registry}", "DELETE /v1/registries/{registry}",
    "GET /", "GET /healthz", "GET /v1/openapi.json", "GET /v1/status", "GET /v1/node", "GET /v1/services",
    "GET /v1/alerts/causes", "GET /v1/alerts/summary",
    "GET /v1/projects", "GET /v1/projects/{project}", "POST /v1/services/{project}/{name}/run",
    "POST /v1/projects/{project}/previews", "POST /v1/projects/{project}/previews/plan",
    "GET /v1/projects/{project}/rollback/plan", "GET /v1/projects/{project}/switchover/plan",
    "GET /v1/alerts/report", "GET /v1/alerts/account",
    "GET /v1/public-address", "PUT /v1/public-address/zones/{zone}",
    "DELETE /v1/public-address/zones/{zone}", "POST /v1/public-address/domains/{domain}/adopt",
    "PUT /v1/public-address/floating-ips/{address}", "DELETE /v1/public-address/floating-ips/{address}",
    "GET /v1/dashboard-domain", "PUT /v1/dashboard-domain", "DELETE /v1/dashboard-domain",
    "GET /v1/shared-domains", "PUT /v1/shared-domains/{domain}", "DELETE /v1/shared-domains/{domain}",
    "GET /v1/ask", "GET /v1/alerts/remedies", "GET /v1/alerts/own-rules", "PUT /v1/alerts/own-rules",
        "DELETE /v1/alerts/own-rules/{rule}",
        "GET /v1/alerts", "GET /v1/alerts/rules", "POST /v1/alerts/ack", "POST /v1/alerts/resolve",
    "GET /v1/silences", "POST /v1/silences", "DELETE /v1/silences/{silence}",
    "GET /v1/channels", "PUT /v1/channels/{channel}", "DELETE /v1/channels/{channel}",
    "POST /v1/channels/{channel}/test",
    "GET /v1/doctor/if-lost",
    "GET /ui/sso", "GET /v1/sso", "PUT /v1/sso",
    "DELETE /v1/sso", "GET /v1/sso/authorization", "GET /v1/sso/options",
    "POST /v1/sso/rules", "DELETE /v1/sso/rules/{principal}", "POST /v1/sso/session",
    "DELETE /v1/sso/session", "DELETE /v1/sso/users/{user}",
    "GET /v1/doctor", "GET /v1/secrets", "PUT /v1/secrets", "DELETE /v1/secrets", "POST /v1/secrets/rotate",
    "GET /v1/services/{project}/{name}", "DELETE /v1/services/{project}/{name}",
    "GET /v1/services/{project}/{name}/diagnosis", "GET /v1/services/{project}/{name}/export",
    "GET /v1/services/{project}/{name}/history", "POST /v1/services/{project}/{name}/scale",
    "POST /v1/services/{project}/{name}/stop", "POST /v1/services/{project}/{name}/start",
    "GET /metrics", "POST /v1/services/{project}/{name}/promote", "POST /v1/services/{project}/{name}/pause",
    "POST /v1/services/{project}/{name}/resume", "POST /v1/services/{project}/{name}/switchover",
    "POST /v1/services/{project}/{name}/restart", "POST /v1/services/{project}/{name}/rollback",
    "POST /v1/projects/{project}/rollback", "POST /v1/projects/{project}/switchover",
    "GET /v1/projects/{project}/restore", "POST /v1/projects/{project}/restore",
    "POST /v1/projects/{project}/restore/plan", "POST /v1/projects/{project}/restore/cancel",
    "POST /v1/projects/{project}/restore/forget", "GET /v1/projects/{project}/update",
    "POST /v1/services/{project}/{name}/accept-empty",
    "GET /v1/nodes/{node}/disk",
    "GET /v1/projects/{project}/earlier-files", "GET /v1/projects/{project}/earlier-files/entries",
    "GET /v1/projects/{project}/earlier-files/snapshots", "GET /v1/projects/{project}/earlier-files/backups",
    "GET /v1/routes", "POST /v1/services/{project}/{name}/maintenance/begin",
    "POST /v1/services/{project}/{name}/maintenance/end",
    "GET /v1/series", "POST /v1/removals", "GET /v1/locks", "POST /v1/locks", "DELETE /v1/locks/{project}",
    "GET /v1/updates", "POST /v1/projects/{project}/updates/check",
    "POST /v1/projects/{project}/updates/apply", "POST /v1/projects/{project}/updates/skip",
    "GET /v1/certificates", "PUT /v1/certificates/issuer", "POST /v1/certificates/{domain}/renew",
    "GET /v1/backups", "POST /v1/backups", "PUT /v1/backups/key",
    "GET /v1/backups/repository", "PUT /v1/backups/repository", "DELETE /v1/backups/repository",
    "GET /v1/backups/repository/backups", "POST /v1/backups/repository/backups", "PUT /v1/backups/repository/key",
    "POST /v1/backups/repository/restore", "DELETE /v1/backups/repository/restore",
    "POST /v1/backups/repository/verify",
    "GET /v1/git/{project}/info/refs", "POST /v1/git/{project}/git-receive-pack",
    "GET /v1/webhooks", "PUT /v1/webhooks/{webhook}", "POST /v1/webhooks/{webhook}/run",
    "POST /v1/webhooks/{webhook}/enable", "DELETE /v1/webhooks/{webhook}",
    "POST /v1/volumes/{project}/{name}/backup", "PUT /v1/volumes/{project}/{name}",
    "DELETE /v1/volumes/{project}/{name}", "POST /v1/volumes/{project}/{name}/promote",
    "POST /v1/volumes/{project}/{name}/move", "POST /v1/volumes/{project}/{name}/move/cancel",
    "POST /v1/volumes/{project}/{name}/standby", "POST /v1/volumes/{project}/{name}/standby/remove",
    "GET /v1/compose-projects/{name}", "POST /v1/compose-projects/{name}/adopt",
    "POST /v1/compose-projects/{name}/revert",
    "GET /v1/quotas", "POST /v1/quotas/{project}", "DELETE /v1/quotas/{project}", "POST /v1/rebalance",
    "POST /v1/deploys", "POST /v1/plan", "GET /v1/allocations", "GET /v1/watch", "GET /v1/events", "GET /v1/logs",
    "GET /v1/allocations/{id}/attach",
    "GET /v1/stats", "GET /v1/allocations/{id}/exec", "GET /v1/allocations/{id}/ports/{port}",
    "GET /v1/allocations/{id}/files", "PUT /v1/allocations/{id}/files", "GET /v1/allocations/{id}/files/stat",
    "GET /v1/services/{project}/{name}/blobs/{digest}",
    "PUT /v1/blobs/{digest}", "HEAD /v1/blobs/{digest}",
    "POST /v1/build-contexts",
    "POST /v1/builds", "GET /v1/nodes", "GET /v1/quorum", "POST /v1/quorum/recover", "GET /v1/gossip",
    "POST /v1/gossip/pause", "POST /v1/gossip/resume",
    "POST /v1/gossip/events", "GET /v1/gossip/keys", "GET /v1/gossip/key", "POST /v1/gossip/keys/rotate",
    "GET /v1/tokens", "POST /v1/tokens", "DELETE /v1/tokens/{token}",
    "GET /v1/nodes/{node}", "POST /v1/nodes/{node}/label", "POST /v1/nodes/{node}/cordon",
    "POST /v1/nodes/{node}/drain", "POST /v1/nodes/{node}/undrain", "GET /v1/services/{project}/{name}/why",
    "DELETE /v1/nodes/{node}", "POST /v1/leave", "POST /v1/deploy-tickets",
    "GET /ui/manual/{folder}/{file}", "GET /ui/manual/css/{folder}/{file}", "GET /ui/manual", "GET /ui/manual/",
    "GET /v1/nodes/{node}/drain/plan", "POST /v1/removals/plan", "GET /v1/services/{project}/{name}/rollback/plan",
    "GET /v1/backups/repository/progress",
    "GET /ui", "GET /ui/", "GET /ui/{folder}/{file}", "POST /v1/login-codes", "GET /v1/volumes",
    "GET /v1/session", "POST /v1/session", "DELETE /v1/session",
    "GET /v1/projects/{project}/variables", "PUT /v1/projects/{project}/variables",
    "POST /v1/projects/{project}/directories",
    "GET /v1/ca", "POST /v1/ca/rotate", "GET /v1/ready",
    "GET /v1/api-tokens", "POST /v1/api-tokens", "DELETE /v1/api-tokens/{id}", "GET /v1/audit",
}  # fmt: skip


def test_expected_routes_are_served() -> None:
    assert {f"{route.method} {route.path}" for route in ROUTES} == EXPECTED_ROUTES


def test_every_documented_code_exists_in_the_tree_with_that_status() -> None:
    classes = error_classes()
    for path, method, operation in operations():
        for status, answer in operation["responses"].items():
            for code in answer.get("x-error-codes", ()):
                assert classes[code].http_status == int(status), f"{method} {path}: {code}"


def test_every_variable_of_a_path_is_described() -> None:
    for path, method, operation in operations():
        described = {p["name"] for p in operation.get("parameters", ()) if p["in"] == "path"}
        assert described == set(re.findall(r"\{(\w+)\}", path)), f"{method} {path}"


def test_every_parameter_has_a_type_and_is_never_null() -> None:
    for path, method, operation in operations():
        for parameter in operation.get("parameters", ()):
            assert parameter["schema"]["type"] in {"string", "integer", "boolean", "array"}, f"{method} {path}"


@pytest.mark.parametrize("route", ROUTES, ids=lambda route: f"{route.method} {route.path}")
def test_route_has_a_summary_and_a_type_for_each_body_it_decodes(route: Any) -> None:
    assert route.summary
    assert route.errors is not None
    assert len(route_errors(route)) >= 3
    if route.body in {BodyKind.JSON, BodyKind.JSON_OR_EMPTY}:
        assert route.request is not None


def test_media_types_of_a_deploy_are_documented() -> None:
    content = DOCUMENT["paths"]["/v1/deploys"]["post"]["requestBody"]["content"]
    assert tuple(content) == deploys.SPECS_MEDIA
