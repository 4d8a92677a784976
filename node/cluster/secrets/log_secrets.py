"""Find a project's secrets in the output of its replicas. Any service may log one, as a proxy does with a URL.

A member decrypts them all. A worker gets only the secrets of its own replicas, so it sends the text to a member, which
responds with the places to mask. Only whole values and their words are found in that way. A worker can therefore test a
guess, but cannot learn how close it was, and may ask only about the projects that it runs.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import chain
from typing import Final, NamedTuple

import msgspec
import trio

from consensus.state.cluster import ClusterState
from consensus.state.queries.secrets.own_secrets import public_id
from consensus.state.queries.secrets.pins import secret_names
from consensus.state.records.secrets import SecretRecord
from consensus.state.schema_changes import SchemaChange
from node.cluster.secrets.encryption_interface import Vault
from node.cluster.secrets.resolver import WITHHELD, SecretValues
from node.cluster.secrets.spec_credentials import stored_specs
from node.core.secrets.credential_masking import MASK, KnownValues
from node.core.secrets.joined_lines import FindMasks, Mask
from node.core.secrets.redaction import CUT, SecretSearch
from node.mesh.driver import Mesh
from node.mesh.message_decoder import reader
from node.mesh.rpc import Rpc, ask_any
from node.mesh.stream_purpose import Purpose
from orca.errors import ForbiddenError, NotAvailableError, StoreCorruptError
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.ids import AllocationId, NodeId, ProjectName, StateRevision, split_service_id
from orca.model.secrets.credential_rules import Span
from orca.model.secrets.references import is_internal, secret_id, split_secret_id

_TIMEOUT_S: Final = 3.0
_REQUEST_CHARACTERS: Final = 2**19
_OVERLAP_CHARACTERS: Final = 2**17
"""Two requests for one text share this much, so that one of them has the whole of a secret."""


class FindRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Asks where `text` has secrets of `project`, once the member's state has reached `revision`."""

    project: ProjectName
    revision: StateRevision
    text: str


class FindResponse(msgspec.Struct, frozen=True, kw_only=True):
    """The start and the end of each secret, in characters."""

    spans: list[Span]


read_request: Final = reader(msgspec.msgpack.Decoder(FindRequest), "request to find secrets", is_secret=True)
read_response: Final = reader(msgspec.msgpack.Decoder(FindResponse), "places of secrets")


class _ProjectSecrets(NamedTuple):
    """A project's `records` at `revision` of the state. There is no `search` if this node cannot decrypt them."""

    revision: StateRevision
    records: list[SecretRecord]
    search: SecretSearch | None


def may_find_secrets(state: ClusterState, node: NodeId, project: ProjectName) -> bool:
    """Return whether `node` may learn where a text has the secrets of `project`."""
    record = state.nodes.get(node)
    if record is not None and record.role is NodeRole.MEMBER:
        return True
    kept = (entry.replica for service in state.service_table.of_projects(project) for entry in service.kept)
    replicas = chain(state.allocation_table.of_node(node).values(), kept)
    return any(replica.node == node and split_service_id(replica.service)[0] == project for replica in replicas)


