"""Parse sentences such as `3 replicas of nginx on example.com with 512 MB`. No I/O.

Each rule removes the words it recognizes; the rest are reported as unrecognized. Words apply to the preceding image,
and words before the first image apply to that image.
"""

import re
from collections.abc import Callable
from typing import Final

import msgspec

from orca.specs.image_catalog import CATALOG, NAMES

PROMPT_CHARACTERS_MAX: Final = 500
SERVICES_MAX: Final = 5


class RequestedService(msgspec.Struct, kw_only=True):
    """Requested settings of one service; None or empty means unspecified. `known` is its catalog key."""

    known: str = ""
    image: str = ""
    tag: str = ""
    name: str = ""
    memory: str = ""
    cpu: str = ""
    replicas: int | None = None
    port: int | None = None
    domains: list[str] = []
    health: str = ""
    schedule: str = ""
    command: str = ""
    volumes: list[str] = []
    has_volume: bool | None = None
    is_alone: bool = False
    gpus: int = 0
    env: dict[str, str] = {}


class ParsedPrompt(msgspec.Struct, frozen=True, kw_only=True):
    """The requested services and project, and the unrecognized words."""

    services: tuple[RequestedService, ...]
    project: str = ""
    left_out: tuple[str, ...] = ()


_NUMBERS: Final = {"one": 1, "two": 2, "three": 3, "four": 4, "five": 5, "six": 6, "ten": 10, "a": 1, "single": 1}
_NUMBER: Final = rf"(\d{{1,4}}|{'|'.join(_NUMBERS)})"
_AMOUNT: Final = r"(\d{1,6}(?:\.\d{1,3})?)"
_DAYS: Final = ("sun", "mon", "tue", "wed", "thu", "fri", "sat")
_TIME: Final = r"(?:,? at (\d{1,2})(?::(\d\d))? ?(am|pm|o'clock)?)?"
_MARK: Final = re.compile(r"\x00(\d+)\x00")
_FILLER_TEXT: Final = """
    a an and the with of for on in at to that which is are as it its i we my our want need needs please give me make
    create run runs running deploy start service services container containers image app application using use uses
    having has have some plus also by from via under behind server instance instances one cron job cronjob each ram
    memory limit limits up storage data every time public database db
"""
_REPOSITORIES: Final = {one.image.rpartition(":")[0]: name for name, one in CATALOG.items()}
_VAGUE: Final = frozenset({"database", "db", "sql", "cache", "blog", "website", "webserver", "s3"})
"""Generic words that select an image only if no other word does."""
_FILLER: Final = _VAGUE.union(_FILLER_TEXT.split())


def parse_prompt(text: str) -> ParsedPrompt:
    """Parse `text`. The result has no services if no image was recognized."""
    reader = _Reader(text[:PROMPT_CHARACTERS_MAX])
    project = reader.take(r"\b(?:in|for) (?:the )?project ([a-z0-9][a-z0-9-]{0,62})\b")
    reader.take_quoted()
    reader.take_images()
    reader.take_known()
    pieces = reader.pieces()
    services = tuple(_read_service(piece) for piece in pieces[:SERVICES_MAX])
    left = [word for piece in pieces for word in piece.left_out()] if pieces else reader.left_out()
    left += [one.wish.name for one in pieces[SERVICES_MAX:]]
    return ParsedPrompt(services=services, project=project[0] if project else "", left_out=tuple(dict.fromkeys(left)))


