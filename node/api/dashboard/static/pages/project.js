// One project: what runs, how it is protected, and the ways back.

import { projectPath, withQuery } from "../app/api.js";
import { cluster, servicesOfAlert, withUserNames } from "../app/cluster.js";
import { capitalize, count } from "../app/format.js";
import { usePoll } from "../app/polling.js";
import { logsLink } from "../app/router.js";
import { component, el, h } from "../app/vue.js";
import { alertList } from "../components/alert-list.js";
import { badge, card, empty, link, loaded, nodeText, notice, pageHeader } from "../components/basics.js";
import { deployCard } from "../components/deploy-card.js";
import { failoverCard } from "../components/failover-card.js";
import { previewCard } from "../components/preview-card.js";
import { projectActions } from "../components/project-actions.js";
import { RestoreCard, restoreNotice } from "../components/restore-card.js";
import { scheduleCard } from "../components/schedule-card.js";
import { addSecretButton, secretTable } from "../components/secret-table.js";
import { byUrgency, serviceTable } from "../components/service-table.js";
import { updateCard } from "../components/update-card.js";
import { VolumeTable } from "../components/volume-table.js";

function header(project, services) {
  const { name, condition, protection, counts } = project;
  const withRuns = services.flatMap((service) => [service, ...service.runs]);
  return pageHeader({
    title: name,
    parent: { href: "#/projects", label: "Projects" },
    status: [badge(condition), protection && protection.tone !== "muted" && badge(protection)],
    subtitle: `${counts.text} · ${counts.ready} of ${count(counts.replicas, "replica")} ready`,
    actions: projectActions(project, withRuns),
  });
}

export default component(["id"], ({ id: project }) => {
  const details = usePoll(() => projectPath(project));
  const restore = usePoll(() => projectPath(project, "/restore"));
  const updates = usePoll(() => withQuery("/v1/updates", { project }));
  const secrets = usePoll(() => "/v1/secrets", 5000);
  const volumes = usePoll(() => details.error?.status === 404 && withQuery("/v1/volumes", { project }), 5000);
  const isOwn = (id) => id.startsWith(`${project}/`);
  const ownSecrets = (reply) => reply.secrets.filter(({ id, users = [] }) => [id, ...users].some(isOwn));

  const volumesAndSecrets = () => [
    card("Volumes", h(VolumeTable, { project })),
    card(
      "Secrets",
      loaded(secrets, (reply) => secretTable(ownSecrets(reply), empty("No secrets"))),
      addSecretButton("small", project),
    ),
  ];

  function content(reply) {
    const services = cluster.services.value.filter(({ id }) => isOwn(id));
    const alerts = cluster.firing.value.filter((alert) => servicesOfAlert(alert).some(isOwn));
    const lock = cluster.status.data.locks.find((held) => held.project === project);
    const { preview, preview_text } = reply.project;
    // A new preview gets its data through a restore, which its own notice describes.
    const isCopying = preview && !preview.has_data;
    const isDataDown = reply.failover?.state === "down";
    return [
      header(reply.project, services),
      lock && notice("warn", `Deploys are locked by ${withUserNames(lock.holder)}`, lock.note && `: ${lock.note}`),
      preview && notice(preview.failure ? "bad" : "info", nodeText(capitalize(preview_text))),
      restore.data && !isCopying && restoreNotice(restore.data),
      isDataDown && failoverCard(reply),
      alerts.length > 0 && card("Firing alerts", alertList(alerts)),
      card(
        "Services",
        serviceTable(byUrgency(services), empty("No services")),
        link(logsLink({ scope: project }), "Search logs"),
      ),
      el("div.columns.top-aligned", deployCard(reply), h(RestoreCard, { details: reply })),
      updates.data && updateCard(project, updates.data),
      !isDataDown && failoverCard(reply),
      reply.schedules.map(scheduleCard),
      previewCard(reply),
      volumesAndSecrets(),
    ];
  }

  /** Secrets can be set before the first deploy, and volumes outlive the last service. */
  function withoutServices() {
    if (ownSecrets(secrets.data).length === 0 && volumes.data.volumes.length === 0)
      return empty(`Project ${project} not found`, link("#/projects", "View all projects"));
    return [
      pageHeader({ title: project, parent: { href: "#/projects", label: "Projects" }, subtitle: "No services" }),
      volumesAndSecrets(),
    ];
  }

  return () => {
    if (details.error?.status === 403)
      return empty(`No access to project ${project}`, link("#/projects", "View your projects"));
    if (details.error?.status === 404) return loaded(secrets, () => loaded(volumes, withoutServices));
    return loaded(cluster.status, () => loaded(details, content));
  };
});
