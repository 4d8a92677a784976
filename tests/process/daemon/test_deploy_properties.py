"""After each random step of a team, a project runs what the rule says, or the step was refused and changed nothing.

`tests.support.deploy_rules` predicts each outcome, so a needless refusal fails too. The app itself reports what it
sees, through the proxy. `ORCA_DEPLOY_SEEDS` is the number of further seeds.
"""

import os
import random
import re
from base64 import b64decode
from dataclasses import dataclass, field

import pytest

from tests.process.daemon.repository import Repository
from tests.support.deploy_rules import (
    BIND,
    BROKEN,
    COMPOSE,
    CONFIG,
    DOT_ENV,
    KEY,
    OVERRIDE,
    PRODUCTION,
    TRACKED_ENV,
    Outcome,
    Project,
    Source,
)
from tests.support.images import WEB_IMAGE
from tests.support.waiting import until

pytestmark = pytest.mark.long

FURTHER_SEEDS = range(int(os.environ.get("ORCA_DEPLOY_SEEDS", "0")))

PAGES = (f"{BIND}index", f"{BIND}about", f"{BIND}blog/post")
UPLOAD = f"{BIND}upload"
DEVELOPMENT_DATABASE = f"{BIND}dev.db"
COMPANIONS = ("-wal", ".journal", "_redo.1")
LEFTOVERS = ("~", "c")
UNTRACKED = (DOT_ENV, OVERRIDE, KEY, DEVELOPMENT_DATABASE)

TEMPLATES = {
    COMPOSE: f"""\
services:
  web:
    image: {WEB_IMAGE}
    command: [sh, -c, "grep -r '' site > /tmp/loaded; exec httpd -f -p 8080 -h /app"]
    stop_grace_period: 0s
    expose: ["8080"]
    env_file: {TRACKED_ENV}
    environment: {{RELEASE: WORD, SECRET_KEY: "${{SECRET_KEY:-}}"}}
    volumes: ["./app:/app:ro", "./{CONFIG}:/etc/app.conf:ro", "./site:/site"]
    x-orca: {{domain: development.PROJECT.test}}
""",
    PRODUCTION: f"""\
services:
  web:
    environment: {{PRODUCTION: WORD}}
    volumes: ["./{KEY}:/etc/tls.key:ro"]
    x-orca: {{domain: WORD.PROJECT.test}}
""",
    OVERRIDE: "services: {web: {environment: {OVERRIDE: WORD}}}\n",
    TRACKED_ENV: "LEVEL=WORD\n",
    DOT_ENV: "SECRET_KEY=WORD\n",
}
FAILING_MIGRATION = ("x-orca: {", "x-orca: {deploy: {before: ['false']}, ")
APP = f"""\
#!/bin/sh
cd /
printf 'content-type: text/plain\\r\\n\\r\\n'
path=${{QUERY_STRING#*=}}
case $QUERY_STRING in
    loaded) cat /tmp/loaded ;;
    replica) cat /proc/sys/kernel/hostname /proc/1/stat | cut -d ' ' -f 1,22 ;;
    hold=*) sleep 9999 3>> "$path" < /dev/null > /dev/null 2>&1 & ;;
    holders) ls -l /proc/[0-9]*/fd/3 2> /dev/null ;;
    delete=*) rm "$path" ;;
    write=*) mkdir -p "${{path%/*}}" && echo "${{path#*:}}" > "${{path%:*}}" ;;
    *)
        echo "{COMPOSE}:$RELEASE {PRODUCTION}:$PRODUCTION {OVERRIDE}:$OVERRIDE"
        echo "{TRACKED_ENV}:$LEVEL {DOT_ENV}:$SECRET_KEY"
        echo "{CONFIG}:$(cat /etc/app.conf) {KEY}:$(cat /etc/tls.key 2> /dev/null)"
        grep -r '' site ;;
esac
"""
"""A CGI program. It reports words as `PATH:WORD`, and `loaded` has the bind as it was when the replica started."""

