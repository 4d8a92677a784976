// Projects with their condition, protection and last backup.

import { count, matches } from "../app/format.js";
import { URGENCY } from "../app/health.js";
import { usePoll } from "../app/polling.js";
import { projectLink } from "../app/router.js";
import { component, el } from "../app/vue.js";
import { badge, empty, link, loaded, muted, none, time } from "./basics.js";
import { table } from "./table.js";

const serviceNames = ({ services }) => services.map((id) => id.split("/")[1]).join(", ");
const nameCell = ({ name, preview }) => [
  el("a.name", { href: projectLink(name) }, name),
  preview && el("div.detail", `Preview of ${preview.source}`),
];

const hasData = ({ locations, mounts }) => locations.length > 0 && mounts.some((mount) => !mount.read_only);
const backupTime = ({ locations }) => Math.max(...locations.map((location) => location.last_backup_at_ms ?? 0));

function protectionCell({ protection, volumes }) {
  if (protection) return badge(protection);
  const isReplicated = ({ locations, standby }) => standby || locations.some((location) => location.postgres_role);
  if (volumes.some(isReplicated)) return link("#/volumes", "By volume");
  return volumes.length > 0 ? muted("No failover") : none();
}

/** Show the volume that has waited longest, so that a fresh backup of another cannot hide it. */
function backupCell({ volumes }) {
  if (volumes.length === 0) return none();
  const times = volumes.map(backupTime).filter(Boolean);
  if (times.length === 0) return muted("Never");

  const lacking = volumes.length - times.length;
  return [time(Math.min(...times)), lacking > 0 && el("div.detail", `${count(lacking, "volume")} without a backup`)];
}

const COLUMNS = [
  { title: "Project", sort: ({ name }) => name, cell: nameCell },
  { title: "Status", sort: ({ condition }) => URGENCY[condition.tone], cell: ({ condition }) => badge(condition) },
  { title: "Protection", cell: protectionCell },
  { title: "Last backup", cell: backupCell },
  { title: "Services", kind: "wide", cell: (project) => el("span.clamp", serviceNames(project)) },
  { title: "Ready", kind: "number wide", cell: ({ counts }) => `${counts.ready}/${counts.replicas}` },
  {
    title: "Changed",
    kind: "number wide",
    sort: (project) => -project.updated_at_ms,
    cell: (project) => time(project.updated_at_ms),
  },
];

export const ProjectTable = component(["search", "pageSize"], (props) => {
  const projects = usePoll(() => "/v1/projects");
  const volumes = usePoll(() => "/v1/volumes", 5000);

  function content() {
    const all = projects.data.projects;
    if (all.length === 0) return empty("No projects yet", link("#/deploy", "Deploy your first service"));

    const volumesOf = Map.groupBy(volumes.data.volumes.filter(hasData), (volume) => volume.project);
    const shown = all.filter((project) => matches(`${project.name} ${serviceNames(project)}`, props.search));
    const rows = shown.map((project) => ({ ...project, volumes: volumesOf.get(project.name) ?? [] }));
    return table(COLUMNS, rows, empty("No projects match"), { pageSize: props.pageSize, rowKey: ({ name }) => name });
  }

  return () => loaded(projects, () => loaded(volumes, content));
});
