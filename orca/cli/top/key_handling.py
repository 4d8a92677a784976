"""UI state and key handling for `orca top`: keys in, actions out. Never blocks."""

from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from orca.cli.output.response_tables import service_state
from orca.cli.top.layout import Box, arrange
from orca.cli.top.panes import Pane, PaneTable, Row, make_table, matching, panes_of, replicas_by_node
from orca.cli.top.snapshot import TopSnapshot
from orca.model.ids import ServiceId, display_name
from orca.model.nodes.facts import NodeAvailability
from orca.model.services.views import ServiceView

Words = tuple[str, ...]


class NormalMode(msgspec.Struct, frozen=True):
    """Normal mode: keys move the cursor and select."""


class ConfirmMode(msgspec.Struct, frozen=True):
    """Confirmation mode: show `question` and run `words` on "y"."""

    question: str
    words: Words


class InputMode(msgspec.Struct, frozen=True):
    """Input mode: a filter for the pane or, with `service`, a new replica count."""

    text: str = ""
    service: str = ""
    replicas: int = 0


class PagerMode(msgspec.Struct, frozen=True):
    """Pager mode, scrolled to line `at`."""

    title: str
    lines: tuple[str, ...] = ("…",)
    at: int = 0


type Mode = NormalMode | ConfirmMode | InputMode | PagerMode


class Run(msgspec.Struct, frozen=True):
    """Action: run a command and show its result in the status line."""

    words: Words


class Open(msgspec.Struct, frozen=True):
    """Action: run commands and show their output in the pager."""

    commands: tuple[Words, ...]


class Quit(msgspec.Struct, frozen=True):
    """Action: quit."""


type Action = Run | Open | Quit

PAGE: Final = 10
REPLICAS_DIGITS_MAX: Final = 5
HELP: Final = (
    "↑ ↓ j k       move; g and G jump to the first and last row",
    "Tab, 1 to 6   switch pane",
    "/             filter; Esc clears the filter",
    "Enter, d      details: replica placement, alert causes or the full event",
    "l  e          logs or events of the service",
    "t             toggle between resource usage and traffic",
    "s  r          scale or restart the service (start-first)",
    "x             stop or start the service; drain or undrain the node",
    "a             acknowledge the alert",
    "q             quit; workloads keep running",
    "",
    "Every change asks for confirmation and runs as a normal orca command with your permissions.",
    "",
    "CPU is in cores. Sparklines cover the last 100 seconds. P95 is the 95th percentile of latency.",
    "FREE is free disk space. ★ marks the Raft leader.",
)


