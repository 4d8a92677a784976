"""What a project runs after each deploy, push and rollback, according to the manual. It uses none of Orca's code.

What git tracks comes from the checkout or commit. What it does not track, the project remembers. Harm needs consent,
what the app wrote or uses is never overwritten, and a rollback takes a release back.

Each file of the project holds one word, so a set of files is a mapping from paths to words.
"""

import enum
from dataclasses import dataclass, field

COMPOSE = "compose.yaml"
PRODUCTION = "compose.prod.yaml"
TRACKED_ENV = "settings.env"
CONFIG = "app.conf"
OVERRIDE = "compose.override.yaml"
DOT_ENV = ".env"
KEY = "tls.key"
"""An untracked file that the production file mounts."""
BIND = "site/"
BROKEN = "broken"
"""With this word in the Compose file, the deploy's migration fails."""


class Outcome(enum.Enum):
    DONE = "done"
    FAILED = "failed"
    NEEDS_CONSENT = "needs consent"
    CONFLICT = "conflict"
    IN_USE = "in use"
    NO_EARLIER_RELEASE = "no earlier release"


@dataclass(frozen=True)
class Source:
    """What a deploy is made from. A push has no `checkout` and no `untracked` files."""

    tracked: dict[str, str]
    committed: dict[str, str]
    untracked: dict[str, str] = field(default_factory=dict)
    checkout: str | None = None


@dataclass(frozen=True)
class Release:
    """The inputs of a deploy, which came from the checkout `sender` or from a push.

    `holders` are the checkouts that have each remembered file as it is stored. `first_checkout` sent the first one.
    """

    tracked: dict[str, str] = field(default_factory=dict)
    committed: dict[str, str] = field(default_factory=dict)
    sender: str | None = None
    remembered: dict[str, str] = field(default_factory=dict)
    is_production: bool = False
    holders: dict[str, frozenset[str]] = field(default_factory=dict)
    first_checkout: str | None = None

    @property
    def domain(self):
        return self.tracked[PRODUCTION] if self.is_production else "development"

    @property
    def bind(self):
        return {path: word for path, word in self.tracked.items() if path.startswith(BIND)}

    @property
    def settings(self):
        """The word that the app gets from each file outside the bind. As in Compose, `-f` turns the override off."""
        files = self.tracked | self.remembered
        used = [COMPOSE, TRACKED_ENV, DOT_ENV, CONFIG]
        used += [PRODUCTION, KEY] if self.is_production else [OVERRIDE]
        return {path: files[path] for path in used if path in files}


@dataclass
class Project:
    """The `running` release, the one before it, and the files in the bind on the `server`.

    If the last deploy has `failed`, the project remembers its inputs until a rollback or the next deploy. The replica
    has the `held` files open for writing, and has made a companion for the present version of the `accompanied` ones.
    """

    running: Release = field(default_factory=Release)
    failed: Release | None = None
    earlier: Release | None = None
    server: dict[str, str] = field(default_factory=dict)
    held: set[str] = field(default_factory=set)
    accompanied: set[str] = field(default_factory=set)
    is_bind_in_git: bool = True

    @property
    def latest(self):
        return self.failed or self.running

    @property
    def words(self):
        """All that the app sees."""
        return self.running.settings | self.server

    def deploy(self, source, *, is_production=None, has_consent=False):
        """Deploy `source`. Without `is_production`, the project's remembered choice of files applies."""
        old = self.latest
        new = _release_from(source, old, old.is_production if is_production is None else is_production)
        if self._touched(new) & (self.held | self.accompanied):
            return Outcome.IN_USE
        if self.conflicts(new.bind):
            return Outcome.CONFLICT
        if old.tracked and self._does_harm(old, new) and not has_consent:
            return Outcome.NEEDS_CONSENT

        serving = self.running
        self._run(new)
        if new.tracked[COMPOSE] == BROKEN:
            self._run(serving)
            self.failed = new
            return Outcome.FAILED

        # A deploy that changes nothing for the app is no release, so a rollback undoes the one before it.
        if serving.tracked and (new.settings, new.bind) != (serving.settings, serving.bind):
            self.earlier = serving
        elif self.failed:
            self.earlier = None
        self.failed = None
        return Outcome.DONE

    def roll_back(self):
        if self.failed:
            self.failed = None
            self.earlier = None
            return Outcome.DONE
        if self.earlier is None:
            return Outcome.NO_EARLIER_RELEASE
        undone = self.running
        self._run(self.earlier)
        self.earlier = undone
        return Outcome.DONE

    def conflicts(self, files):
        """Return the paths in the bind that both `files` and the app have changed, each in its own way."""
        sent = self.running.bind
        changed = [path for path in files if path.startswith(BIND) and files[path] != sent.get(path)]
        return [path for path in changed if self.server.get(path) not in (sent.get(path), files[path])]

    def write(self, path, word):
        """Put `word` into a file on the server, or delete the file if it is None."""
        self.accompanied.discard(path)
        if word is None:
            self.held.discard(path)
            del self.server[path]
        else:
            self.server[path] = word

    def _touched(self, release):
        """Return the files that are still as they were sent, and that `release` replaces or deletes."""
        sent = self.running.bind
        return {path for path, word in sent.items() if self.server.get(path) == word != release.bind.get(path)}

    def _does_harm(self, old, new):
        if self._touched(new) and not self.is_bind_in_git:
            return True
        drops_domain = new.domain not in (self.running.domain, old.domain)
        return drops_domain or _replaces_anothers_file(old, new) or _loses_anothers_edit(old, new)

    def _run(self, release):
        sent = self.running.bind
        for path in sorted(sent | release.bind):
            if self.server.get(path) != sent.get(path):
                continue  # the app has written or deleted it
            if path not in self.accompanied:  # only a rollback gets this far with such a file
                self.write(path, release.bind.get(path))
        self.running = release


def _release_from(source, old, is_production):
    remembered = dict(old.remembered)
    holders = dict(old.holders)
    for path in (DOT_ENV, KEY if is_production else OVERRIDE):
        if path in source.untracked:
            others = holders[path] if remembered.get(path) == source.untracked[path] else frozenset()
            holders[path] = others | {source.checkout}
            remembered[path] = source.untracked[path]

    return Release(
        tracked=dict(source.tracked),
        committed=dict(source.committed),
        sender=source.checkout,
        remembered=remembered,
        is_production=is_production,
        holders=holders,
        first_checkout=old.first_checkout or (source.checkout if remembered else None),
    )


def _replaces_anothers_file(old, new):
    changed = [path for path, word in new.remembered.items() if word != old.remembered.get(path)]
    if KEY in changed and KEY not in old.remembered:
        changed.remove(KEY)  # the release asks for it, whereas the others are read merely because they are there
    return any(new.sender not in old.holders.get(path, {old.first_checkout}) for path in changed)


def _loses_anothers_edit(old, new):
    """An uncommitted edit of the tracked env file is in no commit, so nobody else can know that it is live."""
    edit, base = old.tracked[TRACKED_ENV], old.committed[TRACKED_ENV]
    word = new.tracked[TRACKED_ENV]
    is_committed_change = word == new.committed[TRACKED_ENV] != base
    return edit not in (base, word) and new.sender != old.sender and not is_committed_change
