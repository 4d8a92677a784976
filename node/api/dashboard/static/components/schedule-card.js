// A scheduled service: its next run, its last runs, and a button that starts one.

import { post, servicePath } from "../app/api.js";
import { withUserNames } from "../app/cluster.js";
import { capitalize, duration, serviceName } from "../app/format.js";
import { serviceLink } from "../app/router.js";
import { el } from "../app/vue.js";
import { badge, button, card, empty, exactTime, facts, link, muted, none, time } from "./basics.js";
import { openDialog } from "./dialog.js";
import { table } from "./table.js";

const COLUMNS = [
  { title: "Started", cell: (run) => exactTime(run.started_at_ms) },
  {
    title: "Result",
    cell: (run) => [badge(run.condition), Boolean(run.exit_code) && el("div.detail", `Exit code ${run.exit_code}`)],
  },
  { title: "Started by", kind: "wide", cell: (run) => withUserNames(run.author) },
  {
    title: "Took",
    kind: "number wide",
    cell: (run) => (run.ended_at_ms ? duration(run.ended_at_ms - run.started_at_ms) : none()),
  },
  { title: "", kind: "number", cell: (run) => link(serviceLink(run.service, "logs"), "Log") },
];

function confirmRun(service) {
  openDialog({
    title: `Run ${serviceName(service)} now?`,
    body: () =>
      el(
        "p",
        "This starts an extra run, even if the schedule is suspended. It waits for one that is still going, unless the schedule allows them to overlap.",
      ),
    confirm: "Run now",
    done: `Starting a run of ${serviceName(service)}`,
    run: () => post(servicePath(service, "/run")),
  });
}

export function scheduleCard({ service, triggers, next_at_ms, note, runs }) {
  const details = facts([
    ["Runs", el("span.mono", triggers)],
    ["Next run", next_at_ms ? [exactTime(next_at_ms), " ", muted(time(next_at_ms))] : capitalize(note)],
  ]);
  const list = table(COLUMNS, runs, empty("No runs yet"), { pageSize: 5, rowKey: (run) => run.service });
  const runButton = button("Run now", () => confirmRun(service), { role: "deployer", kind: "small" });
  return card(`Schedule of ${serviceName(service)}`, [el("div.card-body", details), list], runButton);
}
