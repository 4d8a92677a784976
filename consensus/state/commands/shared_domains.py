"""Commands that share a domain between projects, or reserve one for the dashboard."""

from consensus.state.commands.base import Change
from orca.model.ids import ProjectName


class ShareDomain(Change, frozen=True, kw_only=True, tag="share_domain"):
    """Let the limited tokens of `projects` route `pattern` although another project serves it."""

    pattern: str
    projects: tuple[ProjectName, ...]


class UnshareDomain(Change, frozen=True, kw_only=True, tag="unshare_domain"):
    """Undo `ShareDomain` for `projects`, or for all if it is empty. Existing routes stay."""

    pattern: str
    projects: tuple[ProjectName, ...] = ()


class SetDashboardDomain(Change, frozen=True, kw_only=True, tag="set_dashboard_domain"):
    """Serve the dashboard and the API at `dashboard_domain`, or at no domain if it is empty."""

    dashboard_domain: str


DomainCommand = ShareDomain | UnshareDomain | SetDashboardDomain
