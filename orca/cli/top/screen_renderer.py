"""Render the `orca top` screen as colored lines. Never blocks."""

from typing import Final

from orca.cli.output import response_tables
from orca.cli.output.console import unpainted
from orca.cli.output.text_layout import clean, cut, paint, table, width_of, wrap
from orca.cli.top.key_handling import ConfirmMode, InputMode, PagerMode, ScreenState
from orca.cli.top.layout import COLUMNS_MIN, ROWS_MIN, Box, window
from orca.cli.top.panes import Pane, firing
from orca.cli.top.snapshot import TopSnapshot
from orca.model.ids import display_name
from orca.model.services.conditions import count_services
from orca.model.units import format_duration

STALE_S: Final = 6.0
ROWS_MEASURED: Final = 100
_KEYS: Final = {
    Pane.SERVICES: "d why  l logs  e events  s scale  r restart  x stop  / filter",
    Pane.NODES: "d details  x drain  / filter",
    Pane.ALERTS: "d causes  a ack  l logs  e events  r restart  / filter",
    Pane.EVENTS: "d details  / filter  Esc clear",
    Pane.LOGS: "d details  / filter  Esc clear",
    Pane.GPUS: "d last hour  / filter",
}


def draw(board: ScreenState, news: TopSnapshot, now_s: float) -> list[str]:
    """Render `board.rows` lines of `board.columns` columns. `now_s` uses the clock of `news.heard_s`."""
    rows, columns = board.rows, board.columns
    if rows < ROWS_MIN or columns < COLUMNS_MIN:
        said = f"orca top needs {COLUMNS_MIN} columns and {ROWS_MIN} lines; this terminal has {columns} and {rows}"
        return [_fill(line, columns) for line in (wrap(said, columns) + [""] * rows)[:rows]]
    mode = board.mode
    body = _pager(mode, rows - 3, columns) if isinstance(mode, PagerMode) else _boxes(board, news, rows - 3)
    return [_header(news, columns, now_s), *body, _status_line(board, news, columns), _keys(board, columns)]


def _fill(text: str, width: int) -> str:
    """Pad or truncate `text` to `width` columns. Truncated text loses its color."""
    plain = unpainted(text)
    size = width_of(plain)
    if size > width:
        text = cut(plain, width)
        size = width_of(text)
    return text + " " * (width - size)


def _paint(text: str, style: str) -> str:
    return paint(text, style, is_coloured=True)


