"""The schemas that changed what `apply` does. `consensus.state.schema` explains schemas."""

from typing import Final


class SchemaChange:
    """The schema from which `apply` follows each rule.

    A stored log may have entries of any schema. Each must have the effect that it had when it was committed, or a node
    that replays it would lose an acknowledged change, or diverge from a node that has a snapshot. So a released row and
    its checks stay. Code that proposes a command needs only rows above `OLDEST_WORKING_SCHEMA`.

    A command declares its own schema, in `since` and `fields_since`, and a field of a spec in `Since`. This is not an
    enum, because members with equal values would be aliases of each other.
    """

    STORAGE: Final = 2  # all kinds of storage, and their loss, are tracked
    WEBHOOK_REVOCATION: Final = 2  # revoking a token disables its webhooks

    APPROVALS: Final = 3  # the state records what an administrator approved
    DEPLOY_ORDER: Final = 3  # a change supersedes the deploys that started before it
    DOMAIN_CLAIMS: Final = 3  # a project claims the domains that it routes
    HOST_HOMES: Final = 3  # a service that is tied to its host has a home
    INTACT_BASE: Final = 3  # rollouts have `is_base_intact`
    JOB_CANCELLATION: Final = 3  # a failed rollout ends the deploy jobs that still wait
    LOSS_WINDOW: Final = 3  # a promotion records when its former owner stopped writing
    RETIRED_SUBNETS: Final = 3  # the subnets of a removed node are claimed last
    SECRET_PINS: Final = 3  # a revision pins the versions of its secrets
    UNSCALED_JOBS: Final = 3  # a deploy job does not take the replica count of its service
    VOLUME_IDENTITY: Final = 3  # a home changes only with the data, and a copied volume keeps its fingerprint
    VOLUME_WRITERS: Final = 3  # a volume gets no second writer

    RELEASES: Final = 4  # a project's deploys are recorded, and rolled back, as releases
    STOPPED_BASE: Final = 4  # stopping a service does not make an unfinished revision its base

    EXPIRED_PREVIEWS: Final = 5  # the names of previews that have expired are remembered
    FORMER_SERVICES: Final = 5  # removed services and rotated secrets are kept, and a restore brings them back
    HISTORY_AFTER_REMOVAL: Final = 5  # a project's history outlasts the removal of its volumes
    REVISION_KINDS: Final = 5  # a revision records whether a deploy or a rollback made it
    SWITCHOVER_SUBJECTS: Final = 5  # the audit log names the project of a switchover, and not only its node

    BOUND_REQUESTS: Final = 6  # a request ID belongs to its caller, and to one request
    DATA_SUBJECTS: Final = 6  # the audit log names the source of a preview and the time of a restore
    FINISHED_REPLICAS: Final = 6  # a replica that has finished does not keep its node from being removed
    FUTURE_TIMES: Final = 6  # a time from a clock that was ahead neither holds up work nor deletes records
    SSO_SUBJECTS: Final = 6  # a user of single sign-on is identified by the provider's subject, and not by a name
    TEAM_PREVIEWS: Final = 6  # a project's limit and quota cover its previews, and limits are validated

    FAILED_CHECKS: Final = 7  # a followed tag is checked although its pin is local
    REHEARSED_BINDS: Final = 7  # a rehearsal keeps the read-only binds of its project
    UPDATE_CONTROLS: Final = 7  # an update can be cancelled during its rehearsal
    WEBHOOK_SOURCES: Final = 7  # a webhook records the outcome of its last deploy

    REMEMBERED_INPUTS: Final = 8  # a project's variables may be larger, and a deploy that changes no service pins them

    HISTORY_AFTER_DEPLOYS: Final = 8  # snapshots outlast a deploy that ends or shortens the history
    WEBHOOK_EXPIRY: Final = 8  # a webhook ends when its token expires
    OWN_FILES: Final = 8  # a service records where its replicas have left their files, and every node hands them over
    FIREWALLED_PORTS: Final = 8  # the hosts' firewalls apply to the ports that are published from now on
    UNDO_MARKS: Final = 8  # a restore records whether it undoes another
    TOKEN_SUBJECTS: Final = 8  # the audit log names an API token, and not only its ID

    AUTOMATIC_HTTPS: Final = 9  # every node serves the public certificate that a new domain gets without a setting
    RESTIC_OPTIONS: Final = 9  # every node passes the repository's options to restic
    DATA_PATHS: Final = 9  # a well-known server gets a volume, into which every node moves its data
    LOG_SECRETS: Final = 9  # every member finds secrets in the logs of a worker
    STOP_ORDER: Final = 9  # a removed service keeps its address and its dependencies until its replicas have stopped
    BUNDLE_LABELS: Final = 9  # every node watches the single writable files of its replicas, and reports a write
    RESERVATIONS: Final = 9  # a replica may reserve less than its limits
    KEPT_CONTAINERS: Final = 9  # a service records its stopped containers, and every node keeps them
