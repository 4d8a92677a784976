"""Execute shell lines, whether typed or piped in."""

import os
import signal
import sys
import time
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Final

import msgspec

from orca.errors import InvalidRequestError, NodeUnreachableError, OrcaError
from orca.model.units import parse_duration_s
from orca.repl.cluster_cache import ClusterCache
from orca.repl.filters import HELP as FILTERS
from orca.repl.pipeline import Pipeline, Redirect, as_question, is_incomplete, parse
from orca.repl.status_poller import StatusPoller
from orca.repl.subprocess_pipeline import run_pipeline
from orca.repl.switch_node import find_replacement, reach

ALERTS_S: Final = 5.0
WATCH_S: Final = 2.0
WATCH_S_MIN: Final = 0.2
BUILT_IN: Final = {
    "use": "use [NODE|ADDRESS]: switch to another node, or list the nodes",
    "watch": "watch [-n DURATION] COMMAND: repeat a command until Ctrl-C",
    "help": "help [COMMAND]: show help (or press ? while typing)",
    "exit": "exit: leave the shell (or press Ctrl-D)",
}
_SYNTAX: Final = "Type a sentence to ask a question. End a command with `> FILE` or `>> FILE` to save its output."


class Commands(msgspec.Struct, frozen=True, kw_only=True):
    """Callbacks into the CLI.

    `run` runs a command and returns its exit code, `ask` fetches the state from a node address, `tell` prints an error,
    and `help_of` returns a command's help. `repeatable` identifies read-only commands, which are safe to retry.
    `enter_context` adopts the current context and returns its address. `aliases` maps other names to `names`.
    `is_sentence` tells a question from a command, given its words and the cluster's names.
    """

    run: Callable[[Sequence[str]], int]
    ask: Callable[[str], ClusterCache]
    ask_alerts: Callable[[str], ClusterCache]
    tell: Callable[[OrcaError], int]
    names: tuple[str, ...]
    repeatable: Callable[[Sequence[str]], bool]
    help_of: Callable[[Sequence[str]], str]
    enter_context: Callable[[], str] | None = None
    aliases: Mapping[str, str] = {}
    is_sentence: Callable[[Sequence[str], ClusterCache], bool] | None = None