class ScreenState:
    """UI state of a screen of `rows` by `columns`.

    `below` is the pane under the services. `stream` is the most recently shown of events, logs and GPUs.
    """

    def __init__(self, *, shows_traffic: bool = False) -> None:
        self.focus = Pane.SERVICES
        self.below = self.stream = Pane.EVENTS
        self.shows_traffic = shows_traffic
        self.mode: Mode = NormalMode()
        self.notice: tuple[str, str] = ("", "")
        self.read_moved = ""
        self.rows, self.columns = 24, 80
        self._has_chosen_below = False
        self._chosen: dict[Pane, str] = {}
        self._filters: dict[Pane, str] = {}
        self._drawn: TopSnapshot | None = None
        self._sheets: dict[tuple[Pane, int, bool, str], PaneTable] = {}
        """Tables cached for the last drawn snapshot: laying out 1,000 services takes 40 ms."""

    def boxes(self, news: TopSnapshot) -> tuple[Box, ...]:
        """Return the position of each pane."""
        count = len(news.services or ())
        return arrange(self.rows, self.columns, self.below, self.stream, count, panes_of(news))

    def sheet(self, pane: Pane, news: TopSnapshot) -> PaneTable:
        """Return the filtered table of `pane`."""
        width = next((box.width for box in self.boxes(news) if box.pane is pane), self.columns)
        if news is not self._drawn:
            self._drawn, self._sheets = news, {}
        wanted = (pane, width, self.shows_traffic, self.filter_of(pane))
        found = self._sheets.get(wanted)
        if found is None:
            sheet = make_table(pane, news, width, shows_traffic=self.shows_traffic)
            found = self._sheets[wanted] = matching(pane, sheet, wanted[-1])
        return found

    def filter_of(self, pane: Pane) -> str:
        """Return the filter text of `pane`."""
        if isinstance(self.mode, InputMode) and not self.mode.service and pane is self.focus:
            return self.mode.text
        return self._filters.get(pane, "")

    def place(self, pane: Pane, rows: Sequence[Row]) -> int:
        """Return the index of the selected row. Stream panes default to the last row."""
        chosen = self._chosen.get(pane)
        at = next((at for at, row in enumerate(rows) if row.key == chosen), None)
        if at is None:
            return max(len(rows) - 1, 0) if pane.is_stream else 0
        return at

    def chosen(self, pane: Pane, news: TopSnapshot) -> str:
        """Return the key of the selected row in `pane`, or an empty string."""
        rows = self.sheet(pane, news).rows
        return rows[self.place(pane, rows)].key if rows else ""

    def service(self, news: TopSnapshot) -> ServiceView | None:
        """Return the selected alert's service if the alerts pane has focus, else the selected service."""
        key = self.chosen(Pane.SERVICES, news)
        if self.focus is Pane.ALERTS:
            of_alert = next((one.service for one in news.alerts if one.id == self.chosen(Pane.ALERTS, news)), None)
            key = key if of_alert is None else str(of_alert)
        return next((one for one in news.services or () if one.id == key), None)

    def wants_logs_of(self, news: TopSnapshot) -> ServiceId | None:
        """Return the service whose logs are visible, if any."""
        is_shown = any(box.pane is Pane.LOGS for box in self.boxes(news))
        service = self.service(news) if is_shown else None
        return None if service is None else service.id

    def select_default_pane(self, news: TopSnapshot) -> None:
        """Show the alerts pane while alerts are firing, until the user selects a pane."""
        if not self._has_chosen_below:
            self.below = Pane.ALERTS if self.sheet(Pane.ALERTS, news).rows else Pane.EVENTS

    def set_status(self, text: str, style: str) -> None:
        """Show a status message until the next key."""
        self.notice = (text, style)

    def fill_pager(self, lines: Sequence[str]) -> None:
        """Fill the pager with `lines`, unless it has been closed."""
        if isinstance(self.mode, PagerMode):
            self.mode = msgspec.structs.replace(self.mode, lines=tuple(lines))

    def press(self, key: str, news: TopSnapshot) -> Action | None:
        """Handle `key`, a character or a name such as up, tab, enter or escape. Return the resulting action."""
        self.notice, self.read_moved = ("", ""), news.moved
        if key == "c-c":
            return Quit()
        match self.mode:
            case ConfirmMode() as asked:
                self.mode = NormalMode()
                if key in {"y", "Y"}:
                    return Run(asked.words)
                self.set_status("nothing was changed", "dim")
                return None
            case InputMode() as typed:
                return self._type(typed, key)
            case PagerMode() as read:
                self._read(read, key)
                return None
            case _:
                return self._handle_normal(key, news)

    def _type(self, typed: InputMode, key: str) -> Action | None:
        if key == "enter":
            self.mode = NormalMode()
            if not typed.service:
                self._filters[self.focus] = typed.text
            elif typed.text and int(typed.text) != typed.replicas:
                return Run(("scale", f"{typed.service}={int(typed.text)}", "--detach"))
            return None
        if key == "escape":
            self.mode = NormalMode()
            self._filters.pop(self.focus, None)
        elif key == "backspace":
            self.mode = msgspec.structs.replace(typed, text=typed.text[:-1])
        elif len(key) == 1 and key.isprintable():
            is_fitting = not typed.service or (key.isdecimal() and len(typed.text) < REPLICAS_DIGITS_MAX)
            self.mode = msgspec.structs.replace(typed, text=typed.text + key) if is_fitting else typed
        return None

    def _read(self, read: PagerMode, key: str) -> None:
        if key in {"escape", "q", "enter", "d", "?"}:
            self.mode = NormalMode()
            return
        steps = {"up": -1, "k": -1, "down": 1, "j": 1, "pageup": -PAGE, "pagedown": PAGE, " ": PAGE}
        at = {"g": 0, "home": 0, "G": len(read.lines), "end": len(read.lines)}.get(key, read.at + steps.get(key, 0))
        self.mode = msgspec.structs.replace(read, at=min(max(at, 0), len(read.lines) - 1))

    def _handle_normal(self, key: str, news: TopSnapshot) -> Action | None:
        if key == "q":
            return Quit()
        if self._move(key, news) or self._go(key, news):
            return None
        if key == "/":
            self.mode = InputMode(self.filter_of(self.focus))
        elif key == "escape":
            self._filters.pop(self.focus, None)
        elif key == "t":
            self.shows_traffic = not self.shows_traffic
        elif key == "?":
            self.mode = PagerMode("keys", HELP)
        elif key in {"enter", "d"}:
            return self._describe(news)
        elif key in {"s", "r", "x", "a"}:
            self._confirm(key, news)
        return None

    def _move(self, key: str, news: TopSnapshot) -> bool:
        steps = {"up": -1, "k": -1, "down": 1, "j": 1, "pageup": -PAGE, "pagedown": PAGE}
        if key not in steps and key not in {"g", "home", "G", "end"}:
            return False
        rows = self.sheet(self.focus, news).rows
        if rows:
            last = len(rows) - 1
            at = self.place(self.focus, rows) + steps.get(key, 0)
            at = min(max({"g": 0, "home": 0, "G": last, "end": last}.get(key, at), 0), last)
            if self.focus.is_stream and at == last:
                self._chosen.pop(self.focus, None)
            else:
                self._chosen[self.focus] = rows[at].key
        return True

    def _go(self, key: str, news: TopSnapshot) -> bool:
        panes = panes_of(news)
        by_key = {pane.key: pane for pane in panes}
        if key in {"tab", "s-tab", "right", "left"}:
            step = 1 if key in {"tab", "right"} else -1
            self._show(panes[(panes.index(self.focus) + step) % len(panes)])
        elif key in by_key:
            self._show(by_key[key])
        elif key in {"l", "e"}:
            service = self.service(news)
            if service is not None:
                self._chosen[Pane.SERVICES] = str(service.id)
                self._filters.pop(Pane.SERVICES, None)
            self._show(Pane.LOGS if key == "l" else Pane.EVENTS)
            if key == "e" and service is not None:
                self._filters[Pane.EVENTS] = display_name(service.id)
        else:
            return False
        return True

    def _show(self, pane: Pane) -> None:
        self.focus = pane
        if pane is not Pane.SERVICES:
            self.below, self._has_chosen_below = pane, True
        if pane.is_stream or pane is Pane.GPUS:
            self.stream = pane

    def _describe(self, news: TopSnapshot) -> Action | None:
        key = self.chosen(self.focus, news)
        if not key:
            return None
        if self.focus is Pane.EVENTS or self.focus is Pane.LOGS:
            row = next(row for row in self.sheet(self.focus, news).rows if row.key == key)
            self.mode = PagerMode(
                self.focus.value, tuple(cell if isinstance(cell, str) else cell.text for cell in row.cells)
            )
            return None
        commands: dict[Pane, Callable[[], tuple[Words, ...]]] = {
            Pane.SERVICES: lambda: (("ps", _short(key)), ("why", _short(key)), ("history", _short(key))),
            Pane.NODES: lambda: (("nodes",), ("label", key), ("quorum",)),
            Pane.GPUS: lambda: (("stats", "--since", "1h", "--nodes"),),
            Pane.ALERTS: lambda: (("alerts", "show", key),),
        }
        found = commands[self.focus]()
        self.mode = PagerMode(" · ".join(f"orca {' '.join(words)}" for words in found))
        return Open(found)

    def _confirm(self, key: str, news: TopSnapshot) -> None:
        if self.focus is Pane.NODES:
            self.mode = self._confirm_node_action(news) if key == "x" else self.mode
        elif key == "a":
            alert = self.chosen(Pane.ALERTS, news) if self.focus is Pane.ALERTS else ""
            if alert:
                self.mode = ConfirmMode(f"Acknowledge {alert}?", ("alerts", "ack", alert))
        elif (service := self.service(news)) is not None:
            self.mode = _confirm_service_action(key, service)

    def _confirm_node_action(self, news: TopSnapshot) -> Mode:
        name = self.chosen(Pane.NODES, news)
        node = next((one for one in news.nodes if one.facts.name == name), None)
        if node is None:
            self.set_status(f"{name} is not a node of this cluster" if name else "no node is selected", "yellow")
            return self.mode
        if node.availability is not NodeAvailability.ACTIVE:
            return ConfirmMode(f"Undrain {name}?", ("undrain", name))
        return ConfirmMode(
            f"Drain {name} ({_replicas_text(replicas_by_node(news)[node.facts.id])})?",
            ("drain", name, "--detach"),
        )


def _confirm_service_action(key: str, service: ServiceView) -> Mode:
    name = _short(service.id)
    if key == "s":
        return InputMode(service=name, replicas=service.replicas)
    if key == "r":
        return ConfirmMode(f"Restart {name} ({_replicas_text(service.replicas)})?", ("restart", name, "--detach"))
    if service_state(service).text == "stopped":
        return ConfirmMode(f"Start {name}?", ("start", name, "--detach"))
    return ConfirmMode(f"Stop {name} ({_replicas_text(service.replicas)})?", ("stop", name, "--detach"))


def _replicas_text(count: int) -> str:
    return "1 replica" if count == 1 else f"{count} replicas"


def _short(service: str) -> str:
    return display_name(ServiceId(service))
