"""Keep the settings that an older client could not see when it deploys."""

from dataclasses import dataclass

from msgspec.structs import replace

from node.api.older_clients import hides_settings, older_release, with_hidden_settings
from node.core.state_freshness import StateReader
from node.services.queries import ServiceQueries
from orca.http import Request
from orca.model.core_api_view import DeployRequest
from orca.model.image_pin import image_of, without_pin
from orca.model.job_derivation import ONE_OFF, run_stem
from orca.model.spec import ServiceSpec


@dataclass(frozen=True)
class HiddenSettings:
    """Completes the specs of older clients from the stored ones."""

    queries: ServiceQueries
    reader: StateReader

    async def restore(self, http: Request, request: DeployRequest, *, is_plan: bool = False) -> DeployRequest:
        """Return `request` with the settings that were hidden from its sender. Raises OrcaError."""
        release = older_release(http)
        if release is None:
            return request
        if http.content_type != "application/json":  # a file can contain any setting
            return request
        if not is_plan:
            await self.reader.catch_up()
        specs = list(request.specs)
        for index, spec in enumerate(request.specs):
            origin = self._origin(spec)
            if origin is not None and hides_settings(release, without_pin(origin)):
                specs[index] = with_hidden_settings(release, await self.queries.deployable_spec(origin.id), spec)
        return replace(request, specs=tuple(specs))

    def _origin(self, spec: ServiceSpec) -> ServiceSpec | None:
        """Return the service that `spec` replaces, or that it is a run of."""
        stored = self.queries.project_specs(spec.project)
        if ONE_OFF not in spec.labels:
            return next((other for other in stored if other.name == spec.name), None)
        target, stem = spec.labels[ONE_OFF], spec.name.rpartition("-run-")[0]
        candidates = (other for other in stored if run_stem(other.name) == stem and image_of(other) == image_of(spec))
        # `orca run redis:7` runs an image, although its run is named like those of a service `redis`.
        return next((other for other in candidates if target == other.name or target != image_of(spec)), None)
