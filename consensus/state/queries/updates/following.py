"""Queries about the tags that the cluster follows."""

from consensus.state.cluster import ClusterState
from consensus.state.queries.access.sso_users import token_of
from consensus.state.queries.access.webhook_access import has_lost_access
from consensus.state.queries.ingress.traffic_claims import granted_projects
from consensus.state.queries.services.releases import services_of
from consensus.state.records.following import NewImage, TagRecord
from consensus.state.records.services import ServiceRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import ProjectName, ServiceId, WebhookId
from orca.model.images.pins import image_of, pin_of
from orca.model.images.references import parse_reference
from orca.model.spec.service import ContainerImage, PullPolicy, ServiceSpec
from orca.model.units import WallMs


def why_not_followed(state: ClusterState, record: ServiceRecord) -> str:
    """Return why the image of a service is not followed; empty if it is."""
    source = record.spec.source
    if record.spec.updates is None:
        return "the service opts out"
    if not isinstance(source, ContainerImage):
        return "a Wasm module has no tag"
    if source.pull is PullPolicy.NEVER:
        return "its pull policy is `never`"
    if pin_of(record.spec).is_local:
        if source.origin is None or source.origin.source:
            return "the image was built here"
        # Any other image may have been pulled, from a registry that could not confirm it at the time.
        if state.schema < SchemaChange.FAILED_CHECKS:
            return "its registry has not confirmed the image"
    if parse_reference(source.image).digest:
        return "the image is named by its digest"
    if not source.digest:
        return "the image has not run yet"
    return "the service is stopped" if record.is_stopped else ""


def followed_specs(state: ClusterState, project: ProjectName) -> list[ServiceSpec]:
    """Return the services of `project` whose images are followed."""
    return [record.spec for record in services_of(state, project) if not why_not_followed(state, record)]


def current_tag(state: ClusterState, spec: ServiceSpec) -> TagRecord | None:
    """Return the last check of a service's tag, unless the service has changed its image since."""
    followed = state.followed.get(spec.project)
    tag = None if followed is None else followed.tags.get(spec.id)
    if tag is None or tag.image != image_of(spec) or tag.running != pin_of(spec).digest:
        return None
    return tag


def new_images(state: ClusterState, project: ProjectName, *, with_refused: bool = False) -> dict[ServiceId, NewImage]:
    """Return the images that the services of `project` could be updated to."""
    images = {}
    for spec in followed_specs(state, project):
        tag = current_tag(state, spec)
        if tag is None or tag.new is None:
            continue
        if with_refused or not state.followed[project].refusal(tag.new.pin):
            images[spec.id] = tag.new
    return images


def updater_limit(state: ClusterState, project: ProjectName, now_ms: WallMs) -> tuple[ProjectName, ...] | None:
    """Return the project limit of the actor that turned `updates` on; None if it may no longer deploy `project`."""
    followed = state.followed[project]
    token = token_of(state, followed.actor)
    if token is not None and (token.id != followed.token or token.is_expired(now_ms)):
        return None

    kind, _, name = followed.actor.partition(":")
    webhook = state.webhooks.get(WebhookId(name)) if kind == "webhook" else None
    if webhook is not None and has_lost_access(state, webhook, now_ms):
        return None

    limit = granted_projects(state, followed.actor)
    return None if limit and project not in limit else limit
