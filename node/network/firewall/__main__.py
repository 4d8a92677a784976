"""Print this host's firewalls as JSON, for `orca init`, which must advise on a host that has no node yet."""

import sys

import msgspec
import trio

from node.network.firewall.host_rules import read_firewalls

if __name__ == "__main__":
    sys.stdout.buffer.write(msgspec.json.encode(trio.run(read_firewalls)))
