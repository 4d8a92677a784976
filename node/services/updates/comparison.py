"""Choose the pages of a project, and compare what the checks have found before and after a release. No I/O."""

from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec.structs import replace

from node.services.updates.postgres_images import COLLATION_ADVICE, DIRECTORY_ADVICE
from node.workloads.inspection.messages import Page
from orca.model.ingress.published_ports import relays_of
from orca.model.postgres import describe_major_change
from orca.model.spec.ingress import HttpsMode
from orca.model.spec.service import RouteSpec, ServiceSpec
from orca.model.updates.findings import DatabaseFinding, Findings, PageFinding


def pages_of(spec: ServiceSpec, project: Sequence[ServiceSpec], paths: Sequence[str]) -> list[Page]:
    """Return the requests that check `spec`: those of `paths` that reach it, or else the top of each of its routes."""
    pages = []
    for route in _plain_routes(spec):
        rivals = [other for service in project for other in _plain_routes(service) if other.domain == route.domain]
        own_paths = [path for path in paths if _chosen_route(rivals, path) == route]
        for path in own_paths or [route.path]:
            pages.append(_routed_page(spec, route, path))

    if not spec.routes:
        for relay in relays_of(spec):
            host = f"localhost:{relay.listen}"
            pages += (Page(address=f"{host}{path}", port=relay.port, host=host, path=path) for path in paths)
    return pages


def _plain_routes(spec: ServiceSpec) -> list[RouteSpec]:
    forwarded = (route for route in spec.routes if route.redirect is None and not route.headers)
    return [route for route in forwarded if not route.methods or "GET" in route.methods]


def _chosen_route(routes: Sequence[RouteSpec], path: str) -> RouteSpec | None:
    directory = path.partition("?")[0] + "/"
    matching = [route for route in routes if directory.startswith(route.path.rstrip("/") + "/")]
    return max(matching, key=lambda route: len(route.path), default=None)


def _routed_page(spec: ServiceSpec, route: RouteSpec, path: str) -> Page:
    host = (route.domain or "localhost").replace("*", "www")
    target = path
    if route.strip_path:
        rest = path.removeprefix(route.path.rstrip("/")).removeprefix("/")
        target = f"{route.new_path.rstrip('/')}/{rest}"
    is_redirected = (route.domain or "").lower() in spec.ingress.automatic_redirects
    return Page(
        address=f"{host}{path}",
        port=route.port or spec.main_port or 0,
        host=host,
        path=target,
        scheme="https" if is_redirected or spec.ingress.https is HttpsMode.REDIRECT else "http",
        prefix=None if route.strip_path else route.path,
    )


def page_regressions(before: Findings, after: Findings) -> Iterator[str]:
    """Describe the pages that have become worse. A release may add a page, or repair one."""
    for address, page in after.pages.items():
        earlier = before.pages.get(address)
        if earlier is None:
            if page.status >= 500:
                yield f"{address} has {_describe_page(page)}"
            continue
        was_broken = not earlier.status or earlier.status >= 500
        is_added = earlier.status == 404 and 0 < page.status < 400
        if page != earlier and not was_broken and not is_added:
            yield f"{address} has {_describe_page(page)} instead of {_describe_page(earlier)}"


def is_starting(before: Findings, after: Findings) -> bool:
    """Return whether a server does not respond yet. While they migrate, many do not listen, or respond with 503."""
    for address, page in after.pages.items():
        earlier = before.pages.get(address)
        if page.status in {0, 503} and earlier is not None and earlier.status not in {0, page.status}:
            return True
    return False


def _describe_page(page: PageFinding) -> str:
    if not page.status:
        return "no response"
    return f"status {page.status} at {page.location}" if page.location else f"status {page.status}"


def refreshed_databases(baseline: Findings, present: Mapping[str, DatabaseFinding]) -> dict[str, DatabaseFinding]:
    """Return the `present` databases, with the finding of `baseline` for each that cannot be read at the moment.

    A server may be restarting just then. Without a finding for it, a release could erase its tables and still pass.
    A file that is gone was deleted by the app, so it is no longer expected.
    """
    databases = dict(present)
    for name, earlier in baseline.databases.items():
        database = present.get(name)
        if database is None and earlier.service:
            databases[name] = earlier
        if database is not None and earlier.is_readable and not database.is_readable:
            databases[name] = earlier
        elif database is not None:
            databases[name] = replace(database, routine_tables=earlier.routine_tables)
    return databases


def missing_databases(before: Findings, after: Findings, services: Collection[str]) -> Iterator[str]:
    """Describe the servers that are gone, and the databases that are not ready yet.

    A release may remove a server with its service. It may also remove a file, if the rows are in another one by then.
    """
    for name, earlier in before.databases.items():
        database = after.databases.get(name)
        if database is None and earlier.service in services:
            yield f"{name} is gone"
        elif database is not None and earlier.is_readable and not database.is_readable:
            yield f"{name} can no longer be read"


def unfit_databases(before: Findings, after: Findings) -> Iterator[str]:
    """Describe what is wrong with the databases, and will not pass by itself."""
    for name, database in after.databases.items():
        earlier = before.databases.get(name, DatabaseFinding())
        if database.damage and not earlier.damage:
            yield f"{name} fails its integrity check: {database.damage}"
        if not (earlier.is_readable and database.is_readable):
            continue

        if database.major != earlier.major:
            yield f"{name}: {describe_major_change(earlier.major, database.major)}"
        elif database.identity != earlier.identity:
            yield f"{name} has created a new database in another data directory. {DIRECTORY_ADVICE}"
        for collation, version in earlier.collations.items():
            new_version = database.collations.get(collation, version)
            if new_version != version:
                yield f"{name}: the collation {collation} changes from {version} to {new_version}. {COLLATION_ADVICE}"


def describe_rehearsal(before: Findings, findings: Findings, duration_s: float) -> str:
    """Say what a rehearsal that has passed could check, and what not."""
    working = [address for address, page in findings.pages.items() if 0 < page.status < 500]
    unchanged = [address for address in working if findings.pages[address] == before.pages.get(address)]
    parts = [f"healthy in {duration_s:.0f} s"]
    if findings.pages:
        parts.append(f"{len(unchanged)} of {len(findings.pages)} pages respond as before")
    else:
        parts.append("there is no page to check")
    parts += (f"{address} is new or repaired" for address in working if address not in unchanged)

    for name, database in sorted(findings.databases.items()):
        if database.damage:
            parts.append(f"{name} fails its integrity check, as before")
        elif database.is_verified:
            parts.append(f"{name} passes its integrity check")
        else:
            parts.append(f"{name} has its tables" if database.is_readable else f"the data of {name} was not checked")
    return "; ".join(parts)
