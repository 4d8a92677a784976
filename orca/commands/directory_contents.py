"""Decide what a deploy sends to one directory of its project. Blocks; call it from a thread.

Tracked files go with every revision. Untracked ones go only to a new directory, and only with the user's consent.
"""

import os
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import cached_property, partial
from pathlib import Path
from typing import IO, Final

from msgspec.structs import replace

from orca.commands import local_files
from orca.commands.local_files import LocalFile, Parts
from orca.commands.spooled_blob import SpooledBlob
from orca.errors import InvalidRequestError, PayloadTooLargeError
from orca.git.tracked_files import TrackedFiles
from orca.model.ids import BlobDigest
from orca.model.sources.directories import NO_FILES, Checkout, Permissions, ProjectDirectory, Seed
from orca.model.sources.sent_files import Manifest, decode_manifest, encode_manifest
from orca.model.units import format_bytes

_NAMES_SHOWN: Final = 5
_MOVE_AWAY: Final = "move them away for this deploy"


@dataclass
class Contents:
    """What a deploy gets for one directory. `files` has the blob for each path in it that is mounted."""

    seed: Seed | None = None
    files: dict[str, BlobDigest] = field(default_factory=dict)
    blobs: dict[BlobDigest, SpooledBlob] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)
    harm: str = ""

    def add_blob(self, pack: Callable[[IO[bytes]], None]) -> BlobDigest:
        """Have the deploy upload what `pack` writes."""
        blob = SpooledBlob(pack)
        self.blobs[blob.digest] = blob
        return blob.digest


