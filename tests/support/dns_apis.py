"""Loopback mocks of the DNS APIs of Cloudflare, Hetzner Cloud and Route 53, with pages of two entries."""

import contextlib
import json
import re
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit

from tests.support.knot import ZONE


class ApiError(Exception):
    """An error response: its status and message."""


class DnsApi:
    """`records` maps name, type and value to the TTL. `history` has a copy after each request.

    `proxied` has the keys of Cloudflare's proxied records. A change at Hetzner is an action that has no effect while it
    is `running`. Time passes only when a client polls: all running actions then end, newest first, as one of `rounds`.
    Those for the names in `failing` fail.
    """

    def __init__(self, records):
        self.records, self.history, self.is_limited, self.url = dict(records), [], False, ""
        self.proxied, self.failing, self.running, self.outcomes, self.rounds = set(), set(), {}, [], 0

    def values(self, name, kind):
        return {value: ttl for (*key, value), ttl in self.records.items() if key == [name, kind]}

    def sets(self):
        return [(*key, self.values(*key)) for key in sorted({key[:2] for key in self.records})]

    def cloudflare(self, method, path, query, body):
        if method == "GET":
            found = [
                {"id": "|".join(key), "name": key[0], "type": key[1], "content": key[2], "ttl": ttl}
                | {"proxied": key in self.proxied}
                for key, ttl in self.records.items()
            ]
            items, page, pages = _page([{"id": "z", "name": ZONE}] if path == "/zones" else found, query)
            return {"success": True, "result": items, "result_info": {"page": page, "total_pages": pages}}
        record = {"ttl": 1, "proxied": False}  # what POST and PUT assume, but not PATCH
        if method != "POST":
            key = tuple(path.rpartition("/")[2].split("|"))
            ttl = self.records.pop(key)
            if method == "PATCH":
                record = {"name": key[0], "type": key[1], "content": key[2], "ttl": ttl, "proxied": key in self.proxied}
            self.proxied.discard(key)
        if method != "DELETE":
            record |= json.loads(body)
            key = record["name"], record["type"], record["content"]
            if key in self.records or not (record["ttl"] == 1 or 60 <= record["ttl"] <= 86400):
                raise ApiError(400, "the record exists, or its TTL is invalid")
            if record["proxied"] and record["type"] == "TXT":
                raise ApiError(400, "this record type cannot be proxied")
            self.records[key] = 1 if record["proxied"] else record["ttl"]
            self.proxied.update([key] if record["proxied"] else [])
        return {"success": True}

    def hetzner(self, method, path, query, body):
        if path == f"/zones/{ZONE}":
            return {"zone": {"id": 1}}
        if path.startswith("/zones/actions/"):
            return self._poll(int(path.rpartition("/")[2]))
        if method == "GET":
            found = [
                {
                    "name": name.removesuffix(ZONE)[:-1] or "@",
                    "type": kind,
                    "ttl": max(values.values()),
                    "records": [{"value": one} for one in values],
                }
                for name, kind, values in self.sets()
            ]
            found = [one for one in found if all(query.get(key, one[key]) == one[key] for key in ("name", "type"))]
            items, page, pages = _page(found, query)
            return {"rrsets": items, "meta": {"pagination": {"page": page, "last_page": pages, "next_page": page + 1}}}
        label, kind, action = re.fullmatch(r"/zones/1/rrsets/([^/]+)/(\w+)(?:/actions/(\w+))?", path).groups()
        name, given = f"{label}.{ZONE}".removeprefix("@."), json.loads(body or "{}")
        present = self.values(name, kind)
        if not present and action != "add_records":
            raise ApiError(404, "not_found")
        if action == "add_records" and "ttl" in given and not set(present.values()) <= {given["ttl"]}:
            raise ApiError(422, "the TTL differs from the set's")
        if kind == "TXT" and not all(one["value"].startswith('"') for one in given.get("records", ())):
            raise ApiError(422, "TXT records must be quoted")
        self.running[len(self.outcomes)] = name, kind, action, given
        self.outcomes.append({"id": len(self.outcomes), "status": "running", "error": None})
        return {"action": self.outcomes[-1]}

    def _poll(self, number):
        if number in self.running:
            self.rounds += 1
            while self.running:
                ended, request = self.running.popitem()
                self._end(ended, *request)
        return {"action": self.outcomes[number]}

    def _end(self, number, name, kind, action, given):
        if name in self.failing:
            self.outcomes[number] |= {"status": "error", "error": {"code": "action_failed", "message": "Action failed"}}
            return
        present, named = self.values(name, kind), {one["value"] for one in given.get("records", ())}
        results = {"add_records": {*present, *named}, "remove_records": present.keys() - named, "set_records": named}
        ttl = given.get("ttl") or max(present.values(), default=86400)
        for value in present:
            del self.records[name, kind, value]
        self.records |= {(name, kind, value): ttl for value in results.get(action, present if action else ())}
        self.outcomes[number]["status"] = "success"
        self.history.append(dict(self.records))

    def route53(self, method, path, query, body):
        if path.endswith("hostedzonesbyname"):
            return _xml(R=_xml(HostedZones=_xml(HostedZone=_xml(Id="/hostedzone/Z", Name=f"{ZONE}."))))
        if method == "GET":
            rest = [one for one in self.sets() if one[:2] >= (query.get("name", ""), query.get("type", ""))]
            listed = ""
            for name, kind, values in rest[:2]:
                records = "".join(_xml(ResourceRecord=_xml(Value=one)) for one in values)
                fields = _xml(Name=name.replace("*", "\\052") + ".", Type=kind, TTL=max(values.values()))
                listed += _xml(ResourceRecordSet=fields + _xml(ResourceRecords=records))
            more = _xml(NextRecordName=rest[2][0], NextRecordType=rest[2][1]) if rest[2:] else ""
            return _xml(R=_xml(ResourceRecordSets=listed, IsTruncated=str(bool(more)).lower()) + more)
        for change in re.findall("<Change>(.*?)</Change>", body):
            action, name, kind, ttl, *values = re.findall(r">([^<]+)<", change)
            expected = dict.fromkeys(values, int(ttl)) if action == "DELETE" else {}
            assert self.values(name[:-1], kind) == expected, "the batch does not match the zone"
            for value in values:
                if self.records.pop((name[:-1], kind, value), None) is None:
                    self.records[name[:-1], kind, value] = int(ttl)
        return _xml(R="")