class _Reader:
    """A sentence from which rules remove the parts they match."""

    def __init__(self, text: str, wish: RequestedService | None = None) -> None:
        plain = "".join(one if one.isprintable() else " " for one in text.replace("’", "'"))
        self.text = f" {plain} "
        self.wish = RequestedService() if wish is None else wish
        self._found: list[RequestedService] = []

    def take(self, pattern: str) -> tuple[str, ...] | None:
        """Remove the first match of `pattern` and return its groups in lowercase."""
        found = re.search(pattern, self.text, re.IGNORECASE)
        if found is None:
            return None
        self.text = f"{self.text[: found.start()]} , {self.text[found.end() :]}"
        return tuple((one or "").lower() for one in found.groups()) or ("",)

    def take_quoted(self) -> None:
        """Extract a quoted command and `KEY=value` pairs, preserving case."""
        quoted = re.search(r"""\b(?:run(?:s|ning)?|commands?|executes?) ["'`]([^"'`]{1,400})["'`]""", self.text)
        if quoted is not None:
            self.wish.command = quoted[1]
            self.text = self.text.replace(quoted[0], " , ", 1)
        for pair in re.finditer(r"(?<!\S)([A-Z_][A-Z0-9_]{0,63})=(\S{0,200})", self.text):
            self.wish.env = {**self.wish.env, pair[1]: pair[2].rstrip(",;")}
        self.text = re.sub(r"(?<!\S)[A-Z_][A-Z0-9_]{0,63}=\S{0,200}", " , ", self.text)

    def take_images(self) -> None:
        """Extract image references such as `ghcr.io/acme/web:3`."""
        name = r"[a-z0-9][a-z0-9._-]{0,100}"
        path = rf"(?::\d{{2,5}})?(?:/{name}){{1,6}}(?::[\w.-]{{1,60}})?"
        plain = r"[a-z][a-z0-9._-]{0,100}:[a-z0-9][\w.-]{0,60}"
        pattern = rf"(?<![\w/.:@-])((?:{name}{path}|{plain})(?:@sha256:[0-9a-f]{{64}})?)(?![\w/])"

        def mark(found: re.Match[str]) -> str:
            image = found[1].rstrip(".")
            base, _, tag = image.partition(":")
            known = _REPOSITORIES.get(base, "")
            if known and "@" not in image:
                return self._mark(RequestedService(known=known, name=known, tag=tag))
            return self._mark(RequestedService(image=image, name=_name_of(image)))

        self.text = re.sub(pattern, mark, self.text)

    def take_known(self) -> None:
        """Extract catalog names. A generic word next to a specific one (`a postgres database`) adds no service."""
        words = sorted(NAMES, key=len, reverse=True)

        def mark(found: re.Match[str]) -> str:
            name = NAMES[found[1].lower()]
            return self._mark(RequestedService(known=name, name=name, tag=found[2] or ""))

        version = (
            r"(?:[ :]v?(\d{1,3}(?:\.\d{1,4}){0,2})(?= |,|$)(?! *(?:[\d*]|x|cop|repl|inst|g|m|k|c|hour|day|times)))?"
        )
        for chosen in ([one for one in words if one not in _VAGUE], [one for one in words if one in _VAGUE]):
            if not self._found:
                pattern = rf"(?<![\w./=-])({'|'.join(map(re.escape, chosen))})s?{version}(?![\w/=-]|\.\w)"
                self.text = re.sub(pattern, mark, self.text, flags=re.IGNORECASE)

    def _mark(self, wish: RequestedService) -> str:
        self._found.append(wish)
        return f" \x00{len(self._found) - 1}\x00 "

    def pieces(self) -> list[_Reader]:
        """Split the sentence into one reader per service, in order."""
        parts = _MARK.split(self.text)
        found = []
        for number in range(1, len(parts), 2):
            wish = self._found[int(parts[number])]
            words = parts[number + 1]
            if number == 1:
                words = f"{parts[0]} , {words}"
                wish.command, wish.env = self.wish.command, self.wish.env
            found.append(_Reader(words, wish))
        return found

    def left_out(self) -> list[str]:
        """Return the unmatched words, except filler words."""
        words = [one.strip(".,;:!?\"'`()").lower() for one in self.text.split()]
        return [one for one in words if one and one not in _FILLER]


def _read_service(reader: _Reader) -> RequestedService:
    wish = reader.wish
    for rule in _RULES:
        rule(reader, wish)
    return wish


def _names(reader: _Reader, wish: RequestedService) -> None:
    if found := reader.take(r"\b(?:called|named|name) ([a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?)\b"):
        wish.name = found[0]


def _paths(reader: _Reader, wish: RequestedService) -> None:
    wish.volumes = []
    while found := reader.take(r"\bvolumes? (?:at|in|on|under|mounted at|for|to) (/[a-z0-9._/-]{1,200})"):
        wish.volumes.append(found[0])
    if found := reader.take(r"\bhealth ?(?:check(?:ed)?)?s?(?: (?:at|on|by|is))? (/[a-z0-9._/-]{0,200})"):
        wish.health = found[0]
    if reader.take(
        r"\b(?:without|no) (?:a |any )?(?:volumes?|persistence|persistent (?:storage|data|volume)|storage|disk)\b"
    ):
        wish.has_volume = False
    elif reader.take(
        r"\b(?:persist\w*|volumes?|durable|keep\w*(?: its| the)? data|disk|persistent (?:storage|data|volume))\b"
    ):
        wish.has_volume = True


