"""Encrypt, decrypt and mask the credentials within specs.

Each credential is replaced by its ciphertext where it stands. The state therefore has no plain text to leak, and
rollbacks, deploy jobs and scheduled runs, which copy specs, need to know nothing about credentials.

Equal values in a project have equal ciphertexts, because the nonce is a keyed hash of the value. Specs can still be
compared by value. A ciphertext is bound to its project.

Previews, rehearsals and automatic updates deploy stored specs again, and get them from `reveal_for_deploy`:

1. The specs are decrypted first, because a ciphertext of one project is useless in another, and a deploy rejects it.
2. The deploy lists every value that was decrypted. A node recognizes only some credentials by itself, and the others
   were declared by the user's files. Unless they are listed again, a preview would store them as plain text.
3. The result has credentials in plain text. It goes only to the node's own deploy or plan, never into a response.
"""

import base64
import contextlib
import hmac
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from consensus.state.cluster import ClusterState
from consensus.state.records.services import RevisionRecord
from node.cluster.pki.envelope_encryption import NONCE_BYTES, decrypt_content, encrypt_content
from node.cluster.secrets.credential_keys import CredentialKeys
from node.core.secrets.credential_masking import CIPHERTEXT, KnownValues, ciphertexts_in
from orca.errors import NotAvailableError
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import ProjectName, ServiceId, split_service_id
from orca.model.images.pins import without_pin
from orca.model.spec.service import ServiceSpec
from orca.model.spec.texts import replace_texts

_PURPOSE = "credential"  # associated data: never change it


class _Cached(NamedTuple):
    plan_revision: int
    specs: list[ServiceSpec]
    values: KnownValues


class SpecCredentials:
    """Works on every node, including workers and nodes without a quorum."""

    def __init__(self, state: Callable[[], ClusterState], keys: CredentialKeys) -> None:
        self._state = state
        self.keys = keys
        self._known: dict[ProjectName, _Cached] = {}

    def encrypt(self, project: ProjectName, value: str, version: int) -> str:
        """Return the text that stands for `value` in a stored spec."""
        key, plain = self.keys.get(version), value.encode()
        nonce = hmac.digest(_subkey(key, b"nonce"), f"{project}/{value}".encode(), "sha256")[:NONCE_BYTES]
        content = encrypt_content(
            _subkey(key, b"content"), plain, purpose=_PURPOSE, subject=project, version=version, nonce=nonce
        )
        return f"\0{version}.{base64.urlsafe_b64encode(content).decode()}\0"

    def decrypt(self, project: ProjectName, text: str) -> str:
        """Return `text` with its credentials in plain text. Raises NotAvailableError unless their keys are loaded."""

        def value_of(version: int, content: str) -> str:
            key, sealed = _subkey(self.keys.get(version), b"content"), base64.urlsafe_b64decode(content)
            return decrypt_content(key, sealed, purpose=_PURPOSE, subject=project, version=version).decode()

        return CIPHERTEXT.sub(lambda found: value_of(int(found["version"]), found["content"]), text)

    async def load_keys(self, texts: Iterable[str]) -> None:
        """Load the keys that `texts` need. Raises NotAvailableError."""
        await self.keys.load({int(found["version"]) for text in texts for found in CIPHERTEXT.finditer(text)})

    async def request_keys(self) -> list[bytes]:
        """Return the keys for the digests of requests that this node can get, newest first."""
        keys = []
        with contextlib.suppress(NotAvailableError):  # a lost key must not block the changes that repair a cluster
            await self.keys.current()
        for version in range(max(self._state().data_keys, default=0), 0, -1):
            with contextlib.suppress(NotAvailableError):
                keys.append(_subkey(self.keys.get(version), b"request"))
        return keys

    async def reveal(self, spec: ServiceSpec) -> ServiceSpec:
        """Return a stored spec as it was deployed. Raises NotAvailableError."""
        await self.load_keys(ciphertexts_in((spec,)))
        return replace_texts(spec, lambda field: tuple(self.decrypt(spec.project, text) for text in field.texts))

    async def reveal_text(self, project: ProjectName, text: str) -> str:
        """Like `reveal`, for one field."""
        await self.load_keys((text,))
        return self.decrypt(project, text)

    async def reveal_for_deploy(self, project: ProjectName, stored: Sequence[ServiceSpec]) -> DeployRequest:
        """Return a deploy of the `stored` specs of `project` as their author wrote them. Raises NotAvailableError."""
        specs = []
        for spec in stored:
            written = without_pin(spec.as_written())
            specs.append(await self.reveal(written))

        # `keep_images` marks an edit, which resolves no tag again and approves no destination.
        return DeployRequest(specs=tuple(specs), credentials=self._values_in(project, stored), keep_images=True)

    def _values_in(self, project: ProjectName, specs: Iterable[ServiceSpec]) -> tuple[str, ...]:
        """Return the credentials in stored `specs`. Raises NotAvailableError without their keys."""
        return tuple(self.decrypt(project, text) for text in ciphertexts_in(specs))

    def known(self, project: ProjectName) -> KnownValues:
        """Return the credentials in all revisions of `project`. Raises NotAvailableError without their keys."""
        state, cached = self._state(), self._known.get(project)
        if cached is not None and cached.plan_revision == state.plan_revision:
            return cached.values
        specs = stored_specs(state, project)
        if cached is not None and (cached.specs == specs or not specs):  # the logs of a removed project remain
            values = cached.values
        else:
            values = KnownValues(specs, self._values_in(project, specs))
        if specs or cached:
            self._known[project] = _Cached(state.plan_revision, specs, values)
        return values

    def masker(self, project: ProjectName) -> KnownValues:
        """Like `known`, but never fails. That is enough for specs, whose ciphertexts are masked without a key."""
        with contextlib.suppress(NotAvailableError):
            return self.known(project)
        return KnownValues(stored_specs(self._state(), project))

    def mask_text(self, service: ServiceId | None, text: str) -> str:
        """Mask the credentials in a message about `service`."""
        return self.masker(split_service_id(service)[0]).mask_text(text) if service and text else text


def stored_specs(state: ClusterState, project: ProjectName) -> list[ServiceSpec]:
    """Return the specs of all retained revisions of `project`."""
    return [revision.spec for revision in stored_revisions(state, project)]


def stored_revisions(state: ClusterState, project: ProjectName) -> list[RevisionRecord]:
    """Return the retained revisions of `project`, oldest first for each service, including removed services."""
    prefix = f"{project}/"
    histories = [former.revisions for former in state.former_services.get(project, ())]
    histories += [record.revisions for service, record in state.removed.items() if service.startswith(prefix)]
    histories += [record.revisions for record in state.service_table.of_projects(project)]
    return [revision for history in histories for revision in history]


def _subkey(key: bytes, use: bytes) -> bytes:
    return hmac.digest(key, use, "sha256")
