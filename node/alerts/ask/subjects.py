"""Resolve the names and descriptions in a question to services, replicas, nodes and other things. No I/O."""

import difflib
from collections.abc import Collection, Mapping, Sequence

import msgspec

from node.alerts.ask.service_terms import DESCRIPTIONS, described_services
from orca.model.ids import AllocationId, NodeId, SecretId, ServiceId, display_name, split_service_id
from orca.model.references.mentions import dependencies_of
from orca.model.services.run_names import owner_of
from orca.model.services.views import ServiceView
from orca.model.spec.service import MountKind, ServiceSpec


class KnownNames(msgspec.Struct, frozen=True, kw_only=True):
    """The names that a question may use: the nodes, and what the caller can see."""

    services: tuple[ServiceView, ...] = ()
    nodes: Mapping[str, NodeId | None] = {}
    specs: Mapping[ServiceId, ServiceSpec] = {}
    secrets: tuple[SecretId, ...] = ()
    removed: tuple[ServiceId, ...] = ()


class NameIndex:
    """Everything that can be named, by lower-case name. Where names collide, a service comes first."""

    def __init__(self, known: KnownNames) -> None:
        self._known = known
        self._views = {one.id: one for one in known.services}
        self.nodes = {name.casefold(): name for name in known.nodes}
        self.nodes.update({node.casefold(): name for name, node in known.nodes.items() if node is not None})
        self.replicas: dict[str, tuple[ServiceId, AllocationId]] = {}
        self.domains: dict[str, list[ServiceId]] = {}
        self._projects: dict[str, list[ServiceId]] = {}
        for one in known.services:
            self._add(one)
        self._exact = _by_name([one.id for one in known.services])
        self._described = described_services(known.specs, known.services)
        removed = _by_name([one for one in known.removed if one not in self._views])
        others = {name: found for name, found in (removed | self._described).items() if name not in self.nodes}
        self.services = others | self.domains | self._projects | self._exact
        self.volumes: dict[str, list[ServiceId]] = {}
        for spec in known.specs.values():
            for name in [one.source.casefold() for one in spec.mounts if one.kind is MountKind.VOLUME]:
                for text in (name, f"{spec.project}/{name}"):
                    if not (text in self.services or text in self.nodes or text == "data"):
                        self.volumes.setdefault(text, []).append(spec.id)
        self.services |= self.volumes
        self.secrets: dict[str, list[SecretId]] = {}
        for secret in known.secrets:
            for text in (secret.casefold(), secret.casefold().rpartition("/")[2]):
                if text not in self.services and text not in self.nodes:
                    self.secrets.setdefault(text, []).append(secret)

    def _add(self, view: ServiceView) -> None:
        if owner_of(view.id) == view.id:
            self._projects.setdefault(view.project, []).append(view.id)
        for domain in dict.fromkeys(one.domain.casefold() for one in view.routes if one.domain):
            self.domains.setdefault(domain, []).append(view.id)
        for replica in view.allocations:
            self.replicas[replica.id] = view.id, replica.id
            if replica.desired.value == "running":
                self.replicas[f"{display_name(view.id)}.{replica.slot + 1}".casefold()] = view.id, replica.id

    def has(self, word: str) -> bool:
        """Return whether `word` names something."""
        return word in self.services or word in self.replicas or word in self.nodes or word in self.secrets

    def near(self, word: str, similarity: float = 0.6) -> list[str]:
        """Return the names similar to `word`."""
        return difflib.get_close_matches(word, [*self.services, *self.nodes], n=3, cutoff=similarity)

    def with_stem(self, word: str) -> str:
        """Return the service that is named after `word`, as `mailer` is after "mail" or "emails"; or ""."""
        stem = word.removesuffix("s")
        stems = (stem, "mail") if stem == "email" else (stem,)
        names = (root + ending for root in stems for ending in ("", "s", "r", "er", "-worker", "-api", "-service"))
        return next((name for name in names if name in self._exact), "")

    def is_project(self, word: str) -> bool:
        """Return whether `word` means a project."""
        return word in self._projects and word not in self._exact

    def resolve(self, named: Sequence[str], after_article: Collection[str]) -> dict[str, list[ServiceId]]:
        """Return the services that each word means, failing ones first; none for a description that fits nothing.

        The words narrow each other, as in "the database of shop", "api's cache" or "postgres on n2".
        """
        found = {word: self._candidates(word, word in after_article) for word in named if word in self.services}
        found |= {word: [self.replicas[word][0]] for word in named if word in self.replicas}
        projects = [word for word in found if self.is_project(word)]
        nodes = [self._known.nodes[self.nodes[word]] for word in named if word in self.nodes]
        for word in [one for one in found if one not in projects]:
            within = [one for one in found[word] if split_service_id(one)[0] in projects]
            if within or (projects and word in DESCRIPTIONS):
                found[word] = within
            there = [one for one in found[word] if self._runs_on(one, nodes)]
            found[word] = there or found[word]
        own = [one for word, services in found.items() if word not in projects for one in services]
        found = {word: ones for word, ones in found.items() if word not in projects or set(ones).isdisjoint(own)}
        for word in [one for one in found if one in DESCRIPTIONS and len(found[one]) > 1]:
            anchors = [ones[0] for other, ones in found.items() if other != word and len(ones) == 1]
            found[word] = self._belonging_to(anchors, found[word])
        return {word: sorted(ones, key=self._looks_well) for word, ones in found.items()}

    def _candidates(self, word: str, has_article: bool) -> list[ServiceId]:
        """`db` is the service of that name, but "the db" is any database."""
        more = self._described.get(word, []) if has_article else []
        return list(dict.fromkeys([*self.services[word], *more, *self._projects.get(word, [])]))

    def _runs_on(self, service: ServiceId, nodes: Collection[NodeId | None]) -> bool:
        return service in self._views and any(one.node in nodes for one in self._views[service].allocations)

    def _belonging_to(self, anchors: list[ServiceId], candidates: list[ServiceId]) -> list[ServiceId]:
        specs = self._known.specs
        for anchor in anchors:
            if anchor in candidates:
                return [anchor]
            siblings = [
                specs[one] for one in candidates if one in specs and specs[one].project == split_service_id(anchor)[0]
            ]
            if siblings and anchor in specs:
                return list(dependencies_of(specs[anchor], siblings, (), ())) or [one.id for one in siblings]
        return candidates

    def _looks_well(self, service: ServiceId) -> bool:
        view = self._views.get(service)
        if view is None or view.degraded or view.is_stopped or (view.postgres and view.postgres.problem):
            return False
        return view.is_job or view.ready >= view.replicas


def _by_name(services: Sequence[ServiceId]) -> dict[str, list[ServiceId]]:
    found: dict[str, list[ServiceId]] = {}
    for one in services:
        for text in (one, split_service_id(one)[1]):
            found.setdefault(text.casefold(), []).append(one)
    return found
