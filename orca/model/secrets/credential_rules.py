"""Recognize passwords, keys and tokens by their name, their form and their origin. No I/O."""

import re
from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Final

type Span = tuple[int, int]
ARGUMENT_SEPARATOR: Final = "\x1f"
"""Joins the arguments of a command for `embedded_credentials`. Patterns treat it as white space."""

_WORD: Final = re.compile(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+")
_QUALIFIER: Final = re.compile(
    r"(?: (?:b|v|base|hex|hash|old|new|previous|prod|production|dev|test|live))+$"
    r"|(?<=password) (?:db|database|user|email)$"
)
_PASSWORD_NAME: Final = re.compile(
    r"(?:password|passwd|passphrase|passcode|secret|(?<!by)(?<!com)(?<!proxy )(?<!cgi )pass"
    r"|.pwd|(?:\b|root|db|bind)pw)$"
)
_KEY_NAME: Final = re.compile(
    r"password|passwd|secret(?!ar)|credential|basic ?auth|\btoken\b|api ?key"
    r"|(?:tokens?|(?:\b|api|app|access|auth|private|master|license)keys?|\bsalt|\bpepper|\bpsk|\bpat|\bcreds"
    r"|(?:\b|master)auth|authorization|(?:erlang|release) cookie)$"
)
_DESCRIPTIVE_NAME: Final = re.compile(
    r"(?:\b(?:file|path|dir|url|uri|endpoint|hosts?|hostname|domain|port|name|user|username|db|database|email|id|arn"
    r"|version|release|revision|build|commit|sha|tag|digest|checksum|image|branch|bucket|region|zone|model|class|module"
    r"|method|type|mode|backend|provider|algorithm|hashers?|policy|encryption|header|prefix|length|timeout|ttl|stdin"
    r"|issuer|audience|scopes?|expiry|lifetime|charset|collation|locale|engine|queue"
    r"|(?:public|publishable|site|sort|cache|partition|routing|foreign) key)|^oldpwd|^(?:no|skip|ask) password)$"
)
_SWITCH: Final = re.compile(r"(?i)|yes|no|true|false|on|off|none|null|0|1|enabled?|disabled?|required|optional")
_SETTING: Final = re.compile(
    r"\d{1,7}[a-z]{0,2}|[Bb]asic|[Bb]earer|plain|login|ldap|oidc|oauth2?|jwt|trust|md5|scram-sha-256|password|token"
    r"|(?:\.|/[a-z.]+)(?:/[\w.-]+)+|[\w/.-]+\.(?:pem|key|json)|[a-z+]+://\S+"
)
_READABLE: Final = re.compile(
    r"[\w.+@-]+\.[a-z]{2,}(?::\d+)?|v?\d+[.-]\d+[.-].*|[\w.-]*\d\.\d[\w.+-]*|(?:\.|/[a-z]+)/.*|.*://.*|[\da-f:]*:[\da-f]*"
)
_CHARACTER_RUN: Final = re.compile(r"[A-Z]?[a-z]+|[A-Z]+|\d+|[!#$%&*+?@^~]+")
_RANDOM_LENGTHS: Final = range(10, 513)
_RANDOM_RUNS_MIN: Final = 4

_VALUE: Final = re.compile(r"""(?<=\x1f)([^\x1f]+)|"((?:[^"\\]|\\.)*)"|'([^']*)'|([^\s"';&]+)""")
_REST_OF_ARGUMENT: Final = re.compile(r"([^\x1f]+)")
_ASSIGNMENT: Final = re.compile(
    r"""(?<![\w.${-])(?:(?P<key>[\w.-]{2,80})(?:=| = |: (?=\S{1,500}(?:\n|$))|["']\]?\s?(?::|=>?)\s?(?=["']))"""
    r"""|define\( ?["'](?P<constant>\w{2,80})["'], ?(?=["'])"""
    r"""|(?P<flag>--?[a-z][\w.-]{2,60})\s+(?![-|<>\s]))"""
)
_OPTION: Final = re.compile(
    r"\b(?:mysql|mariadb)[\w-]{0,12}(?=\s)[^;|&\n]{0,300}?\s[\"']?-p"
    r"|\b(?:redis|valkey|keydb)-cli(?=\s)[^;|&\n]{0,300}?\s-a\s+"
    r"|\b(?:mongo(?:sh|dump|restore)?|sshpass|cqlsh|cypher-shell)(?=\s)[^;|&\n]{0,300}?\s-p\s+"
    r"|\b(?:sqlcmd|mosquitto_[ps]ub)(?=\s)[^;|&\n]{0,300}?\s-P\s+"
    r"|\bcurl(?=\s)[^;|&\n]{0,300}?\s(?:-u|--user)\s+[\"']?[\w.@-]{1,80}:"
    r"|(?i:\bauthorization:\s?(?:bearer|basic|token) |\bx-[\w-]{0,30}(?:key|token): ?"
    r"|\b(?:identified by|password) (?=')|(?<!-)\brequirepass )"
)
_FORMS: Final = tuple(
    re.compile(pattern)
    for pattern in (
        r"://[^\s:/\"']{0,200}:(?!\d{1,5}[/?,;\"'])((?:(?!://)[^\s\"]){1,1000}?)@(?![^\s:?,\"']{0,200}@)",
        r"://([\w-]{16,200})@",
        r"(?<![\w/.-])[\w.-]{1,80}:(?!//)(\S{1,200})@(?:tcp|unix)\(",
        r"://(?:hooks\.slack\.com/services|discord(?:app)?\.com/api/webhooks)/([\w/-]+)",
        r"(-----BEGIN [A-Z ]{0,20}PRIVATE KEY-----[^-]+(?:-----END [A-Z ]{0,20}PRIVATE KEY-----)?)",
        r"(?<![\w-])((?:gh[pousr]_|github_pat_|glpat-|xox[abprs]-|[sr]k_(?:live|test)_|orca-api-)[\w-]{16,})",
        r"(?<![\w-])(eyJ[\w-]{10,}\.[\w-]{10,}\.[\w-]{10,})",
    )
)
_LOOKUP: Final = re.compile(r"\$[({].*|\$[A-Z_a-z]\w*|`.*|[a-z_.]+[(\[]", re.DOTALL)
"""Code that looks a value up, such as `$PASSWORD` or `os.environ[`."""


def is_credential(name: str, value: str) -> bool:
    """Return whether `name` says that all of `value` is a credential."""
    words = _words_of(name)
    if _DESCRIPTIVE_NAME.search(words) or _SWITCH.fullmatch(value):
        return False
    return bool(_PASSWORD_NAME.search(words) or (_KEY_NAME.search(words) and not _SETTING.fullmatch(value)))


def is_external_credential(name: str, value: str) -> bool:
    """Like `is_credential`, for a variable that was kept out of the service file: a random value is enough."""
    return is_credential(name, value) or (_looks_random(value) and not _DESCRIPTIVE_NAME.search(_words_of(name)))


def embedded_credentials(text: str) -> Iterator[Span]:
    """Find the credentials in URLs, connection strings and command lines. The spans may overlap."""
    for pattern in _FORMS:
        yield from (found.span(1) for found in pattern.finditer(text) if not _LOOKUP.fullmatch(found[1]))
    yield from _values_after(text, (("password", found) for found in _OPTION.finditer(text)))
    named = ((found["key"] or found["constant"] or found["flag"], found) for found in _ASSIGNMENT.finditer(text))
    yield from _values_after(text, named)


def _values_after(text: str, keys: Iterable[tuple[str, re.Match[str]]]) -> Iterator[Span]:
    """Find the credentials that follow named matches. No value is read twice, which would take quadratic time."""
    end = 0
    for name, key in keys:
        if key.end() < end or not is_credential(name, "any value"):
            continue
        option_start = key.end() - len("-p") if key[0].endswith("-p") else key.start()
        is_argument = text[option_start - 1 : option_start + 1] == f"{ARGUMENT_SEPARATOR}-" and key[0][-1] != " "
        value = (_REST_OF_ARGUMENT if is_argument else _VALUE).match(text, key.end())
        if value is not None and (group := value.lastindex) is not None:
            end = value.end()
            if is_credential(name, value[group]) and not _LOOKUP.fullmatch(value[group]):
                yield value.span(group)


@lru_cache(maxsize=4096)
def _words_of(name: str) -> str:
    """Return `secret key` for both `SECRET_KEY_BASE` and `--secretKey`."""
    words = " ".join(_WORD.findall(name[-200:])).lower()
    return "connection pwd" if name in {"Pwd", "pwd"} else _QUALIFIER.sub("", words)


def _looks_random(value: str) -> bool:
    if len(value) not in _RANDOM_LENGTHS or re.search(r"[\s,]", value) or _READABLE.fullmatch(value):
        return False
    runs = max(len(_CHARACTER_RUN.findall(part)) for part in re.split(r"[-_./:=]", value))
    return runs >= (2 * _RANDOM_RUNS_MIN if value.isalpha() else _RANDOM_RUNS_MIN)
