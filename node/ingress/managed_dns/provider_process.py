"""Serve the requests of one `ZoneSession` on standard input and output."""

import os
import signal
import sys
from typing import Final

import msgspec

from node.core.clock.real_clock import boot_clock
from node.ingress.managed_dns.messages import AwaitChanges, ReadZone, RecordSet, Request, Response, WriteChange
from node.ingress.managed_dns.providers.interface import PendingAction, Provider, ProviderError
from orca.model.ingress.public_address import DnsProvider

ORPHAN_S: Final = 300
"""Ends a call that hangs after the daemon has died."""


def _connect(request: ReadZone) -> Provider:
    if request.account.provider is DnsProvider.RFC2136:
        from node.ingress.managed_dns.providers.rfc2136 import Rfc2136

        return Rfc2136(request.zone, request.account)
    if request.account.provider is DnsProvider.ROUTE53:
        from node.ingress.managed_dns.providers.route53 import Route53

        return Route53(request.zone, request.account)
    from node.ingress.managed_dns.providers.lexicon_apis import Cloudflare, Hetzner

    kind = Cloudflare if request.account.provider is DnsProvider.CLOUDFLARE else Hetzner
    return kind(request.zone, request.account)


class _Server:
    _opened: ReadZone
    _provider: Provider
    _records: tuple[RecordSet, ...]

    def __init__(self) -> None:
        self._daemon = os.getppid()
        self._pending: list[tuple[str, PendingAction]] = []

    def respond(self, request: Request) -> Response:
        try:
            return self._serve(request)
        except ImportError as error:
            return Response(problem=f"{error.name} is missing on the node; install Orca with its `dns` extra")
        except Exception as error:  # noqa: BLE001 - the libraries raise even plain Exception
            text, retry_s = error.args if isinstance(error, ProviderError) else (f"{type(error).__name__}: {error}", 0)
            return Response(problem=self._shown(text), retry_s=retry_s)

    def _shown(self, text: str) -> str:
        text = " ".join(text.replace(self._opened.account.secret, "…").split())
        return "".join(filter(str.isprintable, text[:400]))

    def _serve(self, request: Request) -> Response:
        if isinstance(request, ReadZone):
            self._opened = request
            self._provider = _connect(request)
            self._records = tuple(self._provider.read())
            return Response(records=self._records)
        if isinstance(request, WriteChange):
            for step in self._provider.steps(request.change):
                if boot_clock() > request.deadline or os.getppid() != self._daemon:
                    raise ProviderError("the change took too long and was abandoned")
                if isinstance(action := step(), PendingAction):
                    self._pending.append((request.change.after.name, action))
        elif isinstance(request, AwaitChanges):
            pending, self._pending = self._pending, []
            return Response(rejected={name: self._shown(text) for name, action in pending if (text := action.wait())})
        else:
            from node.ingress.managed_dns.providers.propagation import wait_visible

            wait_visible(self._opened, self._records, request)
        return Response()


def main() -> None:
    """Respond to each line until the input ends."""
    server, decoder = _Server(), msgspec.json.Decoder(Request)
    output, sys.stdout = sys.stdout.buffer, sys.stderr
    for line in sys.stdin.buffer:
        signal.alarm(ORPHAN_S)
        output.write(msgspec.json.encode(server.respond(decoder.decode(line))) + b"\n")
        output.flush()


if __name__ == "__main__":
    main()
