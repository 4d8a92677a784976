"""Amazon Route 53."""

import os
from collections.abc import Iterator
from functools import partial
from typing import Any, Final

import botocore.config
import botocore.exceptions
import botocore.session

from node.ingress.managed_dns.messages import RecordChange, RecordSet
from node.ingress.managed_dns.providers.interface import TIMEOUT_S, ProviderError, Steps, record_sets, zone_file_values
from orca.model.ingress.public_address import DnsAccount

THROTTLED_S: Final = 2.0


class Route53:
    """A hosted zone. Only the account's key is used, never the host's AWS settings or instance role."""

    def __init__(self, zone: str, account: DnsAccount) -> None:
        for name in [one for one in os.environ if one.startswith("AWS_")]:
            del os.environ[name]
        os.environ.update(
            AWS_EC2_METADATA_DISABLED="true", AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull
        )
        self._client = botocore.session.Session().create_client(
            "route53",
            region_name="us-east-1",
            endpoint_url=account.server or None,
            aws_access_key_id=account.key_id,
            aws_secret_access_key=account.secret,
            config=botocore.config.Config(
                connect_timeout=TIMEOUT_S, read_timeout=TIMEOUT_S, retries={"total_max_attempts": 1}
            ),
        )
        listed = self._call("list_hosted_zones_by_name", DNSName=zone)["HostedZones"]
        named = [one for one in listed if one["Name"] == f"{zone}."]
        found = [one for one in named if not one.get("Config", {}).get("PrivateZone")] or named
        if len(found) != 1:
            raise ProviderError(f"the account has {len(found)} hosted zones named {zone}; exactly one is needed")
        self._id = found[0]["Id"]

    def read(self) -> list[RecordSet]:
        return record_sets(self._records())

    def steps(self, change: RecordChange) -> Steps:
        # A batch is atomic, and a deletion must match the present records.
        changes = [
            {
                "Action": action,
                "ResourceRecordSet": {
                    "Name": f"{one.name}.",
                    "Type": one.type,
                    "TTL": one.ttl_s,
                    "ResourceRecords": [{"Value": value} for value in zone_file_values(one)],
                },
            }
            for action, one in (("DELETE", change.before), ("CREATE", change.after))
            if one.values
        ]
        yield partial(
            self._call, "change_resource_record_sets", HostedZoneId=self._id, ChangeBatch={"Changes": changes}
        )

    def _records(self) -> Iterator[tuple[str, str, str, int]]:
        start: dict[str, str] = {}
        while True:
            page = self._call("list_resource_record_sets", HostedZoneId=self._id, **start)
            for one in page["ResourceRecordSets"]:
                name = one["Name"].replace("\\052", "*")
                if "AliasTarget" not in one and "SetIdentifier" not in one:
                    yield from ((name, one["Type"], each["Value"], one["TTL"]) for each in one["ResourceRecords"])
                elif one["Type"] in {"A", "AAAA", "CNAME"}:
                    yield name, "ALIAS", one["Type"], 0
            if not page["IsTruncated"]:
                return
            start = {key.replace("Next", "Start"): value for key, value in page.items() if key.startswith("NextRecord")}

    def _call(self, operation: str, **arguments: Any) -> Any:
        try:
            return getattr(self._client, operation)(**arguments)
        except botocore.exceptions.ClientError as error:
            is_throttled = error.response["Error"].get("Code") in {"Throttling", "PriorRequestNotComplete"}
            raise ProviderError(str(error), THROTTLED_S if is_throttled else 0.0) from error
