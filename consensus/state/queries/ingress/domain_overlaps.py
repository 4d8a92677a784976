"""Find the domains on which projects overlap although no admin has shared them."""

from collections.abc import Collection, Iterator, Sequence
from itertools import combinations, islice
from typing import Final, NamedTuple

from consensus.state.cluster import ClusterState
from consensus.state.queries.ingress.traffic_claims import DomainIndex, is_shared
from orca.model.ids import ProjectName
from orca.model.ingress.domains import ANY_DOMAIN
from orca.model.spec.service import ServiceSpec

WARNINGS_MAX: Final = 10


class Overlap(NamedTuple):
    """`project` and `other_project` both serve `pattern`."""

    pattern: str
    project: ProjectName
    other_project: ProjectName

    def describe(self) -> str:
        """Name both sides."""
        shown = "routes without a domain" if self.pattern == ANY_DOMAIN else self.pattern
        return f"projects {self.project} and {self.other_project} both serve {shown}"


def overlaps(state: ClusterState, arriving: Sequence[ServiceSpec] = ()) -> Iterator[Overlap]:
    """Yield the overlaps once `arriving` is deployed, sorted by pattern.

    A wider pattern is no overlap, because it gets none of the requests for another project's domain.
    """
    specs = ({name: one.spec for name, one in state.services.items()} | {one.id: one for one in arriving}).values()
    for pattern, projects in sorted(DomainIndex(specs).projects.items()):
        for pair in combinations(sorted(projects), 2):
            if not any(is_shared(state, project, pattern, pattern) for project in pair):
                yield Overlap(pattern, *pair)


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
        one.pattern for one in added if (one.project in projects) != (one.other_project in projects)
    )
    return tuple(
        f"requests for {pattern} that match none of your routes can reach another project, which serves it too"
        for pattern in islice(exposed, WARNINGS_MAX)
    )


def has_limited_actors(state: ClusterState) -> bool:
    """Return whether anyone is limited to projects; otherwise projects need not distrust each other."""
    if any(rule.projects for rule in state.sso_rules.values()):
        return True
    return any(one.projects for one in state.api_tokens.values()) or any(
        one.projects for one in state.webhooks.values()
    )
