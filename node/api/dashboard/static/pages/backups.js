// The backup repository with its backups and verifications, and the backup files that nodes write on a schedule.

import { bytes, capitalize, count, dateTime, duration, printable, serviceName } from "../app/format.js";
import { refreshAll, usePoll } from "../app/polling.js";
import { denial } from "../app/session.js";
import { component, el, h, watch } from "../app/vue.js";
import { BackupProgress, backupActions } from "../components/backup-actions.js";
import { badge, card, empty, facts, loaded, none, notice, pageHeader, time, withCode } from "../components/basics.js";
import { table } from "../components/table.js";

const interval = (seconds) =>
  seconds ? `Every ${seconds % 3600 ? `${Math.round(seconds / 60)}m` : duration(seconds * 1000)}` : "On request";
const detail = (text) => text && el("div.detail", printable(text));
const volumeNames = ({ parts }) =>
  [...new Set(parts.filter(({ kind }) => kind === "volume").map(({ name }) => serviceName(name)))].join(", ");

function verdict({ failure, is_healthy, note }) {
  const state = failure
    ? { label: "Failed", tone: "bad" }
    : { label: is_healthy ? "Service ran" : "Files intact", tone: "good" };
  return [badge(state), detail(failure || note)];
}

const STORED_COLUMNS = [
  { title: "Backup", kind: "mono", cell: (one) => one.id },
  { title: "Made", cell: (one) => dateTime(one.until_ms ?? one.made_at_ms) },
  {
    title: "Status",
    cell: (one) => badge(one.is_complete ? { label: "Complete", tone: "good" } : { label: "Incomplete", tone: "bad" }),
  },
  {
    title: "Volumes",
    kind: "wide",
    cell: (one) => el("span.clamp", { title: volumeNames(one) }, volumeNames(one) || none()),
  },
  {
    title: "Size",
    kind: "number wide",
    cell: (one) => bytes(one.parts.reduce((sum, part) => sum + part.size_bytes, 0)),
  },
  { title: "New data", kind: "number wide", cell: (one) => bytes(one.added_bytes) },
];
const VERIFICATION_COLUMNS = [
  { title: "Restored", cell: (one) => el("strong", serviceName(one.subject)) },
  { title: "Result", cell: verdict },
  { title: "Time", kind: "number", cell: (one) => time(one.at_ms) },
];
const FILE_COLUMNS = [
  { title: "Contents", cell: (one) => el("strong", one.volume ?? "Cluster state") },
  {
    title: "Made",
    cell: (one) => [
      time(one.made_at_ms),
      " ",
      (one.failure || one.overdue_s > 0) && badge({ label: one.failure ? "Failed" : "Overdue", tone: "bad" }),
      detail(one.failure),
    ],
  },
  { title: "Node", cell: (one) => one.node },
  { title: "Location", kind: "wide mono", cell: (one) => one.place || none() },
  { title: "Size", kind: "number", cell: (one) => (one.place ? bytes(one.size_bytes) : none()) },
];

function problems({ overdue_s, failure, left_out = {}, repository }) {
  const { restore, prune_failure, older = {}, omissions = {} } = repository ?? {};
  const errors = [
    overdue_s > 0 && `A complete backup is ${duration(overdue_s * 1000)} late.`,
    failure,
    repository?.failure,
  ];
  const warnings = [
    restore &&
      `A restore is unfinished${restore.nodes_missing ? ` and waits for ${count(restore.nodes_missing, "more node")}` : ""}.`,
    ...Object.entries(restore?.pending ?? {}).map(
      ([name, error]) => `${name} is not restored yet${error && `: ${error}`}`,
    ),
    repository?.is_off_hosts === false && "The repository is on a node's own disk, and would be lost with that node.",
    prune_failure && `Old backups were not deleted: ${prune_failure}`,
    ...Object.entries(older).map(([volume, atMs]) => `The latest data of ${volume} is from ${dateTime(atMs)}.`),
    ...Object.entries(left_out).map(([volume, reason]) => `${volume} is not backed up: ${reason}`),
    ...Object.entries(omissions).flatMap(([volume, texts]) =>
      texts.map((text) => `The backup of ${volume} leaves out ${text}`),
    ),
  ];
  const box = (tone, texts) =>
    texts.some(Boolean) &&
    notice(
      tone,
      [...new Set(texts)].map((text) => text && el("p", withCode(capitalize(printable(text))))),
    );
  return [box("bad", errors), box("warn", warnings)];
}

function repositoryCards(repository, stored) {
  const settings = facts([
    ["Location", el("span.mono", repository.url)],
    ["Latest backup", repository.made_at_ms ? time(repository.made_at_ms) : "None yet"],
    ["Backs up", interval(repository.every_s)],
    ["Verifies", interval(repository.verify_every_s)],
    ["Keeps", `The last ${repository.keep}, ${repository.keep_daily} daily and ${repository.keep_weekly} weekly`],
    ["Run by", repository.node],
  ]);
  return [
    el(
      "div.columns",
      card("Repository", el("div.card-body", settings)),
      card(
        "Verifications",
        table(VERIFICATION_COLUMNS, repository.verifications, empty("Not verified yet"), { pageSize: 10 }),
      ),
    ),
    card(
      "Stored backups",
      loaded(stored, ({ backups }) => table(STORED_COLUMNS, backups, empty("No backups yet"))),
      el("span.muted", withCode("To restore one, open its project or run `orca restore PROJECT --at BACKUP`")),
    ),
  ];
}

export default component([], () => {
  if (denial("admin"))
    return () => [pageHeader({ title: "Backups" }), card("", empty("Backups are not shown", denial("admin")))];
  const status = usePoll(() => "/v1/backups", 5000);
  // Listing opens the repository, so it is done rarely, and when there is a new backup.
  const stored = usePoll(() => Boolean(status.data?.repository) && "/v1/backups/repository/backups", 300_000);
  watch(
    () => status.data?.repository?.backup,
    (_, previous) => previous !== undefined && refreshAll(),
  );

  function content(reply) {
    const files = [...reply.volumes, ...reply.backups];
    const setup = `Run ${reply.recipient ? "" : "`orca backup key --new`, then "}\`orca backup repository URL\``;
    return [
      reply.repository && h(BackupProgress),
      problems(reply),
      reply.repository
        ? repositoryCards(reply.repository, stored)
        : card("", empty("No backup repository", withCode(setup))),
      files.length > 0 && card("Scheduled backup files", table(FILE_COLUMNS, files)),
    ];
  }

  return () => [
    pageHeader({ title: "Backups", actions: status.data?.repository && backupActions(status.data.repository) }),
    loaded(status, content),
  ];
});
