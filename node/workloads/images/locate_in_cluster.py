"""Search this node, the registry and other nodes for the images of one deploy or plan."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import islice
from typing import Final

import msgspec
import trio

from node.workloads.images.peer_rpc import ImagePeers, ResolveInRegistry, ResolveTag
from node.workloads.images.pin_policy import Candidate, Evidence, Previous, Verdict, compare
from node.workloads.images.registry_manifest_client import is_denial
from node.workloads.images.tag_resolution import Depth, ImageLookup, ImageQuery
from orca.errors import ForbiddenError, OrcaError
from orca.model.ids import ProjectName
from orca.model.images.references import parse_reference
from orca.model.images.registry_credentials import RegistryCredentials
from orca.model.spec.service import PullPolicy

REGISTRY_S: Final = 15.0
"""For all images of a request together: clients wait 30 s for a response."""
REGISTRY_PEERS_MAX: Final = 5


class ImageSearch:
    """Queries a registry once per name, so that services that share a name get the same image.

    `problems` says why a name was not found. `logins` are credentials that an image needs and the cluster lacks.
    """

    def __init__(
        self, lookup: ImageLookup, peers: ImagePeers, offered: Mapping[str, RegistryCredentials], *, may_pull: bool
    ) -> None:
        self.problems: dict[ImageQuery, str] = {}
        self.logins: dict[tuple[str, ProjectName], RegistryCredentials] = {}
        self._lookup = lookup
        self._peers = peers
        self._offered = offered
        self._may_pull = may_pull
        self._deadline = trio.current_time() + REGISTRY_S
        self._results: dict[ImageQuery, Candidate | None] = {}
        self._remote: dict[bytes, Sequence[Candidate]] = {}
        self._locks: defaultdict[ImageQuery, trio.Lock] = defaultdict(trio.Lock)

    async def find(self, query: ImageQuery, previous: Previous, ticket: int = 0) -> Candidate | None:
        """Return the best candidate under the pull policy. Raises RuntimeFailedError if the engine fails."""
        local = await self._lookup.local(query, previous.pin, ticket)
        if local is not None and local.evidence is Evidence.BUILD:
            return local
        if query.pull is PullPolicy.ALWAYS:
            return await self.in_registry(query)
        known = previous.pin if local is None else local.pin
        if known.digest and not known.is_local:
            await self._check_access(query, known.digest)
            return local
        if local is not None and local.evidence is not Evidence.OWN_TAG:
            return local
        if not known.digest and query.pull is PullPolicy.MISSING and (found := await self.in_registry(query)):
            return found
        remote = await self._on_peers(ResolveTag(query=query, previous=previous.pin))
        newer = [one for one in (local, *remote) if one is not None and compare(previous, one) is Verdict.NEWER]
        return max(newer, key=lambda one: one.since_ms, default=local)

    async def _on_peers(self, request: ResolveTag) -> Sequence[Candidate]:
        """Ask every other node, once for all the services that share an image."""
        key = msgspec.msgpack.encode(request)
        async with self._locks[request.query]:
            if key not in self._remote:
                self._remote[key] = await self._peers.ask(self._peers.others(), request)
            return self._remote[key]

    async def _check_access(self, query: ImageQuery, digest: str) -> None:
        """Find out whether other nodes need the caller's login to pull an image that is resolved already."""
        reference = parse_reference(query.image)
        if reference.registry in self._offered and self._may_pull:
            with trio.move_on_at(self._deadline), suppress(OrcaError):
                await self._query_registry(query.at(digest), Depth.ACCESS)

    async def architectures(self, query: ImageQuery, digest: str) -> tuple[str, ...]:
        """Return the architectures for which the registry has `digest`; none if it cannot tell."""
        with trio.move_on_at(self._deadline), suppress(OrcaError):
            return (await self._query_registry(query.at(digest), Depth.ARCHITECTURES)).pin.architectures
        return ()

    async def in_registry(self, query: ImageQuery) -> Candidate | None:
        """Query the registry. If that fails, try through peers: they may have a route or login that this node lacks."""
        async with self._locks[query]:
            if query not in self._results:
                found = None
                self.problems[query] = f"its registry did not respond within {REGISTRY_S:g} s"
                try:
                    with trio.move_on_at(self._deadline):
                        found = await self._query_registry(query, Depth.PULL if self._may_pull else Depth.METADATA)
                except OrcaError as error:
                    if is_denial(error):
                        message = f"project {query.project} has no access to image {query.image}: {error.message}"
                        raise ForbiddenError(message, hint=error.hint) from error
                    self.problems[query] = error.message
                    peers = islice(self._peers.others(), REGISTRY_PEERS_MAX)
                    found = next(iter(await self._peers.ask(peers, ResolveInRegistry(query=query))), None)
                self._results[query] = found
            return self._results[query]

    async def _query_registry(self, query: ImageQuery, depth: Depth) -> Candidate:
        registry = parse_reference(query.image).registry
        result = await self._lookup.registry(query, self._offered.get(registry), depth=depth)
        if result.credentials is not None:
            self.logins[registry, query.project] = result.credentials
        return Candidate(pin=result.pin, evidence=Evidence.REGISTRY)