@dataclass
class LocalDirectory:
    """The directory or file at `root`, which the service file at `where` calls `written`, and its `place` on a node.

    `mounted` are the paths in it that services mount. The `env_files` are untracked outside a repository. A single
    file that `has_bundle` is not data yet, so it is sent even if it is untracked.
    """

    root: Path
    where: str
    written: str
    place: ProjectDirectory
    mounted: Collection[str]
    tracked: TrackedFiles
    env_files: Collection[Path] = ()
    has_bundle: bool = False

    def contents(self, *, is_seeded: bool, is_plan: bool) -> Contents:
        """Return what to send. A new directory `is_seeded` with all of its files. Raises OrcaError."""
        contents = Contents()
        seed = self._seed(contents, is_plan=is_plan) if is_seeded else Seed()
        checkout = self._checkout(contents)
        if not is_seeded and not self.has_bundle:
            contents.warnings += self._unsent_warnings(are_tracked_sent=checkout is not None)
        if is_seeded or checkout is not None:
            contents.seed = Seed(digest=seed.digest, archive=seed.archive, checkout=checkout)
        return contents

    def _seed(self, contents: Contents, *, is_plan: bool) -> Seed:
        try:
            files = local_files.within_limit(local_files.walk(self.root))
            untracked = [file for file in files if self._is_untracked(file)]
            digest = local_files.seed_digest(untracked)
            archive = None if is_plan else contents.add_blob(partial(local_files.pack_seed, files))
        except OSError as error:
            message = f"{self._name} is new, and its files cannot be sent: {error.filename}: {error.strerror}"
            raise InvalidRequestError(message, hint=f"make them readable, or {_MOVE_AWAY}") from error
        except PayloadTooLargeError as error:
            hint = f"copy it to {self.place.path} on one server, for example with rsync; or {self._start_without}"
            raise PayloadTooLargeError(f"{self._name} is new, and {error.message}", hint=hint) from error

        if untracked:
            contents.harm = (
                f"sends untracked files to the new {self.written} ({_amount(untracked)}): {self._listed(untracked)}; "
                f"{self._start_without}"
            )
        if not self.has_bundle:
            contents.warnings.append(
                f"{self._name} is new, and starts in {self.place.path} with what is here ({_amount(files)}); "
                "later deploys update only its tracked files"
            )
        return Seed(digest=digest or NO_FILES, archive=archive)

    def _checkout(self, contents: Contents) -> Checkout | None:
        """Add the tracked files to `contents`. Return None if this deploy has no say in them."""
        # Outside a repository, nothing tells a directory that was deleted from one that this copy never had.
        if not self._is_in_git and not os.path.lexists(self.root):
            return None
        try:
            near = list(local_files.walk(self.root, self._has_tracked_files))
            files = local_files.within_limit(file for file in near if self.has_bundle or self._is_tracked(file))
            if self._earlier_file is not None and not files:
                return None  # a node that has not got the file yet still needs it
            manifest = self._manifest(files)
            manifests = self._add_archives(contents, manifest)
        except (OSError, PayloadTooLargeError) as error:
            if not self._is_in_git and not self.place.sent:
                return None  # this is data, such as a database that only its own user can read
            raise self._unsendable(error) from error

        is_first = bool(manifests) and not self.place.sent and not self.place.is_new
        mounted = (tuple(filter(None, path.split("/"))) for path in self.mounted)
        return Checkout(
            name=self.written,
            manifests=manifests,
            equals_seed=is_first and self._equals_seed(files),
            permissions=local_files.notable_permissions(near, mounted),
        )

    def _manifest(self, files: Sequence[LocalFile]) -> Manifest:
        if self.has_bundle and files:
            return self._manifest_of_file(files[0])
        described = local_files.describe(files, is_from_git=self._is_in_git)
        released: set[bytes] = set()
        gone: set[bytes] = set()
        for below, earlier in self._earlier.items():
            prefix = os.fsencode(below) + b"/" if below else b""
            released.update((prefix + path).rstrip(b"/") for path in earlier.released)
            # What counted as tracked only for want of a repository may well be data.
            was_only_assumed = self._is_in_git and not earlier.is_from_git
            (released if was_only_assumed else gone).update((prefix + path).rstrip(b"/") for path in earlier.files)

        # `git rm --cached` takes a file out of git's care, and does not mean that production can do without it.
        paths = {self.root / os.fsdecode(path): path for path in gone - described.keys()}
        released.update(path for full, path in paths.items() if os.path.lexists(full) and not full.is_dir())
        released.update(paths[full] for full in self.tracked.ignored(self.root, paths))
        still_released = tuple(sorted(released - described.keys()))
        return Manifest(files=described, released=still_released, is_from_git=self._is_in_git)

    def _manifest_of_file(self, file: LocalFile) -> Manifest:
        is_from_git = self._is_in_git and self._is_tracked(file)
        permissions = Permissions(uid=file.status.st_uid, gid=file.status.st_gid, mode=file.status.st_mode & 0o777)
        first = None if self._earlier_file is None else self._earlier_file.first_permissions
        if first is not None:  # or each checkout would make another release of the same file
            permissions = first if is_from_git else replace(first, mode=permissions.mode)
        described = local_files.describe([file], is_from_git=is_from_git)
        return Manifest(files=described, is_from_git=is_from_git, first_permissions=permissions)

    def _add_archives(self, contents: Contents, whole: Manifest) -> dict[BlobDigest, bytes]:
        """Give each mounted path its own blob, so that an edit replaces only the replicas that see it."""
        manifests = {}
        for below in sorted(self.mounted):
            manifest = whole.below(os.fsencode(below))
            is_link = b"" in manifest.files and manifest.files[b""].is_link  # the enclosing directory has it
            if is_link or not (manifest.files or below in self._earlier):
                continue
            if manifest == self._earlier.get(below):
                blob = self.place.sent[below].blob
            else:
                blob = contents.add_blob(partial(local_files.pack_manifest, self.root / below, manifest))
            contents.files[below] = blob
            manifests[blob] = encode_manifest(manifest)
        return manifests

    def _equals_seed(self, tracked: Sequence[LocalFile]) -> bool:
        """Return whether these are the files with which an earlier release of Orca started the directory."""
        if not self.place.seed:
            return False
        try:
            if local_files.seed_digest(tracked) == self.place.seed:
                return True
            return local_files.seed_digest(local_files.within_limit(local_files.walk(self.root))) == self.place.seed
        except OSError, PayloadTooLargeError:  # no directory has started with such files
            return False

    def _unsent_warnings(self, *, are_tracked_sent: bool) -> list[str]:
        """Say that files stay behind, unless they are those that the directory started with."""
        try:
            files = local_files.within_limit(local_files.walk(self.root))
            unsent = [file for file in files if self._is_untracked(file)] if are_tracked_sent else files
            if local_files.seed_digest(unsent) in {"", self.place.seed}:
                return []
            if are_tracked_sent and self.place.seed and local_files.seed_digest(files) == self.place.seed:
                return []
        except OSError, PayloadTooLargeError:
            unsent = []

        if not are_tracked_sent:
            return [f"{self._name}: the files here are not sent, because the project's own are in {self.place.path}"]
        names = f" ({self._listed(unsent)})" if unsent else ""
        advice = "track those that belong to the release, or mount each by itself with `:ro`"
        why = f"because the project's own are in {self.place.path}"
        return [f"{self._name}: untracked files are not sent{names}, {why}; {advice}"]

    def _unsendable(self, error: OSError | PayloadTooLargeError) -> InvalidRequestError | PayloadTooLargeError:
        untrack = "stop tracking what is data" if self._is_in_git else "move away what is data"
        if isinstance(error, OSError):
            message = f"{self._name}: cannot send {error.filename}: {error.strerror}"
            return InvalidRequestError(message, hint=f"make it readable, or {untrack}")
        return PayloadTooLargeError(f"{self._name} {error.message}", hint=f"{untrack}, or put the files in the image")

    def _is_tracked(self, file: LocalFile) -> bool:
        if file.is_directory:
            return False
        if self._index is not None:
            return file.parts in self._index
        return self.tracked.is_tracked(file.path, is_env_file=file.path in self.env_files)

    def _is_untracked(self, file: LocalFile) -> bool:
        return not (file.is_directory or file.is_placeholder or self._is_tracked(file))

    def _has_tracked_files(self, directory: Parts) -> bool:
        return self._index is None or directory in self._tracked_directories

    def _listed(self, files: Sequence[LocalFile]) -> str:
        """Name `files`, or the directories that have only untracked ones."""
        names: dict[str, None] = {}
        for file in files:
            above = (file.parts[:length] for length in range(1, len(file.parts)))
            whole = next((directory for directory in above if not self._has_tracked_files(directory)), None)
            names["/".join(file.parts) if whole is None else "/".join(whole) + "/"] = None
        shown = [os.fsencode(name or self.written).decode(errors="replace") for name in list(names)[:_NAMES_SHOWN]]
        return ", ".join(shown) + (f" and {len(names) - len(shown)} more" if len(names) > len(shown) else "")

    @cached_property
    def _index(self) -> set[Parts] | None:
        return self.tracked.files_below(self.root)

    @cached_property
    def _tracked_directories(self) -> set[Parts]:
        return {parts[:length] for parts in self._index or () for length in range(len(parts))}

    @cached_property
    def _earlier(self) -> dict[str, Manifest]:
        return {below: decode_manifest(sent.manifest) for below, sent in self.place.sent.items()}

    @property
    def _earlier_file(self) -> Manifest | None:
        """The manifest that was sent last, if it is that of a single file."""
        earlier = self._earlier.get("")
        return earlier if earlier is not None and b"" in earlier.files else None

    @property
    def _is_in_git(self) -> bool:
        return self.tracked.is_commit or self._index is not None

    @property
    def _name(self) -> str:
        return f"{self.where}: {self.written}"

    @property
    def _start_without(self) -> str:
        ways = f"{_MOVE_AWAY}, or deploy from a fresh clone" if self._is_in_git else _MOVE_AWAY
        return f"to start without the untracked files, {ways}"


def _amount(files: Sequence[LocalFile]) -> str:
    count = sum(not file.is_directory for file in files)
    return f"{count} file{'' if count == 1 else 's'}, {format_bytes(sum(file.size for file in files))}"
