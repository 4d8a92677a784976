"""Assemble the ingress certificate components of one node."""

from collections.abc import Callable, Iterable, Sequence

from consensus.driver import ReplicaDriver
from node.cluster.pki.data_keys import DataKeys
from node.cluster.secrets.resolver import SecretValues
from node.core.monitoring.event_identity import Record
from node.core.tasks.wakeup import Wakeup
from node.ingress.certificates.acme_certificate_loader import PublicCertificates
from node.ingress.certificates.acme_orders import CertificateOrders
from node.ingress.certificates.challenge_broadcast import ChallengeBroadcast
from node.ingress.certificates.controller import CertificateController
from node.ingress.certificates.dns_hook import DnsHook
from node.ingress.certificates.signer import LeafSigner
from node.ingress.certificates.user_provided import UserCertificates
from node.ingress.managed_dns.challenges import ZoneChallenges
from node.mesh.driver import Mesh
from node.proxy.acme_challenges import AcmeChallenges
from node.proxy.routing.sni_table import CertificateTable
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.ids import NodeId
from orca.timing.clock_rng_ids import Clock, IdSource


class Certificates:
    """The certificate components. `others` returns the other live nodes; `show` installs a table in the proxy.

    `secrets` resolves certificate secrets and `tell` records events. `proofs` holds the proxy's ACME challenge
    responses, and `dns_command` is the program that publishes them in DNS; without one, `zones` does.
    """

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        replica: ReplicaDriver,
        mesh: Mesh,
        data_keys: DataKeys,
        clock: Clock,
        ids: IdSource,
        *,
        others: Callable[[], Iterable[NodeId]],
        secrets: SecretValues,
        tell: Record,
        proofs: AcmeChallenges,
        dns_command: Sequence[str],
        show: Callable[[CertificateTable], None],
        decided: Wakeup,
        zones: ZoneChallenges | None = None,
    ) -> None:
        def members() -> list[NodeId]:
            nodes = replica.state.nodes
            return [node for node in others() if node in nodes and nodes[node].role is NodeRole.MEMBER]

        self.signer = LeafSigner(lambda: replica.state, mesh, data_keys, clock, members=members)
        self.keeper = CertificateController(
            replica,
            data_keys,
            self.signer,
            (UserCertificates(secrets.of_ingress, clock.wall, tell), PublicCertificates(secrets.of_own, clock.wall)),
            clock,
            ids,
            show=show,
            decided=decided,
        )
        self.proving = ChallengeBroadcast(mesh, proofs, others=others)
        self.orders = CertificateOrders(
            replica, data_keys, self.proving, DnsHook(dns_command, zones), clock, ids, tell=tell, decided=decided
        )
