// One project: its alerts, services, volumes and secrets, and the actions on all of its services.

import { cluster, failoverOf, servicesOfAlert, withUserNames } from "../app/cluster.js";
import { count, dateTime } from "../app/format.js";
import { projectHealth, replicaCounts } from "../app/health.js";
import { usePoll } from "../app/polling.js";
import { logsLink } from "../app/router.js";
import { canAccess } from "../app/session.js";
import { component, h } from "../app/vue.js";
import { alertList } from "../components/alert-list.js";
import { badge, card, empty, link, loaded, notice, pageHeader } from "../components/basics.js";
import { failoverCard, failoverNotices } from "../components/failover-card.js";
import { projectActions } from "../components/project-actions.js";
import { addSecretButton, secretTable } from "../components/secret-table.js";
import { byUrgency, serviceTable } from "../components/service-table.js";
import { VolumeTable } from "../components/volume-table.js";

export default component(["id"], ({ id: project }) => {
  if (!canAccess(project)) return () => empty(`No access to project ${project}`, link("#/projects", "View your projects"));
  const secrets = usePoll(() => "/v1/secrets", 5000);
  const isOwn = (id) => id.startsWith(`${project}/`);
  const ownSecrets = (reply) => reply.secrets.filter(({ id, users = [] }) => [id, ...users].some(isOwn));

  function content({ locks = [] }) {
    const services = cluster.services.value.filter(({ id }) => isOwn(id));
    const alerts = cluster.firing.value.filter((alert) => servicesOfAlert(alert).some(isOwn));
    const lock = locks.find((one) => one.project === project);
    const failover = failoverOf(project);
    const copy = cluster.status.data?.project_copies?.find((one) => one.project === project);
    const { ready, total } = replicaCounts(services);
    return [
      pageHeader({
        title: project,
        parent: { href: "#/projects", label: "Projects" },
        status: services.length > 0 && badge(projectHealth(services)),
        subtitle: `${count(services.length, "service")} · ${ready} of ${count(total, "replica")} ready`,
        actions: services.length > 0 && projectActions(project, services.flatMap((service) => [service, ...service.runs])),
      }),
      lock && notice("warn", `Deploys are locked by ${withUserNames(lock.holder)}`, lock.note && `: ${lock.note}`),
      copy && notice("info", `A preview of ${copy.source}. `, copy.expires_at_ms ? `It is deleted with its data at ${dateTime(copy.expires_at_ms)}.` : "It does not expire."),
      failover && failoverNotices(failover),
      alerts.length > 0 && card("Firing alerts", alertList(alerts)),
      card("Services", serviceTable(byUrgency(services), empty("No services")), link(logsLink({ scope: project }), "Search logs")),
      failover && failoverCard(failover),
      card("Volumes", h(VolumeTable, { project })),
      card("Secrets", loaded(secrets, (reply) => secretTable(ownSecrets(reply), empty("No secrets"))), addSecretButton("small", project)),
    ];
  }

  return () => loaded(cluster.status, content);
});