def _amounts(reader: _Reader, wish: RequestedService) -> None:
    if found := reader.take(rf"\b(?:{_AMOUNT}|(half a)|(one|a|two|four|eight)) ?(?:v?cpus?|cores?|processors?)\b"):
        words = {"one": "1", "a": "1", "two": "2", "four": "4", "eight": "8"}
        wish.cpu = found[0] or ("0.5" if found[1] else words[found[2]])
    elif found := reader.take(r"\b(\d{1,6})m (?:v?cpus?|cores?)\b"):
        wish.cpu = f"{found[0]}m"
    unit = r"(g|m|k)(?:i?b|ig(?:abyte)?s?|egabytes?|ibibytes?|igs?|bytes?)?"
    if found := reader.take(
        rf"\b{_AMOUNT} ?{unit}\b(?! ?(?:of )?(?:volume|disk|storage|space))(?: of)?(?: memory| ram)?"
    ):
        wish.memory = f"{found[0]}{found[1].upper()}i"


def _counts(reader: _Reader, wish: RequestedService) -> None:
    if reader.take(r"\b(?:singleton|(?:only|exactly|at most|just) (?:one|1)(?: copy| instance| replica)?)\b"):
        wish.is_alone = True
    found = reader.take(rf"\b{_NUMBER} ?(?:x|replicas?|cop(?:y|ies)|instances?|times)\b(?: of)?")
    found = found or reader.take(r"\b(?:replicas?|copies|instances) ?[=:]? ?(\d{1,4})\b")
    found = found or reader.take(r"^ *(\d{1,3}|two|three|four|five|six|ten) *(?=,)")
    if found:
        wish.replicas = _NUMBERS.get(found[0]) or int(found[0])


def _networking(reader: _Reader, wish: RequestedService) -> None:
    if found := reader.take(r"(?:\bports? ?|(?<![\w:]):)(\d{1,5})\b"):
        wish.port = int(found[0])
    wish.domains = []
    label = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
    while found := reader.take(rf"(?<![\w./@-])(?:https?://)?((?:\*\.)?(?:{label}\.){{1,5}}[a-z]{{2,24}})/?(?![\w-])"):
        wish.domains.append(found[0])
    if found := reader.take(rf"\b(?:{_NUMBER} )?(?:nvidia )?(?:gpus?|cuda|graphics cards?)\b"):
        wish.gpus = _NUMBERS.get(found[0]) or int(found[0] or 1)


def _times(reader: _Reader, wish: RequestedService) -> None:
    if found := reader.take(r"\bevery (\d{1,2}) ?(minutes?|mins?|hours?)\b"):
        wish.schedule = f"*/{found[0]} * * * *" if found[1].startswith("m") else f"0 */{found[0]} * * *"
    elif reader.take(r"\b(?:hourly|every hour)\b"):
        wish.schedule = "0 * * * *"
    elif reader.take(r"\bevery minute\b"):
        wish.schedule = "* * * * *"
    elif found := reader.take(rf"\b(?:every|each|on) ({'|'.join(_DAYS)})[a-z]{{0,6}}{_TIME}"):
        wish.schedule = _at(found[1:], str(_DAYS.index(found[0])))
    elif found := reader.take(rf"\b(?:weekly|every week){_TIME}"):
        wish.schedule = _at(found, "0")
    elif found := reader.take(rf"\b(?:on weekdays|every weekday|every working day){_TIME}"):
        wish.schedule = _at(found, "1-5")
    elif found := reader.take(rf"\b(?:daily|nightly|every (?:day|night|morning|evening)){_TIME}"):
        wish.schedule = _at(found, "*")
    elif found := reader.take(r"((?:(?:\*|\d[\d,/-]*|\*/\d{1,2}) +){4}(?:\*|[\w,/-]+))"):
        wish.schedule = " ".join(found[0].split())


def _at(time: tuple[str, ...], weekday: str) -> str:
    """Build a cron expression. The time defaults to 03:00, when load is usually low."""
    hour = int(time[0]) if time[0] else 3
    if time[2] == "pm" and hour < 12:
        hour += 12
    return f"{int(time[1] or 0)} {hour} * * {weekday}"


def _name_of(image: str) -> str:
    """Derive a service name from an image: `web` for `ghcr.io/acme/web:3`."""
    last = image.partition("@")[0].rpartition("/")[2].partition(":")[0]
    return re.sub(r"[^a-z0-9]+", "-", last.lower()).strip("-")[:63] or "app"


_RULES: Final[tuple[Callable[[_Reader, RequestedService], None], ...]] = (
    _names,
    _times,
    _amounts,
    _paths,
    _counts,
    _networking,
)
"""Order matters: `every 5 minutes` must not be read as memory, nor `at /data` as a port."""
