"""Three faults of the host of a database, for `test_incidents.py`."""

from orca.model.alerts.views import CauseKind
from simulations.bench.system.incidents import shop
from simulations.bench.system.incidents.images import Image
from simulations.bench.system.incidents.multi_host.definition import Incident, on
from simulations.bench.system.incidents.multi_host.site import TUNNEL
from simulations.bench.system.incidents.services import DATABASE_URL, nginx, service
from simulations.bench.system.incidents.shop import DB, PROXY, orders, shop_image

LIMITED_ORDERS = (
    shop.ORDERS.replace("import os\n", "import os\nimport socket\n")
    + """
    @app.after_request
    def count_request(response):
        if response.is_json:
            host, port = os.environ["LIMITER_ADDRESS"].split(":")
            with socket.socket(type=socket.SOCK_DGRAM) as limiter:
                limiter.settimeout(1)
                limiter.sendto(b"orders", (host, int(port)))
                response.headers["X-RateLimit-Remaining"] = limiter.recv(16).decode()
        return response
"""
)
LIMITER = """\
import socket

server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("", 7000))
while True:
    server.sendto(b"100", server.recvfrom(64)[1])
"""
IMAGES = (
    shop_image("orders:3.0", shop.ORDERS),
    shop_image("orders:4.2", LIMITED_ORDERS),
    Image("limiter:1.0", ("python3", "limiter.py"), {"limiter.py": LIMITER}),
)
INCIDENTS = (
    Incident(
        name="database-host-lost",
        truth="Host n3 lost power. shop/db (Postgres) has its volume there and cannot move. shop/api on n2 cannot "
        "connect and returns 500, which shop/front (nginx, n1) passes on.",
        projects={"shop": (on("n3", DB), on("n2", orders()), on("n1", nginx("front", PROXY)))},
        fault=lambda site: site.cut_power("n3"),
        roots=("n3",),
        causes=(CauseKind.NODE_DOWN,),
        proof="OperationalError",
        traffic={"shop/front": "/orders", "shop/api": "/orders"},
    ),
    Incident(
        name="docker-stopped",
        truth="Docker was stopped on n2, which shut down market/db (Postgres) cleanly. The host and Orca still run. "
        "market/api on n1 cannot connect and returns 500. Starting Docker ends it.",
        projects={"market": (on("n2", DB), on("n1", orders()))},
        fault=lambda site: site.stop_engine("n2"),
        roots=("n2",),
        causes=(CauseKind.ENGINE_DOWN,),
        proof="OperationalError",
        traffic={"market/api": "/orders"},
        forbidden="foreground",
    ),
    Incident(
        name="tunnel-blocked",
        truth="A firewall rule on n3 drops the tunnel's UDP port 6882. All nodes and replicas are alive. outlet/api on "
        "n1 still reaches outlet/db on n3 through the relay, but not the UDP service outlet/limiter there, so it "
        "times out and returns 500.",
        projects={
            "outlet": (
                on("n3", DB),
                on("n3", service("limiter", "limiter:1.0", port="7000/udp")),
                on("n1", orders("4.2", env={"DATABASE_URL": DATABASE_URL, "LIMITER_ADDRESS": "limiter:7000"})),
            )
        },
        fault=lambda site: site.block("n3", *TUNNEL),
        roots=("n3",),
        causes=(CauseKind.NETWORK_BLOCKED,),
        proof="TimeoutError",
        traffic={"outlet/api": "/orders"},
    ),
)
