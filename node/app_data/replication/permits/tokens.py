"""Revoke a permit in another process, without waiting for that process."""

import socket


class TokenSource:
    """The daemon's side of a permit's tokens. Raises OSError."""

    def __init__(self) -> None:
        self._kept, self._token = socket.socketpair()

    def new_token(self) -> socket.socket:
        """Return a token, which the caller must close. Raises OSError."""
        return self._token.dup()

    def revoke(self) -> None:
        """Make every token invalid before this returns."""
        self._kept.shutdown(socket.SHUT_RDWR)  # closing is not enough while a child that is starting has a copy
        self._kept.close()
        self._token.close()


def is_valid(token: socket.socket) -> bool:
    """Return whether the daemon that gave out `token` still runs, and has not revoked it."""
    try:
        token.recv(1, socket.MSG_DONTWAIT)
    except BlockingIOError:  # nothing is ever sent, so only the end can be read
        return True
    except OSError:
        return False
    return False