def _page(items, query):
    page = int(query.get("page", 1))
    return items[2 * page - 2 : 2 * page], page, (len(items) + 1) // 2


def _xml(**elements):
    return "".join(f"<{name}>{content}</{name}>" for name, content in elements.items())


@contextlib.contextmanager
def running_api(provider, records):
    api = DnsApi(records)

    class Handler(BaseHTTPRequestHandler):
        def respond(self):
            url, body = urlsplit(self.path), self.rfile.read(int(self.headers.get("content-length", 0))).decode()
            status = 429 if api.is_limited else 200
            if api.is_limited:
                reply = _xml(ErrorResponse=_xml(Error=_xml(Code="Throttling", Message=self.headers["authorization"])))
            else:
                try:
                    reply = getattr(api, provider)(self.command, unquote(url.path), dict(parse_qsl(url.query)), body)
                except ApiError as error:
                    status, reply = error.args[0], {"success": False, "errors": [{"message": error.args[1]}]}
            api.history.append(dict(api.records))
            self.send_response(status)
            self.send_header("retry-after", "2")
            self.end_headers()
            self.wfile.write((reply if isinstance(reply, str) else json.dumps(reply)).encode())

        do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = respond  # noqa: N815 - the names that http.server calls

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        api.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield api
        finally:
            server.shutdown()