class LogSecrets:
    """`rpc` is the client and the server. `members` returns the other live nodes that have the data key."""

    def __init__(
        self,
        state: Callable[[], ClusterState],
        vault: Vault,
        values: SecretValues,
        mesh: Mesh,
        members: Callable[[], Iterable[NodeId]],
    ) -> None:
        self._state = state
        self._vault = vault
        self._values = values
        self._members = members
        self._projects: dict[ProjectName, _ProjectSecrets] = {}
        self.rpc = Rpc(mesh, Purpose.LOG_SECRETS, self._respond, read_request, read_response, timeout_s=_TIMEOUT_S)

    async def finder(self, project: ProjectName, allocation: AllocationId | None) -> FindMasks:
        """Return what finds the project's secrets and credentials, and the values that `allocation` was given.

        It keeps those values, which this node forgets when it removes the replica.
        """
        given = () if allocation is None else await self._values.given_to(allocation)
        own_search = SecretSearch(given) if given else None

        async def find(text: str) -> list[Mask] | None:
            try:
                credentials = self._values.credentials_of(project)
            except NotAvailableError:
                return [Mask(0, len(text), WITHHELD)]
            if given is None:
                return [Mask(0, len(text), WITHHELD)]

            spans = await self._find_project_secrets(project, text)
            if spans is None and own_search is None and not credentials.values:
                return None
            others = await trio.to_thread.run_sync(_find_own_values, text, own_search, credentials)
            return [Mask(*span) for span in spans or ()] + others

        return find

    async def _find_project_secrets(self, project: ProjectName, text: str) -> list[Span] | None:
        secrets = self._secrets_of(project)
        if not secrets.records:
            return None
        if secrets.search is not None:
            return await trio.to_thread.run_sync(_find_in_lines, text, secrets.search)
        if self._state().schema < SchemaChange.LOG_SECRETS:
            return None

        spans = []
        for start in range(0, len(text), _REQUEST_CHARACTERS):
            part = text[start : start + _REQUEST_CHARACTERS + _OVERLAP_CHARACTERS]
            response = await self._ask_a_member(FindRequest(project=project, revision=_last_change(secrets), text=part))
            spans += [(start + span_start, start + span_end) for span_start, span_end in response.spans]
        return spans

    async def _ask_a_member(self, request: FindRequest) -> FindResponse:
        def explain(reasons: list[str]) -> str:
            reason = "; ".join(reasons) or "no node with the data key is alive"
            return f"cannot mask the secrets of {request.project}: {reason}"

        _, response = await ask_any(self._members(), lambda node: self.rpc.call(node, request), explain)
        return response

    async def _respond(self, peer: NodeId, request: FindRequest) -> FindResponse:
        if not may_find_secrets(self._state(), peer, request.project):
            raise ForbiddenError(f"{peer} runs no replica of {request.project}")
        if self._state().revision < request.revision:
            raise NotAvailableError("it does not have the latest secret yet")
        search = self._secrets_of(request.project).search
        if search is None:
            raise NotAvailableError("it cannot decrypt them")
        return FindResponse(spans=await trio.to_thread.run_sync(_find_in_lines, request.text, search))

    def _secrets_of(self, project: ProjectName) -> _ProjectSecrets:
        state = self._state()
        known = self._projects.pop(project, None)
        is_current = known is not None and known.revision == state.revision
        records = known.records if known is not None and is_current else _records_of(state, project)

        search = known.search if known is not None and known.records == records else None
        if search is None:
            with suppress(NotAvailableError):
                search = SecretSearch(self._decrypted(records))
        secrets = _ProjectSecrets(state.revision, records, search)
        if records:
            self._projects[project] = secrets
        return secrets

    def _decrypted(self, records: list[SecretRecord]) -> Iterator[str]:
        for record in records:
            with suppress(StoreCorruptError):  # no replica can have got it either
                yield self._vault.open(record.id, record.key_version, record.ciphertext).decode(errors="replace")


def _records_of(state: ClusterState, project: ProjectName) -> list[SecretRecord]:
    """Return every stored version of the project's secrets, and of the cluster-wide ones that it refers to."""
    cluster_wide = {secret_id(None, name) for spec in stored_specs(state, project) for name in secret_names(spec)}
    records = []
    for record in (*state.secrets.values(), *state.secret_versions.values()):
        is_own = split_secret_id(public_id(record.id))[0] == project
        if (is_own or record.id in cluster_wide) and not is_internal(record.id):
            records.append(record)
    return records


def _last_change(secrets: _ProjectSecrets) -> StateRevision:
    return StateRevision(max(record.version for record in secrets.records))


def _lines_of(text: str) -> Iterator[tuple[int, str]]:
    """Yield the offset and the text of each line. Decoding the escapes of one is far quicker than of all."""
    offset = 0
    for line in text.split("\n"):
        yield offset, line
        offset += len(line) + 1


def _find_in_lines(text: str, search: SecretSearch) -> list[Span]:
    if not search.may_find(text):
        return []
    return [(offset + start, offset + end) for offset, line in _lines_of(text) for start, end in search.spans(line)]


def _find_own_values(text: str, given: SecretSearch | None, credentials: KnownValues) -> list[Mask]:
    """Find the values that this node has in any case: those of its replica, and the project's credentials."""
    masks = []
    if given is not None and (given.may_find(text) or CUT in text):
        for offset, line in _lines_of(text):
            masks += [Mask(offset + start, offset + end) for start, end in given.spans(line, finds_truncated=True)]
    if credentials.may_find(text):
        for offset, line in _lines_of(text):
            masks += [Mask(offset + start, offset + end, MASK) for start, end in credentials.text_spans(line)]
    return masks
