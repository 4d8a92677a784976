"""Limit the rate of a namespace's link, or delay its packets.

The delay needs no netem, which some kernels lack. The firewall puts each packet into a netfilter queue, and a thread
accepts it later. Addresses and routes stay as they are.
"""

import contextlib
import select
import socket
import struct
import threading
import time
from collections import deque

from tests.support.hosts.network import entered

# From linux/netlink.h, linux/netfilter.h and linux/netfilter/nfnetlink_queue.h.
NETLINK_NETFILTER = 12
NLM_F_REQUEST = 1
NF_ACCEPT = 1
NFQNL_MSG_PACKET = 0x300
NFQNL_MSG_VERDICT = 0x301
NFQNL_MSG_CONFIG = 0x302
NFQNL_CFG_CMD_BIND = 1
NFQNL_COPY_META = 1
NFQA_CFG_CMD = 1
NFQA_CFG_PARAMS = 2
NFQA_VERDICT_HDR = 2

QUEUE = 7
PACKET_ID = slice(24, 28)
"""It begins the first attribute of a packet's message."""
IDLE_POLL_S = 0.1


@contextlib.contextmanager
def limited_rate(namespace, megabits_per_s):
    """Limit what the namespace sends. What it receives is not limited."""
    bucket = ("tbf", "rate", f"{megabits_per_s}mbit", "burst", "64kb", "latency", "50ms")
    namespace.run("tc", "qdisc", "add", "dev", "eth0", "root", *bucket)
    try:
        yield
    finally:
        namespace.run("tc", "qdisc", "del", "dev", "eth0", "root")


@contextlib.contextmanager
def delayed_packets(namespace, delay_s, *match):
    """Delay the matching packets that arrive on the link: `delayed_packets(namespace, 0.01, "-s", ADDRESS)`."""
    rule = ("PREROUTING", "-i", "eth0", *match, "-j", "NFQUEUE", "--queue-num", str(QUEUE))
    stopping = threading.Event()
    with contextlib.ExitStack() as stack:
        with entered(f"/run/netns/{namespace.name}"):
            queue = stack.enter_context(socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER))
        _send(queue, NFQNL_MSG_CONFIG, NFQA_CFG_CMD, struct.pack(">BxH", NFQNL_CFG_CMD_BIND, socket.AF_INET))
        _send(queue, NFQNL_MSG_CONFIG, NFQA_CFG_PARAMS, struct.pack(">IB", 0, NFQNL_COPY_META))

        thread = threading.Thread(target=_accept_late, args=(queue, delay_s, stopping))
        thread.start()
        stack.callback(thread.join)
        stack.callback(stopping.set)

        namespace.run("iptables", "-t", "raw", "-A", *rule)
        stack.callback(namespace.run, "iptables", "-t", "raw", "-D", *rule)
        yield


def round_trip_s(namespace, address, port):
    """Return the shortest of a few TCP handshakes from the namespace."""
    times_s = []
    for _ in range(10):
        with namespace.tcp_socket() as connection:
            connection.settimeout(5)
            began = time.monotonic()
            connection.connect((address, port))
            times_s.append(time.monotonic() - began)
    return min(times_s)


def _accept_late(queue, delay_s, stopping):
    """Accept each packet `delay_s` after it was queued, until `stopping` is set and none is left."""
    waiting = deque()
    while waiting or not stopping.is_set():
        timeout_s = max(0, waiting[0][0] - time.monotonic()) if waiting else IDLE_POLL_S
        readable, _, _ = select.select([queue], [], [], timeout_s)
        if readable:
            # If a burst overflows the socket, the kernel drops packets, as a full link would, and reports that here.
            with contextlib.suppress(OSError):
                message = queue.recv(4096)
                _, kind = struct.unpack_from("=IH", message)
                if kind == NFQNL_MSG_PACKET:
                    waiting.append((time.monotonic() + delay_s, message[PACKET_ID]))

        while waiting and waiting[0][0] <= time.monotonic():
            _, packet_id = waiting.popleft()
            _send(queue, NFQNL_MSG_VERDICT, NFQA_VERDICT_HDR, struct.pack(">I", NF_ACCEPT) + packet_id)


def _send(queue, kind, attribute, value):
    """Send the kernel a message about the queue, with one attribute."""
    padding = bytes(-len(value) % 4)
    body = struct.pack(">BBH", socket.AF_UNSPEC, 0, QUEUE) + struct.pack("=HH", 4 + len(value), attribute)
    body += value + padding
    queue.send(struct.pack("=IHHII", 16 + len(body), kind, NLM_F_REQUEST, 0, 0) + body)