def _seconds(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        return parse_duration_s(text)


class Session:
    """Shell state: the connected node and the last exit code."""

    def __init__(self, commands: Commands, address: str) -> None:
        self.commands = commands
        self.address = address
        self.prober = StatusPoller(lambda: commands.ask(self.address))
        self.alerts = StatusPoller(lambda: commands.ask_alerts(self.address), ALERTS_S)
        self._probing: tuple[StatusPoller, ...] = ()
        self._is_interrupted = False
        self.is_over = False
        self.code = 0

    def refresh(self) -> None:
        """Fill the cache once. An unreachable node is reported by the first command instead."""
        with suppress(OrcaError):
            self.prober.put(self.commands.ask(self.address))

    @contextmanager
    def probing(self) -> Generator[None]:
        """Keep the cache fresh in the background."""
        self._probing = (self.prober, self.alerts)
        try:
            for prober in self._probing:
                prober.start()
            yield
        finally:
            for prober in self._probing:
                prober.stop()
            self._probing = ()

    def run_text(self, text: str, *, stops_at_failure: bool = False) -> int:
        """Run the lines in `text`, joining continuation lines. Return the last exit code."""
        held = ""
        for line in [*text.splitlines(), None]:
            whole = held if line is None else (f"{held}\n{line}" if held else line)
            if line is not None and self.continues(whole):
                held = whole
                continue
            held = ""
            if whole.strip():
                self.code = self._run_or_ask(whole, is_script=stops_at_failure)
            if self.is_over or (self.code and stops_at_failure):
                break
        return self.code

    def continues(self, text: str) -> bool:
        """Return whether `text` needs another line. The apostrophe in a sentence does not open a quote."""
        return is_incomplete(self._as_question(text) or text)

    def _as_question(self, text: str) -> str | None:
        is_sentence = self.commands.is_sentence
        if is_sentence is None:
            return None
        return as_question(text, lambda words: is_sentence(words, self.prober.last_good))

    def _run_or_ask(self, text: str, *, is_script: bool) -> int:
        if self._as_question(text) is not None:
            self.refresh()  # the words may be the names of services that the last line has deployed
        question = self._as_question(text)
        code = self.run_line(question or text)
        if question is None or not is_script:
            return code

        # "take backup" gets an answer too, and a script must not go on as if that had made a backup.
        message = "not a command, so it was only answered as a question"
        return self.commands.tell(InvalidRequestError(message, hint="end a question with `?`, or begin it with `ask`"))

    def run_line(self, text: str) -> int:
        """Run one line until a step fails, print any error, and return the exit code."""
        code = self.code
        try:
            for pipeline in parse(text):
                with redirected(pipeline.redirect):
                    code = self._step(pipeline)
                if code or self.is_over:
                    break
        except OrcaError as error:
            return self.commands.tell(error)
        return code

    def _step(self, pipeline: Pipeline) -> int:
        if pipeline.command[0] == "watch":
            return self._watch(pipeline)
        if self.commands.aliases.get(pipeline.command[0], pipeline.command[0]) == "context":
            return self._context(pipeline)
        built_in = self._built_in(pipeline.command)
        return self._run(pipeline) if built_in is None else built_in

    def _context(self, pipeline: Pipeline) -> int:
        """Run `orca context` without this shell's address, which would override contexts, and follow a `use`."""
        code = run_pipeline(pipeline, self.commands.run)
        is_use = pipeline.command[1:2] == ("use",) and {"-h", "--help"}.isdisjoint(pipeline.command)
        if not code and is_use and self.commands.enter_context is not None:
            self._switch_to(self.commands.enter_context(), ClusterCache())  # forgets the previous cluster's nodes
            self.refresh()
        return code

    def _built_in(self, words: Sequence[str]) -> int | None:
        """Run a built-in command and return its exit code, or None if `words` is not one."""
        match words[0]:
            case "exit" | "quit":
                self.is_over = True
                return 0
            case "help" | "?":
                print(self.help_text(words[1:]))  # noqa: T201
                return 0
            case "use":
                return self._use(words[1:])
            case "shell":
                raise InvalidRequestError("already in a shell", hint="type exit to leave it")
        return None

    def help_text(self, words: Sequence[str]) -> str:
        """Return the help for the command in `words`, or the general help."""
        name = words[0] if words else ""
        if name in BUILT_IN or name in FILTERS:
            return BUILT_IN.get(name) or FILTERS[name]
        if name in self.commands.names or name in self.commands.aliases:
            return self.commands.help_of(words)
        own = "\n".join(f"  {text}" for text in BUILT_IN.values())
        behind = "\n".join(f"  {text}" for text in FILTERS.values())
        return f"{self.commands.help_of(())}\nShell Commands:\n{own}\n\nFilters (after `|`):\n{behind}\n\n{_SYNTAX}"

    def _use(self, words: Sequence[str]) -> int:
        good = self.prober.last_good
        if not words:
            print(f"connected to {self.address}")  # noqa: T201
            for name, api in sorted(good.apis.items()):
                print(f"  {name}  {api}")  # noqa: T201
            return 0
        if words[0] in good.nodes and words[0] != good.node:
            address, known = reach(good, words[0], self.commands.ask)
        else:
            address = self.address if words[0] == good.node else words[0]
            known = self.commands.ask(address)
        self._switch_to(address, known)
        print(f"connected to {known.node} at {address}")  # noqa: T201
        return 0

    def _switch_to(self, address: str, known: ClusterCache) -> None:
        self.address = address
        for prober in self._probing:
            prober.start()
        self.prober.put(known)

    def _watch(self, pipeline: Pipeline) -> int:
        words, every_s = list(pipeline.command[1:]), WATCH_S
        if words[:1] == ["-n"]:
            try:
                every_s = max(WATCH_S_MIN, _seconds(words[1]))
            except (IndexError, ValueError) as error:
                raise InvalidRequestError(
                    "watch -n requires a number of seconds, or a duration such as 1m", hint=BUILT_IN["watch"]
                ) from error
            words = words[2:]
        if not words:
            raise InvalidRequestError("watch requires a command", hint=BUILT_IN["watch"])
        inner = msgspec.structs.replace(pipeline, command=tuple(words))
        before = signal.signal(signal.SIGINT, signal.default_int_handler)
        code, self._is_interrupted = 0, False
        try:
            while True:
                if sys.stdout.isatty():
                    sys.stdout.write("\x1b[H\x1b[2J")
                print(f"every {every_s:g} s: {' '.join(words)}   (Ctrl-C to stop)")  # noqa: T201
                code = self._run(inner)
                if code == 130 or self._is_interrupted:
                    break
                time.sleep(every_s)
        except KeyboardInterrupt:
            pass
        finally:
            signal.signal(signal.SIGINT, before)
        return 0 if code == 130 else code

    def _run(self, pipeline: Pipeline) -> int:
        code = run_pipeline(pipeline, self._as_child, self._note_interrupt)
        if code != NodeUnreachableError.exit_code or not self.fail_over():
            return code
        if self.commands.repeatable(pipeline.command):
            return run_pipeline(pipeline, self._as_child, self._note_interrupt)
        print("The command may or may not have run; check before retrying.", file=sys.stderr)  # noqa: T201
        return code

    def _note_interrupt(self) -> None:
        self._is_interrupted = True

    def _as_child(self, words: Sequence[str]) -> int:
        os.environ["ORCA_NODE"] = self.address
        return self.commands.run(words)

    def fail_over(self) -> bool:
        """Switch to another live node if this one is unreachable. Return whether it switched."""
        try:
            self.commands.ask(self.address)
        except NodeUnreachableError as error:
            why = error.message
        except OrcaError:
            return False
        else:
            return False
        good = self.prober.last_good
        try:
            found = find_replacement(good, self.commands.ask)
        except NodeUnreachableError as error:
            self.commands.tell(error)
            return False
        if found is None:
            return False
        self._switch_to(*found)
        print(f"{good.node} is unreachable ({why}); switched to {found[1].node}", file=sys.stderr)  # noqa: T201
        return True


@contextmanager
def redirected(redirect: Redirect | None) -> Generator[None]:
    """Apply `redirect`, if there is one. Raises InvalidRequestError if the file cannot be written."""
    if redirect is None:
        yield
        return
    flags = os.O_WRONLY | os.O_CREAT | (os.O_APPEND if redirect.appends else os.O_TRUNC)
    try:
        file = os.open(os.path.expanduser(redirect.path), flags, 0o666)  # noqa: PTH111 - keeps an unknown ~user
    except (OSError, ValueError) as error:
        raise _unwritable(redirect, error) from error
    sys.stdout.flush()
    stdout = sys.stdout.fileno()
    original = os.dup(stdout)
    os.dup2(file, stdout)
    os.close(file)
    try:
        yield
        sys.stdout.flush()
    except OSError as error:
        raise _unwritable(redirect, error) from error
    finally:
        os.dup2(original, stdout)
        os.close(original)


def _unwritable(redirect: Redirect, error: Exception) -> InvalidRequestError:
    return InvalidRequestError(f"cannot write {redirect.path}: {getattr(error, 'strerror', None) or error}")