REFUSALS = {
    Outcome.NEEDS_CONSENT: "needs your consent",
    Outcome.CONFLICT: "changed both on the server and in this deploy",
    Outcome.IN_USE: "the app uses as its data",
    Outcome.NO_EARLIER_RELEASE: "no earlier deploy|nothing left to undo",
}
FILE_OPTIONS = {None: (), True: ("-f", COMPOSE, "-f", PRODUCTION), False: ("--forget", "file")}


@dataclass
class Checkout:
    name: str
    repository: Repository
    tracked: dict[str, str] = field(default_factory=dict)
    committed: dict[str, str] = field(default_factory=dict)
    untracked: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class State:
    """What a refused step must leave alone, besides the words that the app reports."""

    revision: int
    remembered: dict
    replica: str


class Team:
    """Two developers and their app. Each step acts on both the real project and the model, and compares them."""

    VARIED_SEED = 2439
    """Its steps reach most of the rules. After a change to the steps, choose one that does again."""
    STEPS = 50

    def __init__(self, node, directory, seed):
        self.node = node
        self.name = f"{type(self).__name__.lower()}-{seed}"
        self.rng = random.Random(seed)
        self.model = Project()
        self.steps = []
        self.commits = {}
        self.domains = {"development"}
        self.ann = Checkout("ann", Repository(directory / "ann"))
        self.bob = Checkout("bob", Repository(directory / "bob"))

    def set_up(self):
        ann = self.ann
        ann.repository.write({".gitignore": "\n".join(UNTRACKED), "app/cgi-bin/app": APP, f"{BIND}.gitkeep": ""})
        (ann.repository.path / "app/cgi-bin/app").chmod(0o755)
        for path in (COMPOSE, PRODUCTION, TRACKED_ENV, CONFIG, *PAGES[:2], *UNTRACKED):
            self.write(ann, path, self.new_word())
        self.commit(ann)
        self.check_out(self.bob)
        self.write(self.bob, DOT_ENV, self.new_word())

        # The checkouts are on the node's host, where a first `orca deploy` would mount the checkout itself.
        self.push(ann)
        self.deploy_with(ann, is_production=self.rng.random() < 0.6, has_consent=True)

    def take_step(self):
        weights = self.weights()
        [step] = self.rng.choices(list(weights), list(weights.values()))
        step(self.choose_checkout())

    def choose_checkout(self):
        return self.rng.choice((self.ann, self.ann, self.bob))

    def weights(self):
        return {
            self.edit_tracked: 5,
            self.edit_untracked: 3,
            self.commit: 3,
            self.check_out: 2,
            self.deploy: 6,
            self.deploy_broken_release: 1,
            self.push: 3,
            self.roll_back: 2,
            self.let_app_write: 2,
            self.let_app_use_a_file: 2,
            self.resolve_conflicts: 1,
        }

    # ------------------------------------------------------------------ steps in a checkout

    def edit_tracked(self, checkout):
        path = self.rng.choice((COMPOSE, PRODUCTION, TRACKED_ENV, TRACKED_ENV, CONFIG, *PAGES, *PAGES))
        is_deleted = path in PAGES and path in checkout.tracked and self.rng.random() < 0.25
        self.write(checkout, path, None if is_deleted else self.new_word())

    def edit_untracked(self, checkout):
        path = self.rng.choice((DOT_ENV, *UNTRACKED))
        choice = self.rng.random()
        if choice < 0.25:
            word = None
        elif choice < 0.45:
            word = self.colleague_of(checkout).untracked.get(path)
        else:
            word = self.new_word()
        self.write(checkout, path, word)

    def resolve_conflicts(self, checkout):
        for path in self.model.conflicts(checkout.tracked):
            self.write(checkout, path, self.model.server.get(path))

    def commit(self, checkout):
        tag = f"v{len(self.commits) + 1}"
        self.steps.append(f"{checkout.name} commits {tag}")
        checkout.repository.commit({}, tag)
        checkout.repository.git("tag", tag)
        checkout.committed = dict(checkout.tracked)
        self.commits[tag] = checkout.committed

    def check_out(self, checkout):
        tag = self.rng.choice(list(self.commits)[-3:])
        self.steps.append(f"{checkout.name} checks out {tag}, and discards uncommitted edits")
        checkout.repository.git(
            "fetch", "--quiet", "--tags", str(self.colleague_of(checkout).repository.path), "refs/tags/*:refs/tags/*"
        )
        checkout.repository.git("reset", "--quiet", "--hard", tag)
        checkout.committed = self.commits[tag]
        checkout.tracked = dict(checkout.committed)

    def write(self, checkout, path, word):
        """Put `word` into a file, or delete the file if it is None."""
        self.steps.append(f"{checkout.name} writes {word} to {path}" if word else f"{checkout.name} deletes {path}")
        files = checkout.untracked if path in UNTRACKED else checkout.tracked
        if word is None:
            files.pop(path, None)
            (checkout.repository.path / path).unlink(missing_ok=True)
        else:
            files[path] = word
            text = TEMPLATES.get(path, "WORD\n").replace("WORD", word).replace("PROJECT", self.name)
            checkout.repository.write({path: text.replace(*FAILING_MIGRATION) if word == BROKEN else text})
        checkout.repository.git("add", "--all")

    def new_word(self):
        return f"word{len(self.steps)}"

    def colleague_of(self, checkout):
        return self.bob if checkout is self.ann else self.ann

    # ------------------------------------------------------------------ steps on the server

    def deploy(self, checkout):
        is_production = self.rng.choice((None, None, None, None, True, False))
        if is_production and KEY not in checkout.untracked | self.model.latest.remembered:
            self.write(checkout, KEY, self.new_word())
        self.deploy_with(checkout, is_production=is_production, has_consent=self.rng.random() < 0.35)

    def deploy_with(self, checkout, *, is_production, has_consent):
        words = ("deploy", "-p", self.name, *FILE_OPTIONS[is_production], *(("--yes",) if has_consent else ()))
        source = Source(checkout.tracked, checkout.committed, checkout.untracked, checkout.name)
        self.release(
            f"{checkout.name} runs orca {' '.join(words)}",
            lambda: self.model.deploy(source, is_production=is_production, has_consent=has_consent),
            lambda: self.orca(checkout, *words),
        )

    def deploy_broken_release(self, checkout):
        working = checkout.tracked[COMPOSE]
        self.write(checkout, COMPOSE, BROKEN)
        self.deploy(checkout)
        self.write(checkout, COMPOSE, working)

    def push(self, checkout):
        has_consent = self.rng.random() < 0.35
        options = ("--push-option=yes",) if has_consent else ()
        source = Source(checkout.committed, checkout.committed)

        def run():
            pushed = checkout.repository.push(self.node, *options, project=self.name)
            return pushed.code, pushed.output

        step = " ".join((checkout.name, "runs git push", *options))
        self.release(step, lambda: self.model.deploy(source, has_consent=has_consent), run)

    def roll_back(self, checkout):
        words = ("rollback", self.name, "--yes")
        self.release(
            f"{checkout.name} runs orca {' '.join(words)}", self.model.roll_back, lambda: self.orca(checkout, *words)
        )

    def let_app_write(self, _checkout):
        path = self.rng.choice((*PAGES, UPLOAD))
        if path in self.model.server and self.rng.random() < 0.25:
            self.steps.append(f"the app deletes {path}")
            self.model.write(path, None)
            self.ask_app(f"delete={path}")
        else:
            self.write_on_server(path)
        self.check_app()

    def let_app_use_a_file(self, _checkout):
        """None of this changes the bytes of the file."""
        path = self.rng.choice(PAGES)
        if path not in self.model.server:
            return
        suffix = self.rng.choice((None, None, None, *COMPANIONS, *LEFTOVERS))
        if suffix is None:
            self.steps.append(f"the app opens {path} for writing")
            self.model.held.add(path)
            self.ask_app(f"hold={path}")
            until(lambda: f"/{path}\n" in self.ask_app("holders"), "the app has the file open")
        else:
            self.write_on_server(path + suffix)
        if suffix in COMPANIONS:
            self.model.accompanied.add(path)
        self.check_app()

    def write_on_server(self, path):
        word = self.new_word()
        self.steps.append(f"the app writes {word} to {path}")
        self.model.write(path, word)
        self.ask_app(f"write={path}:{word}")

    def release(self, step, predict, run):
        """Take a step that the rule may refuse. `run` returns its exit code and output."""
        bind_before = dict(self.model.server)
        state_before = self.state() if self.model.running.tracked else None
        outcome = predict()
        self.steps.append(f"{step}: {outcome.value}")

        code, output = run()
        if outcome is Outcome.DONE:
            assert code == 0, output
        elif outcome is Outcome.FAILED:
            assert code == 1, output
            assert self.ask_app("replica") == state_before.replica
            until(lambda: self.words() == self.model.words, "the old release has its files back")
        else:
            assert code != 0, output
            assert re.search(REFUSALS[outcome], output), output
            assert self.state() == state_before

        if state_before is not None and self.ask_app("replica") != state_before.replica:
            self.model.held.clear()
        self.check_app()
        assert self.remembered_words() == self.model.latest.remembered
        if outcome is Outcome.DONE and self.model.server != bind_before:
            assert words_in(self.ask_app("loaded")) == self.model.server, "the replica started with other files"

    def orca(self, checkout, *words):
        done = self.node.cli(*words, cwd=checkout.repository.path)
        return done.code, done.out + done.err

    # ------------------------------------------------------------------ what really runs

    def check_app(self):
        running = self.model.running
        assert self.words() == self.model.words
        self.domains.add(running.domain)
        for domain in sorted(self.domains - {running.domain}):
            assert self.request(domain, "words").status == 404, f"{domain} is still served"

    def words(self):
        return words_in(self.ask_app("words"))

    def remembered_words(self):
        """The app shows a wrong one only if a push follows before a checkout replaces it."""
        files = self.state().remembered["variables"].get("contents", {})
        return {path: re.search(r"word\d+", b64decode(file["content"]).decode())[0] for path, file in files.items()}

    def state(self):
        revision = self.node.service(f"{self.name}/web")["revision"]
        remembered = self.node.get(f"/v1/projects/{self.name}/variables").json()
        return State(revision, remembered, self.ask_app("replica"))

    def ask_app(self, query):
        response = self.request(self.model.running.domain, query)
        assert response.status == 200, response.text
        return response.text

    def request(self, domain, query):
        return self.node.through_proxy(f"/cgi-bin/app?{query}", host=f"{domain}.{self.name}.test")


