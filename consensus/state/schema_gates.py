"""The table of schema gates. `consensus.state.schema` explains schemas, and when a change needs a gate."""

from typing import Final


class SchemaGate:
    """The schema that each feature needs. Below it, a node behaves like the releases that lack the feature.

    A released number never changes. A command declares its own schema, in `since` and `fields_since`, and a field of a
    spec in `Since`. This is not an enum, because members with equal values would be aliases of each other.
    """

    API_NAMES: Final = 2  # any signer understands a request for a certificate with API names
    CLONE_AND_RELAY_EVENTS: Final = 2  # every node can read `NODE_CLONED` and `RELAY_FULL`
    EVENT_FINGERPRINTS: Final = 2  # no node identifies an event by its message
    IMAGE_PINS: Final = 2  # tags are pinned to digests
    REGISTRY_LOGINS: Final = 2  # every node pulls with the cluster's registry logins
    STORAGE: Final = 2  # all kinds of storage, and their loss, are tracked
    WEBHOOK_REVOCATION: Final = 2  # revoking a token disables its webhooks

    APPROVALS: Final = 3  # the state records what an administrator approved
    BLOB_HOLDERS: Final = 3  # a node keeps blobs that it does not run
    DOMAIN_CLAIMS: Final = 3  # a project claims the domains that it routes
    FILE_OWNERS: Final = 3  # a spec may name the owners of its files
    HOST_HOMES: Final = 3  # a service that is tied to its host has a home
    INTACT_BASE: Final = 3  # rollouts have `is_base_intact`
    JOB_CANCELLATION: Final = 3  # a failed rollout ends the deploy jobs that still wait
    JOB_RESULTS: Final = 3  # plans record the results of jobs
    LOSS_WINDOW: Final = 3  # a promotion records when its former owner stopped writing
    OWN_SECRETS: Final = 3  # Orca's own secrets are stored under a reserved prefix
    RETIRED_SUBNETS: Final = 3  # the subnets of a removed node are claimed last
    ROUTE_CONFIRMATION: Final = 3  # a node confirms that it has dropped its stale routes
    SECRET_PINS: Final = 3  # a revision pins the versions of its secrets
    UNSCALED_JOBS: Final = 3  # a deploy job does not take the replica count of its service
    UPCOMING_REPLICAS: Final = 3  # plans announce the replicas that a rollout starts next
    VOLUME_IDENTITY: Final = 3  # a home changes only with the data, and a copied volume keeps its fingerprint
    VOLUME_WRITERS: Final = 3  # `apply` checks a volume's writers, and not only the node that receives a request

    BACKUP_OMISSIONS: Final = 4  # the record of a backup lists the data that it lacks
    RELEASES: Final = 4  # a project's deploys are recorded, and rolled back, as releases
    SPEC_CREDENTIALS: Final = 4  # the credentials in stored specs are encrypted
    STOPPED_BASE: Final = 4  # stopping a service does not make an unfinished revision its base
    WAL_ARCHIVE: Final = 4  # every node can send and replay the WAL of Postgres, and none deletes its base backups

    EXPIRED_PREVIEWS: Final = 5  # the names of previews that have expired are remembered
    VOLUME_RESTORES: Final = 5  # a restore records that it is of one volume, so that its undo keeps the code
    FORMER_SERVICES: Final = 5  # removed services and rotated secrets are kept, and a restore brings them back
    HISTORY_AFTER_REMOVAL: Final = 5  # a project's history outlasts the removal of its volumes
    PREVIEW_BUDGETS: Final = 5  # a preview records its space budget
    REVISION_KINDS: Final = 5  # a revision records whether a deploy or a rollback made it
    JOURNALS: Final = 5  # no member of a pool can go back to a release that would ignore its journal
    HELD_OUTPUT: Final = 5  # every ingress holds streams and serves published ports, and a spec may ask for that
    KEPT_HOSTNAMES: Final = 5  # the hostnames of replicas are recorded
    ARCHITECTURES: Final = 5  # a pin lists the architectures of its image, and a spec may ask for one
    SWITCHOVER_SUBJECTS: Final = 5  # the audit log names the project of a switchover, and not only its node

    FUTURE_TIMES: Final = 6  # a time from a clock that was ahead neither holds up work nor deletes records
    SSO_SUBJECTS: Final = 6  # a user of single sign-on is identified by the provider's subject, and not by a name
    BOUND_REQUESTS: Final = 6  # a request ID belongs to its caller, and to one request
    FINISHED_REPLICAS: Final = 6  # a replica that has finished does not keep its node from being removed
    PORT_RESTRICTIONS: Final = 6  # every node reports the firewall rules that restrict its published ports
    MANY_STATUSES: Final = 6  # every node accepts the statuses of thousands of replicas from one peer
    DATA_SUBJECTS: Final = 6  # the audit log names the source of a preview and the time of a restore
    TEAM_PREVIEWS: Final = 6  # a project's limit and quota cover its previews, and limits are validated
    HELD_CALLS: Final = 6  # every node holds the replies to other projects and to tunnels, if a spec asks for that
    SICK_NODES: Final = 6  # every node responds to link checks, and a group records that its project has stalled
    WITNESSES: Final = 6  # a node may be a witness, and a spec may insist on a second copy beside one
    UPDATES: Final = 6  # every ingress makes the clients of a project wait during its update

    PROJECT_VARIABLES: Final = 7  # a revision pins the variables that its project had stored
    DIRECTORY_SEEDS: Final = 7  # every node can fill a new directory, and a volume records what it started with
    WEBHOOK_SOURCES: Final = 7  # a webhook records the outcome of its last deploy, and may poll or name a directory
    UPDATE_CONTROLS: Final = 7  # an update suspends unchanged replicas, counts rows and watches the use of files
    IMAGE_VERSIONS: Final = 7  # a pin has the version of its image
    FAILED_CHECKS: Final = 7  # a followed tag counts its failed checks, and is checked although its pin is local
    LOOPBACK_RELAYS: Final = 7  # no ingress would open a relayed port on all addresses that is published on loopback
    REHEARSED_BINDS: Final = 7  # a rehearsal keeps the read-only binds of its project
