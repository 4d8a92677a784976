"""HTTP basic authentication (RFC 7617) against `htpasswd` files.

Password hashes are deliberately slow (about 0.1 s), so they run in a few threads. Successful checks are cached by keyed
hash, so that no password stays in memory.
"""

import base64
import binascii
import ctypes
import hmac
import secrets
from functools import lru_cache
from typing import Final

import trio

KEPT_MAX: Final = 10_000
KEPT_S: Final = 600.0
CHECKS_MAX: Final = 2
"""Concurrent hashing threads, kept low to leave CPU for other work."""
_LIBRARIES: Final = ("libcrypt.so.1", "libcrypt.so.2", "libc.so.6", "libc.so")
_STRONG: Final = ("$2a$", "$2b$", "$2y$", "$5$", "$6$", "$y$", "$7$")
_DUMMY_HASH: Final = "$2y$10$abcdefghijklmnopqrstuuj7m4XYqbm74SxoBcXyw8to0CQ061DVG"


class PasswordChecker:
    """Verifies Authorization headers."""

    def __init__(self) -> None:
        self._key = secrets.token_bytes(32)
        self._verified: dict[bytes, float] = {}
        self._threads = trio.CapacityLimiter(CHECKS_MAX)

    def is_cached(self, authorization: bytes, users: bytes) -> bool:
        """Return whether these credentials were recently verified against the same `users`."""
        return self._verified.get(self._digest(authorization, users), 0.0) > trio.current_time()

    async def check(self, authorization: bytes, users: bytes) -> bool:
        """Return whether `authorization` matches one of the `name:hash` lines in `users`."""
        named = read_basic(authorization)
        if named is None:
            return False
        name, password = named
        found = next((line for line in users.splitlines() if line.partition(b":")[0] == name and name), b"")
        # Hash for unknown users too, so that timing does not reveal which names exist.
        stored = found.partition(b":")[2].strip().decode("latin-1") or _DUMMY_HASH
        is_right = await trio.to_thread.run_sync(matches, password, stored, limiter=self._threads) and bool(found)
        if is_right:
            if len(self._verified) >= KEPT_MAX:
                self._verified.clear()
            self._verified[self._digest(authorization, users)] = trio.current_time() + KEPT_S
        return is_right

    def _digest(self, authorization: bytes, users: bytes) -> bytes:
        return hmac.digest(self._key, b"%d:%b%b" % (len(authorization), authorization, users), "sha256")


def read_basic(authorization: bytes) -> tuple[bytes, bytes] | None:
    """Parse the user name and password from an Authorization header; None if it is not valid basic auth."""
    scheme, _, given = authorization.partition(b" ")
    if scheme.lower() != b"basic":
        return None
    try:
        name, colon, password = base64.b64decode(given.strip(), validate=True).partition(b":")
    except binascii.Error:
        return None
    return (name, password) if colon and b"\0" not in password else None


def matches(password: bytes, stored: str) -> bool:
    """Return whether `password` matches the crypt(3) hash `stored`; accepts only bcrypt, SHA-crypt and yescrypt."""
    if not stored.startswith(_STRONG) or "\0" in stored:
        return False
    made = _crypt()(password, stored.encode("latin-1"))
    return made is not None and hmac.compare_digest(made, stored.encode("latin-1"))


class _CryptData(ctypes.Structure):
    """`struct crypt_data`. Only the size matters: 32 KiB in libxcrypt, less elsewhere."""

    _fields_ = (("bytes", ctypes.c_char * (256 * 1024)),)


class _Crypt:
    """The host's crypt_r(3). Thread-safe, because each call gets its own buffer."""

    def __init__(self) -> None:
        for name in _LIBRARIES:
            try:
                self._function = ctypes.CDLL(name).crypt_r
            except OSError, AttributeError:
                continue
            self._function.restype = ctypes.c_char_p
            self._function.argtypes = (ctypes.c_char_p, ctypes.c_char_p, ctypes.POINTER(_CryptData))
            return
        raise OSError("cannot check passwords: libcrypt not found; install libcrypt1 or libxcrypt")

    def __call__(self, password: bytes, stored: bytes) -> bytes | None:
        made = self._function(password, stored, ctypes.byref(_CryptData()))
        return made if isinstance(made, bytes) else None


@lru_cache(maxsize=1)
def _crypt() -> _Crypt:
    return _Crypt()
