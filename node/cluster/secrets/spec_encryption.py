"""Encrypt the credentials of arriving specs, and of revisions that were stored in plain text.

What is recognized depends on the release and on the client, but an unchanged file must never replace a replica. So an
unchanged field always keeps its stored form, and that form changes only in place (`EncryptRevisions`).
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Final

import msgspec
import structlog
import trio

from consensus.state.commands.spec_credentials import EncryptedRevision, EncryptRevisions
from consensus.state.records.services import RevisionRecord
from node.cluster.secrets.spec_credentials import SpecCredentials, stored_revisions, stored_specs
from node.core.secrets.credential_masking import MASK, KnownValues, ciphertexts_in, fits_mask
from node.core.state.proposer import Proposer
from node.core.tasks.wakeup import Wakeup
from orca.errors import OrcaError
from orca.model.ids import ProjectName, ServiceId
from orca.model.secrets.credential_rules import is_external_credential
from orca.model.spec.service import ServiceSpec
from orca.model.spec.texts import TextField, replace_texts, text_fields

_log = structlog.get_logger("orca.secrets")
POLL_S: Final = 1.0
RETRY_S: Final = 10.0
RECHECK_S: Final = 30.0
"""A node can become responsible without a signal, when another one only falls silent."""
KEY_SPREAD_S: Final = 2.0
"""Time for workers to fetch a new key before the specs of their running replicas need it."""
_BATCH_BYTES: Final = 512 * 1024


class SpecEncryption:
    """`is_responsible` returns whether this is the one node that should encrypt the specs of earlier releases.

    `declared` values are those that a client recognized by their origin.
    """

    def __init__(self, proposer: Proposer, credentials: SpecCredentials, is_responsible: Callable[[], bool]) -> None:
        self._proposer = proposer
        self._credentials = credentials
        self._is_responsible = is_responsible

    async def for_deploy(self, specs: Sequence[ServiceSpec], declared: Collection[str]) -> tuple[ServiceSpec, ...]:
        """Return `specs` as they are stored, and encrypt their values in earlier revisions too. Idempotent."""
        encrypted: dict[ServiceId, ServiceSpec] = {}
        for project in dict.fromkeys(spec.project for spec in specs):
            arriving = [spec for spec in specs if spec.project == project]
            known = await self.known(project, arriving, declared)
            await self._encrypt_revisions(project, await self._exposed_revisions(project, known), known)
            arriving = [self._with_stored_fields(spec) for spec in arriving]
            encrypted |= {spec.id: spec for spec in await self._encrypt(project, arriving, known)}
        return tuple(encrypted[spec.id] for spec in specs)

    async def for_plan(self, specs: Sequence[ServiceSpec]) -> tuple[ServiceSpec, ...]:
        """Return `specs` in a form that can be compared with the stored ones. New values stay in plain text."""
        for project in {spec.project for spec in specs}:
            await self._credentials.load_keys(ciphertexts_in(stored_specs(self._proposer.state, project)))
        return tuple(map(self._with_stored_fields, specs))

    def assume_unchanged(self, spec: ServiceSpec) -> tuple[ServiceSpec, list[str]]:
        """Like `for_plan`, but the result cannot confirm a guessed value. Also return the fields not compared."""
        record, masker = self._proposer.state.services.get(spec.id), self._credentials.masker(spec.project)
        stored = {} if record is None else {field.path: field for field in text_fields(record.spec)}
        assumed = []

        def choose(field: TextField) -> tuple[str, ...]:
            old = stored.get(field.path)
            if old is None or (masked := masker.mask_field(old)) == old.texts or not fits_mask(field.texts, masked):
                return field.texts
            assumed.append(field.path)
            return old.texts

        return replace_texts(spec, choose), assumed

    async def known(
        self, project: ProjectName, arriving: Sequence[ServiceSpec] = (), declared: Collection[str] = ()
    ) -> KnownValues:
        """Return the stored and the arriving credentials of `project`."""
        specs = [*stored_specs(self._proposer.state, project), *arriving]
        values = await self._ciphertexts_by_value(project, specs)
        names = {name for spec in arriving for name, value in spec.env.items() if value in declared}
        earlier = [(name, spec.env[name]) for spec in specs for name in names & spec.env.keys()]
        replaced = [value for name, value in earlier if is_external_credential(name, value)]
        return await trio.to_thread.run_sync(KnownValues, specs, (*values, *declared, *replaced))

    async def run(self, decided: Wakeup) -> None:
        """Encrypt what earlier releases stored in plain text, until cancelled. `decided` signals state changes."""
        checked: dict[ProjectName, list[ServiceSpec]] = {}
        checked_at = None
        while True:
            heard = decided.count
            has_failed = False
            state = self._proposer.state
            if state.plan_revision != checked_at and self._is_responsible():
                checked_at, present = state.plan_revision, dict[ProjectName, list[ServiceSpec]]()
                for record in state.services.values():
                    present.setdefault(record.spec.project, []).append(record.spec)
                for project in [name for name, specs in present.items() if checked.get(name) != specs]:
                    try:
                        await self.encrypt_project(project)
                    except OrcaError as error:
                        _log.warning("failed to encrypt stored credentials", project=project, reason=error.message)
                        del present[project]
                        checked_at = None
                        has_failed = True
                        await trio.sleep(RETRY_S)
                checked = present

            await trio.sleep(POLL_S)
            if not has_failed:
                await decided.wait(heard, RECHECK_S)

    async def encrypt_project(self, project: ProjectName) -> None:
        """Encrypt the credentials that the revisions of `project` have in plain text."""
        known = await self.known(project)
        if await self._exposed_revisions(project, known):
            await self._credentials.keys.current()
            await trio.sleep(KEY_SPREAD_S)
            await self._encrypt_revisions(project, await self._exposed_revisions(project, known), known)

    def _with_stored_fields(self, spec: ServiceSpec) -> ServiceSpec:
        def identity(field: TextField) -> tuple[str, ...]:
            return field.path, *(self._credentials.decrypt(spec.project, text) for text in field.texts)

        record = self._proposer.state.services.get(spec.id)
        revisions = () if record is None else record.revisions
        newest_first = dict.fromkeys(field for old in reversed(revisions) for field in text_fields(old.spec))
        stored = {identity(field): field.texts for field in reversed(newest_first)}
        return replace_texts(spec, lambda field: stored.get(identity(field), field.texts))

    async def _ciphertexts_by_value(self, project: ProjectName, specs: Sequence[ServiceSpec]) -> dict[str, str]:
        ciphertexts = await trio.to_thread.run_sync(ciphertexts_in, specs)
        await self._credentials.load_keys(ciphertexts)
        return {self._credentials.decrypt(project, ciphertext): ciphertext for ciphertext in ciphertexts}

    async def _encrypt(
        self, project: ProjectName, specs: Sequence[ServiceSpec], known: KnownValues
    ) -> Sequence[ServiceSpec]:
        if not await trio.to_thread.run_sync(lambda: any(_is_exposed(spec, known) for spec in specs)):
            return specs
        version = await self._credentials.keys.current()
        existing = await self._ciphertexts_by_value(project, stored_specs(self._proposer.state, project))

        def ciphertext(value: str) -> str:
            return existing.get(value) or self._credentials.encrypt(project, value, version)

        return await trio.to_thread.run_sync(lambda: [_replace_values(spec, known, ciphertext) for spec in specs])

    async def _exposed_revisions(self, project: ProjectName, known: KnownValues) -> list[RevisionRecord]:
        revisions = stored_revisions(self._proposer.state, project)
        return await trio.to_thread.run_sync(lambda: [old for old in revisions if _is_exposed(old.spec, known)])

    async def _encrypt_revisions(
        self, project: ProjectName, revisions: Sequence[RevisionRecord], known: KnownValues
    ) -> None:
        specs = await self._encrypt(project, [old.spec for old in revisions], known)
        encrypted = [
            EncryptedRevision(revision=old.revision, created_at_ms=old.at_ms, template=old.template, spec=spec)
            for old, spec in zip(revisions, specs, strict=True)
        ]
        for batch in _batches(encrypted):
            at_ms = self._proposer.clock.wall()
            await self._proposer.commit(EncryptRevisions(at_ms=at_ms, service=batch[0].spec.id, revisions=batch))


def _replace_values(spec: ServiceSpec, known: KnownValues, replacement: Callable[[str], str]) -> ServiceSpec:
    """Repeat until nothing is found, because a replacement can turn the text next to it into a whole word."""

    def change(field: TextField) -> tuple[str, ...]:
        while field.is_for_replica and (texts := known.replace_in(field, replacement)) != field.texts:
            field = field._replace(texts=texts)
        return field.texts

    return replace_texts(spec, change)


def _is_exposed(spec: ServiceSpec, known: KnownValues) -> bool:
    return _replace_values(spec, known, lambda _: MASK) != spec


def _batches(revisions: Sequence[EncryptedRevision]) -> Iterator[tuple[EncryptedRevision, ...]]:
    """Group revisions by service, within the size limit of a command."""
    batch, batch_bytes = list[EncryptedRevision](), 0
    for revision in revisions:
        size_bytes = len(msgspec.msgpack.encode(revision))
        if batch and (batch[0].spec.id != revision.spec.id or batch_bytes + size_bytes > _BATCH_BYTES):
            yield tuple(batch)
            batch, batch_bytes = [], 0
        batch.append(revision)
        batch_bytes += size_bytes
    if batch:
        yield tuple(batch)
