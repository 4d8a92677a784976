"""Find the domains on which projects overlap although no admin has shared them."""

from collections.abc import Collection, Iterator, Sequence
from itertools import islice
from typing import Final, NamedTuple

from consensus.state.cluster import ClusterState
from consensus.state.traffic_claims import DomainIndex, is_shared
from orca.model.domains import ANY_DOMAIN, covering, pattern_of
from orca.model.ids import ProjectName
from orca.model.spec import RouteSpec, ServiceSpec

WARNINGS_MAX: Final = 10


class Overlap(NamedTuple):
    """`project` serves `pattern`, and `other_project` serves `other`, which is the same or wider."""

    pattern: str
    project: ProjectName
    other: str
    other_project: ProjectName

    def describe(self) -> str:
        """Name both sides."""
        if self.pattern == self.other:
            return f"projects {self.project} and {self.other_project} both serve {_shown(self.pattern)}"
        return (
            f"requests for {self.pattern} that match no route of project {self.project} can reach project "
            f"{self.other_project}, which serves {_shown(self.other)}"
        )


def _shown(pattern: str) -> str:
    return "routes without a domain" if pattern == ANY_DOMAIN else pattern


def overlaps(state: ClusterState, arriving: Sequence[ServiceSpec] = ()) -> Iterator[Overlap]:
    """Yield the overlaps once `arriving` is deployed, sorted by pattern.

    A route without a domain is left out where it can get no request, because the domain has a route for all of them.
    """
    specs = ({name: one.spec for name, one in state.services.items()} | {one.id: one for one in arriving}).values()
    index = DomainIndex(specs)
    routes = (route for spec in specs for route in spec.routes)
    complete = {pattern_of(one.domain) for one in routes if one.claim == RouteSpec(domain=one.domain).claim}
    for pattern, projects in sorted(index.projects.items()):
        wider = [one for one in covering(pattern) if one == pattern or one != ANY_DOMAIN or pattern not in complete]
        for project in sorted(projects):
            for other in wider:
                for owner in sorted(index.projects.get(other, set()) - {project}):
                    is_allowed = is_shared(state, project, pattern, other) or is_shared(state, owner, other, pattern)
                    if not is_allowed and (other != pattern or project < owner):
                        yield Overlap(pattern, project, other, owner)


def overlap_warnings(
    state: ClusterState, arriving: Sequence[ServiceSpec], projects: Collection[ProjectName]
) -> tuple[str, ...]:
    """Describe the overlaps that a deploy adds. A caller that is limited to `projects` learns no other names."""
    if not any(spec.routes for spec in arriving) or not has_limited_actors(state):
        return ()
    known = set(overlaps(state))
    added = (one for one in overlaps(state, arriving) if one not in known)
    if not projects:
        return tuple(one.describe() for one in islice(added, WARNINGS_MAX))
    exposed = dict.fromkeys(
        one.pattern for one in added if one.project in projects and one.other_project not in projects
    )
    return tuple(
        f"requests for {pattern} that match none of your routes can reach another project; add a route for /"
        for pattern in islice(exposed, WARNINGS_MAX)
    )


def has_limited_actors(state: ClusterState) -> bool:
    """Return whether anyone is limited to projects; otherwise projects need not distrust each other."""
    if any(rule.projects for rule in state.sso_rules.values()):
        return True
    return any(one.projects for one in state.api_tokens.values()) or any(
        one.projects for one in state.webhooks.values()
    )
