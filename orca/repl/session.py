"""What the shell does with a line, whoever typed it."""

import os
import signal
import sys
import time
from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager, suppress
from typing import Final

import msgspec

from orca.errors import InvalidRequestError, NodeUnreachableError, OrcaError
from orca.repl.filters import HELP as FILTERS
from orca.repl.known import Known
from orca.repl.moving import reach, successor
from orca.repl.pipeline import Pipeline, is_incomplete, parse
from orca.repl.prober import Prober
from orca.repl.running import run_pipeline

ALERTS_S: Final = 5.0
WATCH_S: Final = 2.0
WATCH_S_MIN: Final = 0.2
BUILT_IN: Final = {
    "use": "use NODE|ADDRESS: talk to another node of the cluster; without one: which is it, and which are there",
    "watch": "watch [-n SECONDS] COMMAND: again and again, until Ctrl-C",
    "help": "help [COMMAND]: this, or how a command is used; ? does the same while you type",
    "exit": "exit: leave the shell; Ctrl-D does the same",
}


class Commands(msgspec.Struct, frozen=True, kw_only=True):
    """What the shell needs of the command line.

    `run` runs words and gives the exit code, `ask` asks the node at an address, `tell` shows an error. `help_of` is
    how a command is used. Those that are `repeatable` only look, and may be run again.
    """

    run: Callable[[Sequence[str]], int]
    ask: Callable[[str], Known]
    ask_alerts: Callable[[str], Known]
    tell: Callable[[OrcaError], int]
    names: tuple[str, ...]
    repeatable: Callable[[Sequence[str]], bool]
    help_of: Callable[[Sequence[str]], str]


class Session:
    """The node that is talked to, and the lines that are carried out there."""

    def __init__(self, commands: Commands, address: str) -> None:
        self.commands = commands
        self.address = address
        self.prober = Prober(lambda: commands.ask(self.address))
        self.alerts = Prober(lambda: commands.ask_alerts(self.address), ALERTS_S)
        self._probing: tuple[Prober, ...] = ()
        self.is_over = False
        self.code = 0

    def look(self) -> None:
        """Learn what there is, once; a node that does not answer says so at the first command."""
        with suppress(OrcaError):
            self.prober.put(self.commands.ask(self.address))

    @contextmanager
    def probing(self) -> Generator[None, None, None]:
        """Keep what is known fresh, for a prompt."""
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
        """Carry out lines, those that belong together as one; the exit code of the last one that ran."""
        held = ""
        for line in [*text.splitlines(), None]:
            whole = held if line is None else (f"{held}\n{line}" if held else line)
            if line is not None and is_incomplete(whole):
                held = whole
                continue
            held = ""
            if whole.strip():
                self.code = self.run_line(whole)
            if self.is_over or (self.code and stops_at_failure):
                break
        return self.code

    def run_line(self, text: str) -> int:
        """Carry out one line as far as it goes well; its exit code. What is wrong with it is told."""
        code = self.code
        try:
            for pipeline in parse(text):
                code = self._step(pipeline)
                if code or self.is_over:
                    break
        except OrcaError as error:
            return self.commands.tell(error)
        return code

    def _step(self, pipeline: Pipeline) -> int:
        if pipeline.command[0] == "watch":
            return self._watch(pipeline)
        built_in = self._built_in(pipeline.command)
        return self._run(pipeline) if built_in is None else built_in

    # ------------------------------------------------------------------ what only a shell has

    def _built_in(self, words: Sequence[str]) -> int | None:
        """The code of a command of the shell's own, None for any other."""
        match words[0]:
            case "exit" | "quit":
                self.is_over = True
                return 0
            case "help" | "?":
                print(self.help_text(words[1:]))  # noqa: T201 - a prompt's answer
                return 0
            case "use":
                return self._use(words[1:])
            case "shell":
                raise InvalidRequestError("this is a shell already", hint="exit leaves it")
        return None

    def help_text(self, words: Sequence[str]) -> str:
        """How the command that begins with `words` is used, or what there is."""
        name = words[0] if words else ""
        if name in BUILT_IN or name in FILTERS:
            return BUILT_IN.get(name) or FILTERS[name]
        if name in self.commands.names:
            return self.commands.help_of(words)
        own = "\n".join(f"  {text}" for text in BUILT_IN.values())
        behind = "\n".join(f"  {text}" for text in FILTERS.values())
        return f"{self.commands.help_of(())}\nIn the shell:\n{own}\n\nBehind a `|`:\n{behind}"

    def _use(self, words: Sequence[str]) -> int:
        good = self.prober.last_good
        if not words:
            print(f"talking to {self.address}")  # noqa: T201
            for name, api in sorted(good.apis.items()):
                print(f"  {name}  {api}")  # noqa: T201
            return 0
        if words[0] in good.nodes and words[0] != good.node:
            address, known = reach(good, words[0], self.commands.ask)
        else:
            address = self.address if words[0] == good.node else words[0]
            known = self.commands.ask(address)
        self._talk_to(address, known)
        print(f"talking to {known.node} at {address}")  # noqa: T201
        return 0

    def _talk_to(self, address: str, known: Known) -> None:
        self.address = address
        for prober in self._probing:
            prober.start()
        self.prober.put(known)

    def _watch(self, pipeline: Pipeline) -> int:
        words, every_s = list(pipeline.command[1:]), WATCH_S
        if words[:1] == ["-n"]:
            try:
                every_s = max(WATCH_S_MIN, float(words[1]))
            except (IndexError, ValueError) as error:
                raise InvalidRequestError("watch -n wants a number of seconds", hint=BUILT_IN["watch"]) from error
            words = words[2:]
        if not words:
            raise InvalidRequestError("watch wants a command", hint=BUILT_IN["watch"])
        inner = msgspec.structs.replace(pipeline, command=tuple(words))
        before = signal.signal(signal.SIGINT, signal.default_int_handler)
        code = 0
        try:
            while True:
                if sys.stdout.isatty():
                    sys.stdout.write("\x1b[H\x1b[2J")
                print(f"every {every_s:g} s: {' '.join(words)}   (Ctrl-C ends it)")  # noqa: T201
                code = self._run(inner)
                if code == 130:
                    break
                time.sleep(every_s)
        except KeyboardInterrupt:
            pass
        finally:
            signal.signal(signal.SIGINT, before)
        return 0 if code == 130 else code

    # ------------------------------------------------------------------ commands, and the node's death

    def _run(self, pipeline: Pipeline) -> int:
        code = run_pipeline(pipeline, self._as_child)
        if code != NodeUnreachableError.exit_code or not self.move():
            return code
        if self.commands.repeatable(pipeline.command):
            return run_pipeline(pipeline, self._as_child)
        print("Nobody knows whether the command was carried out: look, then give it again.", file=sys.stderr)  # noqa: T201
        return code

    def _as_child(self, words: Sequence[str]) -> int:
        os.environ["ORCA_NODE"] = self.address
        return self.commands.run(words)

    def move(self) -> bool:
        """Talk to another living node if this one does not answer; whether that was so."""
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
            found = successor(good, self.commands.ask)
        except NodeUnreachableError as error:
            self.commands.tell(error)
            return False
        if found is None:
            return False
        self._talk_to(*found)
        print(f"{good.node} does not answer ({why}); talking to {found[1].node} now", file=sys.stderr)  # noqa: T201
        return True