def _header(news: TopSnapshot, columns: int, now_s: float) -> str:
    alerts = [one for one in firing(news) if one.acknowledged is None]
    members = [one for one in news.members if not one.state.is_for_good]
    alive = sum(not one.state.is_gone for one in members)
    leader = next((one.name for one in news.members if one.id is not None and one.id == news.leader), "")
    parts = [_paint(" orca ", "bold reverse")]
    if news.services is not None:
        counts = news.counts or count_services(news.services)
        parts += [
            _paint(f"{len(alerts)} alert{'' if len(alerts) == 1 else 's'}", "bold red" if alerts else "dim"),
            _paint(clean(counts.text), "yellow" if counts.unhealthy else ""),
            _paint(f"{alive} of {len(members)} nodes", "" if alive == len(members) else "yellow"),
            f"leader {clean(leader)}" if leader else _paint("no leader", "yellow"),
        ]
    age_s = now_s - news.heard_s
    if news.problem:
        where = _paint(cut(clean(news.problem), max(columns // 2, 10)), "yellow")
    elif not news.node:
        where = _paint("loading …", "dim")
    elif age_s > STALE_S:
        where = _paint(f"{clean(news.node)}, {format_duration(round(age_s))} ago", "yellow")
    else:
        where = _paint(clean(news.node), "dim")
    left = parts[0] + " " + _paint(" · ", "dim").join(parts[1:])
    room = columns - width_of(unpainted(where)) - 1
    return _fill(left, room) + " " + where


def _status_line(board: ScreenState, news: TopSnapshot, columns: int) -> str:
    match board.mode:
        case ConfirmMode(question=question):
            return _fill(_paint(f" {question} ", "bold reverse") + "  y confirm · any other key cancels", columns)
        case InputMode(text=text, service="", replicas=_):
            return _fill(f" filter: {text}▏  Enter apply · Esc clear", columns)
        case InputMode(text=text, service=service, replicas=replicas):
            said = f" scale {service} from {replicas} replicas to: {text}▏  Enter apply · Esc cancel"
            return _fill(said, columns)
    text, style = board.notice
    if not text and news.moved != board.read_moved:
        text, style = news.moved, "yellow"
    if not text:
        text, style = _selection_hint(board, news)
    return _fill(_paint(cut(f" {clean(text)}", columns), style), columns)


def _selection_hint(board: ScreenState, news: TopSnapshot) -> tuple[str, str]:
    """Return the most important detail of the selected row, and its style."""
    if board.focus is Pane.ALERTS:
        alert = next((one for one in news.alerts if one.id == board.chosen(Pane.ALERTS, news)), None)
        if alert is not None:
            return alert.headline, "cyan"
    if board.focus is Pane.SERVICES and (service := board.service(news)) is not None:
        why = response_tables.why_lines(service, news.at_ms)
        if why:
            return why[0], "yellow"
        routes = ", ".join(response_tables.route_text(route) for route in service.routes)
        parts = [service.workload, routes, f"revision {service.revision}"]
        return f"{display_name(service.id)}: " + " · ".join(part for part in parts if part), "dim"
    return "", ""


def _keys(board: ScreenState, columns: int) -> str:
    if isinstance(board.mode, PagerMode):
        return _fill(_paint(" ↑↓ move  Esc back", "dim"), columns)
    said, rest = f" {_KEYS[board.focus]}", "? help  q quit "
    if width_of(said) + 2 + width_of(rest) > columns:
        rest = "? help "
    room = columns - width_of(rest) - 2
    return _paint(_fill(said, room) + "  " + rest, "dim")


def _boxes(board: ScreenState, news: TopSnapshot, height: int) -> list[str]:
    """Compose all panes into screen lines."""
    lines: list[list[tuple[int, str]]] = [[] for _ in range(height)]
    for box in board.boxes(news):
        for at, line in enumerate(_box(box, board, news)):
            lines[box.top - 1 + at].append((box.left, line))
    whole = []
    for pieces in lines:
        text, used = "", 0
        for left, piece in sorted(pieces, key=lambda one: one[0]):
            text += " " * (left - used) + piece
            used = left + width_of(unpainted(piece))
        whole.append(text)
    return whole


def _box(box: Box, board: ScreenState, news: TopSnapshot) -> list[str]:
    """Render a pane's title and table in `box.height` lines and mark the selected row."""
    sheet = board.sheet(box.pane, news)
    has_head = any(column.title for column in sheet.columns) and box.pane is not Pane.LOGS
    height = box.height - 1 - has_head
    lines = [_title(box, board, len(sheet.rows), news)]
    if not sheet.rows:
        lines += [_paint(_fill(f"  {sheet.empty}", box.width), "dim")]
        return lines + [" " * box.width] * (box.height - len(lines))
    at = board.place(box.pane, sheet.rows)
    shown = window(len(sheet.rows), at, height)
    # Measure only the visible rows of a long table. Measure all rows of a short one, so that scrolling keeps its
    # widths.
    drawn = shown if len(sheet.rows) > ROWS_MEASURED else range(len(sheet.rows))
    head, *body = table(
        sheet.columns, [sheet.rows[index].cells for index in drawn], width=box.width - 2, is_coloured=True
    )
    if has_head:
        lines.append(_paint(_fill("  " + unpainted(head), box.width), "dim"))
    for index in shown:
        line = body[index - drawn.start]
        is_chosen = index == at
        if is_chosen and box.pane is board.focus:
            lines.append(_paint(_fill("▸ " + unpainted(line), box.width), "reverse"))
        else:
            lines.append(_fill(("▸ " if is_chosen and not box.pane.is_stream else "  ") + line, box.width))
    return lines + [" " * box.width] * (box.height - len(lines))


def _title(box: Box, board: ScreenState, count: int, news: TopSnapshot) -> str:
    """Render `─ 1 services ──────── 12 ─`. Panes that share the region are all listed, the visible one in bold."""
    names = []
    for pane in box.tabs:
        name = f"{pane.key} {pane.value}"
        if pane is Pane.ALERTS and (number := len(firing(news))):
            name += f" ({number})"
        if pane is Pane.LOGS and pane is box.pane and news.logs_of is not None:
            name += f" of {display_name(news.logs_of)}"
        style = "dim" if pane is not box.pane else "bold cyan" if pane is board.focus else "bold"
        names.append(_paint(name, style))
    text = _paint("─ ", "dim") + "   ".join(names) + " "
    wanted = board.filter_of(box.pane)
    end = f" {count} matching “{clean(wanted)}” ─" if wanted else f" {count} ─" if count else "─"
    room = box.width - width_of(unpainted(text)) - width_of(end)
    return _fill(text + _paint("─" * max(room, 0) + end, "dim"), box.width)


def _pager(read: PagerMode, height: int, columns: int) -> list[str]:
    """Render the pager at its scroll position."""
    lines = [part for line in read.lines for part in (wrap(clean(line), columns - 4) if _is_prose(line) else [line])]
    first = min(read.at, max(len(lines) - height + 1, 0))
    title = _paint("─ ", "dim") + _paint(cut(read.title, columns - 6), "bold cyan") + " "
    title += _paint("─" * max(columns - width_of(unpainted(title)), 0), "dim")
    body = [_fill("  " + clean(line), columns) for line in lines[first : first + height - 1]]
    return [_fill(title, columns), *body, *[" " * columns] * (height - 1 - len(body))]


def _is_prose(line: str) -> bool:
    """Return whether a long line may be wrapped. Table rows are truncated instead."""
    return "   " not in line.strip()