class TeamOfOne(Team):
    """The bind is a folder outside git, to which the checkout has a link. No commit has its files."""

    VARIED_SEED = 1760
    STEPS = 15

    def set_up(self):
        super().set_up()
        self.write(self.ann, DEVELOPMENT_DATABASE, None)
        self.move_bind_out_of_git()
        self.model.is_bind_in_git = False
        for _ in range(2):  # so that no rollback returns to the files from git
            self.write(self.ann, PAGES[0], self.new_word())
            self.deploy_with(self.ann, is_production=None, has_consent=True)

    def move_bind_out_of_git(self):
        bind = self.ann.repository.path / BIND
        bind.symlink_to(bind.rename(bind.parent.with_name("folder")))

    def choose_checkout(self):
        return self.ann

    def weights(self):
        return {
            self.edit_tracked: 6,
            self.deploy: 6,
            self.roll_back: 1,
            self.let_app_write: 1,
            self.let_app_use_a_file: 2,
            self.resolve_conflicts: 1,
        }


def words_in(report):
    pairs = (entry.split(":") for entry in report.split())
    return {path: word for path, word in pairs if word}


@pytest.mark.parametrize(
    ("kind", "seed"), [(kind, seed) for kind in (Team, TeamOfOne) for seed in (kind.VARIED_SEED, *FURTHER_SEEDS)]
)
def test_project_runs_what_the_rule_says_or_the_step_changes_nothing(node, tmp_path, request, kind, seed):
    team = kind(node, tmp_path, seed)
    try:
        team.set_up()
        for _ in range(kind.STEPS):
            team.take_step()
    except Exception as error:
        error.add_note("\n".join((f"The steps of seed {seed}:", *team.steps)))
        error.add_note(f"Replay them with: ORCA_DEPLOY_SEEDS={seed + 1} pytest '{request.node.nodeid}'")
        raise
    finally:
        node.cli("down", team.name, "--yes")
