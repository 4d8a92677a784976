"""Cloudflare and Hetzner Cloud DNS, through dns-lexicon.

Lexicon's client would download the public suffix list to guess the zone. The zone is known, so its providers are used
directly.
"""

import time
from collections.abc import Callable
from functools import partial
from itertools import count
from typing import Any, Final

import requests
from lexicon._private.providers import cloudflare, hetzner
from lexicon.config import ConfigResolver
from msgspec.structs import replace

from node.ingress.managed_dns.messages import RecordChange, RecordSet
from node.ingress.managed_dns.providers.interface import (
    PendingAction,
    ProviderError,
    Steps,
    plain_value,
    record_sets,
    zone_file_values,
)
from orca.model.ingress.public_address import DnsAccount

RATE_LIMITED_S: Final = 30.0
AUTOMATIC_TTL: Final = 1
POLL_S: Final = 1.0
"""Hetzner allows one request a second on average."""


class _LexiconZone:
    def __init__(self, kind: Any, endpoint_attribute: str, endpoint: str, zone: str, account: DnsAccount) -> None:
        name = account.provider.value
        self._zone = zone
        options: dict[str, Any] = {"provider_name": name, "domain": zone, name: {"auth_token": account.secret}}
        self._api = kind(ConfigResolver().with_dict(options))  # type: ignore[no-untyped-call]
        if account.server:
            setattr(self._api, endpoint_attribute, account.server.rstrip("/") + endpoint)
        _call(self._api.authenticate)

    def _request(self, method: str, url: str, body: object = None, query: object = None) -> Any:
        reply = _call(self._api._request, method, url, body, query)  # noqa: SLF001
        if reply.get("success") is False:
            raise ProviderError(f"the API reported that the request failed: {reply.get('errors')}")
        return reply


class Cloudflare(_LexiconZone):
    """A zone at Cloudflare, where each record has an ID, a TTL and a proxy setting of its own.

    Lexicon's methods neither read nor keep that setting, so only its transport is used.
    """

    def __init__(self, zone: str, account: DnsAccount) -> None:
        super().__init__(cloudflare.Provider, "api_endpoint", "", zone, account)
        self._url = f"/zones/{self._api.domain_id}/dns_records"
        self._listed: list[dict[str, Any]] = []

    def read(self) -> list[RecordSet]:
        self._listed = []
        for page in count(1):
            reply = self._request("GET", self._url, None, {"page": page, "per_page": 100})
            self._listed += reply["result"]
            if page >= reply["result_info"]["total_pages"]:
                break
        proxied = {(one["name"].lower(), one["type"]) for one in self._listed if one.get("proxied")}
        found = record_sets((one["name"], one["type"], one["content"], one["ttl"]) for one in self._listed)
        return [replace(records, is_proxied=(records.name, records.type) in proxied) for records in found]

    def steps(self, change: RecordChange) -> Steps:
        after = change.after
        settings = {"ttl": AUTOMATIC_TTL, "proxied": True} if after.is_proxied else {"ttl": after.ttl_s}
        present = [one for one in self._listed if (one["name"].lower(), one["type"]) == (after.name, after.type)]
        kept = [one for one in present if plain_value(after.type, one["content"]) in after.values]
        for value in sorted(after.values - change.before.values):
            record = {"type": after.type, "name": after.name, "content": value}
            yield partial(self._request, "POST", self._url, record | settings)
        # One proxied record makes the whole name proxied, so the kept ones must be before it goes.
        for one in (one for one in kept if one | settings != one):
            yield partial(self._request, "PATCH", f"{self._url}/{one['id']}", settings)
        for one in (one for one in present if one not in kept):
            yield partial(self._request, "DELETE", f"{self._url}/{one['id']}")


class Hetzner(_LexiconZone):
    """A zone in the Hetzner Cloud API, which calls the apex `@`.

    Each change is an action that takes 2 to 17 seconds. Lexicon's methods start one for each value, and wait for it.
    """

    def __init__(self, zone: str, account: DnsAccount) -> None:
        super().__init__(hetzner.HetznerCloud, "API_ENDPOINT", "/zones", zone, account)

    def read(self) -> list[RecordSet]:
        listed = _call(self._api.list_records)
        return record_sets(
            (one["name"].removeprefix("@."), one["type"], one["content"], one["ttl"] or 0) for one in listed
        )

    def steps(self, change: RecordChange) -> Steps:
        before, after = change.before, change.after
        name = "@" if after.name == self._zone else after.name.removesuffix(f".{self._zone}")
        url = f"/{self._api.domain_id}/rrsets/{name}/{after.type}"
        added, removed = after.values - before.values, before.values - after.values

        def action(kind: str, values: frozenset[str], **more: int) -> Callable[[], PendingAction]:
            records = [{"value": value} for value in zone_file_values(replace(after, values=values))]
            return partial(self._start, "POST", f"{url}/actions/{kind}", {"records": records, **more})

        if not after.values:
            yield partial(self._start, "DELETE", url, None)
        elif not before.values:
            yield action("add_records", added, ttl=after.ttl_s)
        elif added and removed:
            yield action("set_records", after.values)
        elif added or removed:
            yield action("add_records" if added else "remove_records", added or removed)
        if before.values and after.values and before.ttl_s != after.ttl_s:
            yield partial(self._start, "POST", f"{url}/actions/change_ttl", {"ttl": after.ttl_s})

    def _start(self, method: str, url: str, body: object) -> PendingAction:
        return PendingAction(partial(self._wait, self._request(method, url, body)["action"]))

    def _wait(self, action: dict[str, Any]) -> str:
        while action["status"] == "running":
            action = self._request("GET", f"/actions/{action['id']}")["action"]
            time.sleep(POLL_S if action["status"] == "running" else 0)
        reason = (action.get("error") or {}).get("message", action["status"])
        return "" if action["status"] == "success" else f"the API reported that the change failed: {reason}"


def _call(method: Callable[..., Any], *arguments: object) -> Any:
    try:
        return method(*arguments)
    except Exception as error:
        cause: BaseException | None = error
        while cause is not None and not isinstance(cause, requests.HTTPError):
            cause = cause.__context__
        if cause is None or (response := cause.response) is None:
            raise
        pause = response.headers.get("retry-after", "")
        retry_s = max(1.0, float(pause[:6])) if pause.isdecimal() else RATE_LIMITED_S
        message = f"the API responded with status {response.status_code}: {response.text}"
        raise ProviderError(message, retry_s if response.status_code == 429 else 0.0) from error
