"""Specs that each use one thing that the first release lacked, with the schema that it needs."""

import msgspec

from orca.model.spec import ServiceSpec

_WASM = {"type": "wasm", "module": "sha256:" + "0" * 64}


def _image(**fields):
    return {"source": {"type": "container", "image": "web", **fields}}


def _mount(**fields):
    return {"mounts": [{"target": "/plain", "source": "plain"}, {"target": "/data", "source": "data", **fields}]}


def _relayed(host_ip):
    return {"ports": [{"port": 80, "host_port": 8080, "host_ip": host_ip}], "relayed_ports": [8080]}


FEATURES = {
    "nothing": (1, {}),
    "wasm": (1, {"source": _WASM}),
    "explicit defaults": (1, {"placement": {"rebalance": True}, "ingress": {"rules": {"hold": None}}}),
    "plain cron": (1, {"schedule": {"cron": "0 3 * * mon-fri"}}),
    "cron shorthand": (2, {"schedule": {"cron": "@midnight"}}),
    "cron range to sunday": (2, {"schedule": {"cron": "0 3 * * fri-sun"}}),
    "network": (2, {"network": {}}),
    "healthcheck": (2, {"healthcheck": {"command": ["true"]}}),
    "digest": (2, _image(digest="sha256:0")),
    "image volumes": (2, _image(volumes=["/data"])),
    "origin": (2, _image(origin={"fingerprint": "a"})),
    "container options": (2, _image(options={"tty": True})),
    "allowed_hosts": (2, {"source": _WASM | {"allowed_hosts": ["example.com"]}}),
    "has_orca_env": (2, {"source": _WASM | {"has_orca_env": False}}),
    "shared": (2, _mount(shared=True)),
    "is_data": (2, _mount(is_data=False)),
    "must_exist": (2, _mount(must_exist=True)),
    "shipped bind": (2, _mount(content="sha256:" + "0" * 64)),
    "mount options": (2, _mount(options={})),
    "is_required": (2, {"depends_on": [{"service": "db", "is_required": False}]}),
    "restarts": (2, {"depends_on": [{"service": "db", "restarts": True}]}),
    "may_finish": (2, {"restart": {"may_finish": True}}),
    "allows_overlap": (2, {"deploy": {"allows_overlap": True}}),
    "standby": (3, {"standby": {}}),
    "postgres": (3, {"postgres": {}}),
    "uid": (3, {"files": [{"target": "/key", "secret": "key", "uid": 70}]}),
    "gid": (3, {"files": [{"target": "/key", "secret": "key", "gid": 70}]}),
    "rebalance": (3, {"placement": {"rebalance": False}}),
    "schedule timeout": (3, {"schedule": {"cron": "@midnight", "timeout_s": 60}}),
    "failover": (4, {"failover": {}}),
    "history": (4, {"failover": {"standbys": 0}}),
    "default snapshot interval": (4, {"failover": {"snapshot_every_s": 2}}),
    "hold": (4, {"ingress": {"rules": {"hold": ["GET"]}}}),
    "empty hold of a route": (4, {"routes": [{"path": "/a"}, {"path": "/b", "rules": {"hold": []}}]}),
    "snapshot interval": (5, {"failover": {"snapshot_every_s": 60}}),
    "relayed port": (5, _relayed("0.0.0.0")),
    "has_append_only_file": (5, {"has_append_only_file": True}),
    "unheld_ports": (5, {"ingress": {"unheld_ports": [22]}}),
    "image architectures": (5, _image(origin={"fingerprint": "a", "architectures": ["arm64"]})),
    "platform": (5, {"placement": {"architecture": "arm64"}}),
    "holds_calls": (6, {"holds_calls": True}),
    "is_tunnel": (6, {"is_tunnel": True}),
    "tunnel off": (6, {"ingress": {"tunnel": False}}),
    "updates": (6, {"updates": {}}),
    "strict failover": (6, {"failover": {"is_strict": True}}),
    "strict postgres": (6, {"postgres": {"is_strict": True}}),
    "disposable": (7, {"failover": {"disposable": ["/tmp"]}}),
    "exempt": (7, {"updates": {"exempt": ["sessions"]}}),
    "update budget": (7, {"updates": {"budget_bytes": 2**30}}),
    "allows_outgoing": (7, {"updates": {"allows_outgoing": True}}),
    "image version": (7, _image(origin={"fingerprint": "a", "version": "1.2"})),
    "relayed loopback port": (7, _relayed("127.0.0.1")),
}


def spec_with(*features):
    """Return a spec with the named `FEATURES`. Of two that set the same part of the spec, the later one counts."""
    fields = {"name": "web", **_image()}
    for feature in features:
        fields |= FEATURES[feature][1]
    return msgspec.convert(fields, ServiceSpec)
