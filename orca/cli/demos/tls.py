"""`orca demo --tls`: serve HTTPS and verify it against the cluster's ingress CA.

The demo prints the equivalent `curl` commands but uses Python's TLS client, trusting only that CA.
"""

import time
from pathlib import Path
from typing import Any, Final, cast

import trio

from orca.cli.demos.node import DemoNode, proxy_get
from orca.cli.demos.steps import HEAL_S_MAX, Demo
from orca.client.tls import HandshakeError, tls_connector
from orca.errors import NodeUnreachableError, NotAvailableError
from orca.host.host_trust import client_context
from orca.http import tcp_connector

HOST: Final = "hello.internal"
UNKNOWN: Final = "nobody.internal"
_TOML: Final = """\
[[service]]
name = "hello"
runtime = "wasm"
module = "{module}"
port = 80
domain = "{host}"
path = "/hello"
health = "/healthz"

[service.ingress]
https = "redirect"
"""


class TlsDemo(Demo):
    """Demo of a service with a domain, served over HTTPS."""

    async def run(self) -> None:
        """Run the demo. Raises OrcaError on failure."""
        from orca.cli.output import response_tables
        from orca.client import open_client

        self.say(f"Starting a node in {self.node.directory}", "bold")
        await self.node.start()
        async with open_client(self.node.address) as client:
            self.cluster = (await client.status()).cluster
            await self._deploy(client, f"a WebAssembly HTTP service for {HOST}", await self._write())
            self.say("Fetching the ingress CA certificate, which only this demo trusts", "bold")
            with trio.move_on_after(HEAL_S_MAX):
                while not (authority := (await client.authorities()).ingress):  # noqa: ASYNC110 - no event signals it
                    await trio.sleep(0.1)
            ca = trio.Path(self.node.directory / "ingress.pem")
            await ca.write_text(authority)
            self.say(f"  orca ca show --ingress > {ca}")
        await self._request_https(Path(ca))
        await self._check_rejections(Path(ca))
        async with open_client(self.node.address) as client:
            self.result["status"] = status = await client.status()
        self.say("")
        if self.console.as_json:
            self.console.data(self.result)
        elif not self.console.is_quiet:
            response_tables.status(status, self.console)

    async def _write(self) -> Path:
        import orca.model

        module = Path(orca.model.__file__).parent.parent / "examples" / "hello" / "hello.wat"
        directory = trio.Path(self.node.directory / "hello")
        await directory.mkdir()
        await (directory / "service.toml").write_text(_TOML.format(module=module, host=HOST))
        return Path(directory)

    async def _request_https(self, ca: Path) -> None:
        self.say("Requesting the service over HTTPS, trusting only that CA", "bold")
        place = f"{HOST}:{self.node.https_port}"
        self.say(f"  curl --cacert {ca} --resolve {place}:127.0.0.1 https://{place}/hello")
        began = time.monotonic()
        answer = await _get_with_retry(self.node, ca)
        self.say(f"    {answer['body'].splitlines()[0]}", "cyan")
        self.say(
            f"  {answer['version']}, {answer['cipher']}; the certificate is for {', '.join(answer['names'])}", "green"
        )
        self.say(f"  valid until {answer['until']}, ready {time.monotonic() - began:.1f} s after the deploy", "green")
        self.result["tls"] = answer

    async def _check_rejections(self, ca: Path) -> None:
        """Check the HTTPS redirect and the rejection of unknown names. Raises NotAvailableError on failure."""
        location = await _redirect_location(self.node.http_port)
        self.say("Requesting the service over plain HTTP", "bold")
        self.say(f"  redirected to {location or '(nowhere)'}", "green" if location else "red")
        refusal = await _tls_error(self.node, ca, UNKNOWN)
        self.say(f"Requesting {UNKNOWN}, which has no route", "bold")
        self.say(f"  rejected: {refusal}" if refusal else "  served", "green" if refusal else "red")
        self.result |= {"redirected_to": location, "refused": refusal}
        if not (location and refusal):
            raise NotAvailableError("the ingress served a request that it should have rejected or redirected")


async def _get_with_retry(node: DemoNode, ca: Path) -> dict[str, Any]:
    """Retry until the certificate is issued. Raises NotAvailableError."""
    why = ""
    with trio.move_on_after(HEAL_S_MAX):
        while True:
            try:
                return await _https_get(node, ca, HOST)
            except NodeUnreachableError as error:
                why = error.message
            await trio.sleep(0.05)
    raise NotAvailableError(f"no response from https://{HOST} after {HEAL_S_MAX:g} s: {why}")


async def _https_get(node: DemoNode, ca: Path, host: str) -> dict[str, Any]:
    """GET over TLS and return the connection details and body. Raises NodeUnreachableError."""
    context = client_context(cafile=str(ca))
    details: dict[str, Any] = {}

    async def connect() -> trio.abc.Stream:
        stream: Any = await tls_connector(tcp_connector("127.0.0.1", node.https_port), context, host)()
        certificate = stream.getpeercert()
        names = [value for _, value in certificate["subjectAltName"]]
        details.update(version=stream.version(), cipher=stream.cipher()[0], names=names, until=certificate["notAfter"])
        return cast("trio.abc.Stream", stream)

    response = await proxy_get(connect, host, "/hello")
    return details | {"body": response.body.decode(errors="replace").strip()}


async def _tls_error(node: DemoNode, ca: Path, host: str) -> str:
    """Return the TLS error for `host`, or an empty string if the request succeeds."""
    try:
        await _https_get(node, ca, host)
    except NodeUnreachableError as error:
        return error.__cause__.reason if isinstance(error.__cause__, HandshakeError) else error.message
    return ""


async def _redirect_location(port: int) -> str:
    """Return the location of the 308 response to a plain request, or an empty string."""
    try:
        response = await proxy_get(tcp_connector("127.0.0.1", port), HOST, "/hello", status=308)
    except NodeUnreachableError:
        return ""
    return response.header("location") or ""
