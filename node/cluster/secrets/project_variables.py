"""Encrypt and decrypt the variables that a project has stored. Only a node with the data key can."""

import hashlib
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

import msgspec
from msgspec.structs import replace

from consensus.state.commands import EncryptedEntry, PutSecrets, PutServices
from consensus.state.queries.services.releases import services_of
from consensus.state.records.services import ServiceRecord
from node.cluster.secrets.encryption_interface import Vault
from node.core.secrets.credential_masking import MASK
from node.core.state.proposer import Proposer
from orca.errors import InvalidRequestError, PayloadTooLargeError
from orca.model.access.roles_and_ca_states import Author
from orca.model.ids import ProjectName, SecretId, StateRevision
from orca.model.images.pins import without_pin
from orca.model.secrets.references import SECRET_NAME, is_internal, split_secret_id
from orca.model.sources.variables import (
    STORED_BYTES_MAX,
    ProjectVariables,
    SetVariablesRequest,
    VariablesReply,
    variables_secret,
)

_COMMIT_NOTE: Final = re.compile(r"[0-9a-f]{7,64} .*")
"""The note of a push or a webhook. Earlier releases have recorded nothing else that tells their deploys apart."""


@dataclass(frozen=True)
class VariableStore:
    """Methods raise NotAvailableError on a worker."""

    proposer: Proposer
    vault: Vault

    def read(self, project: ProjectName, *, is_masked: bool) -> VariablesReply:
        """Return what a deploy of `project` needs to know before it reads its files."""
        state = self.proposer.state
        variables, version = self._present(project)
        own = [secret for secret in state.secrets if secret.startswith(f"{project}/") and not is_internal(secret)]
        readable = [] if is_masked else own  # a deployer can read each of them through a service
        return VariablesReply(
            variables=variables.masked(MASK) if is_masked else variables,
            version=version,
            is_masked=is_masked,
            secrets=tuple(sorted(split_secret_id(secret)[1] for secret in own)),
            from_git=tuple(record.id for record in services_of(state, project) if _is_from_git(record)),
            secret_digests={split_secret_id(secret)[1]: self._digest(secret) for secret in readable},
        )

    def _digest(self, secret: SecretId) -> str:
        record = self.proposer.state.secrets[secret]
        return hashlib.sha256(self.vault.open(record.id, record.key_version, record.ciphertext)).hexdigest()

    async def write(self, project: ProjectName, request: SetVariablesRequest, by: Author) -> None:
        """Replace the variables of `project` without a deploy. Raises OrcaError."""
        entry = replace(self._seal(project, request.variables), expected=request.version)
        await self.proposer.commit(PutSecrets(**self.proposer.stamp(by, request.request_id), entries=(entry,)))

    def attach(self, command: PutServices, wanted: Mapping[ProjectName, ProjectVariables]) -> PutServices:
        """Add the variables of a deploy to its command, so that a rejected deploy changes none. Raises OrcaError."""
        entries = list(command.secrets)
        versions = dict(command.secret_versions)
        for project, variables in wanted.items():
            present, version = self._present(project)
            if version and present == variables:
                versions[variables_secret(project)] = version
            else:
                entries.append(self._seal(project, variables))
        return replace(command, secrets=tuple(entries), secret_versions=versions)

    def _present(self, project: ProjectName) -> tuple[ProjectVariables, StateRevision]:
        record = self.proposer.state.secrets.get(variables_secret(project))
        if record is None:
            return ProjectVariables(), StateRevision(0)
        content = self.vault.open(record.id, record.key_version, record.ciphertext)
        return msgspec.json.decode(content, type=ProjectVariables), record.version

    def _seal(self, project: ProjectName, variables: ProjectVariables) -> EncryptedEntry:
        if not SECRET_NAME.fullmatch(project):
            raise InvalidRequestError(f"invalid project name {project[:80]!r}")
        content = msgspec.json.encode(variables)
        if len(content) > STORED_BYTES_MAX:
            raise PayloadTooLargeError(
                f"the variables of {project} have {len(content)} bytes; the limit is {STORED_BYTES_MAX}"
            )
        key_version, ciphertext = self.vault.seal(variables_secret(project), content)
        return EncryptedEntry(secret=variables_secret(project), key_version=key_version, ciphertext=ciphertext)


def _is_from_git(record: ServiceRecord) -> bool:
    """Return whether every deploy that the service remembers was that of a commit, or changed only its image."""
    deploys = []
    earlier = None
    for revision in record.revisions:
        written = without_pin(revision.spec)
        if revision.is_deploy and written != earlier:
            deploys.append(revision)
        earlier = written
    return bool(deploys) and all(_COMMIT_NOTE.fullmatch(revision.note) for revision in deploys)
