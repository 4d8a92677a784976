// The dialogs that change all services of a project.

import { post, servicePath } from "../app/api.js";
import { count } from "../app/format.js";
import { navigate, projectLink } from "../app/router.js";
import { el } from "../app/vue.js";
import { button } from "./basics.js";
import { openDialog } from "./dialog.js";
import { openPlanDialog } from "./plan-dialog.js";

const ACTIONS = {
  restart: {
    label: "Restart",
    done: "Restarting",
    text: "These services restart, one replica at a time:",
    applies: (one) => !one.is_stopped && !one.schedule,
  },
  stop: {
    label: "Stop",
    done: "Stopping",
    text: "These services stop, and keep their volumes:",
    applies: (one) => !one.is_stopped,
  },
  start: { label: "Start", done: "Starting", text: "These services start again:", applies: (one) => one.is_stopped },
};

// A restart, or a stop and a start, would run a finished migration or seed job again.
const isJob = (service) => service.is_job && !service.schedule;
const names = (services) => el("p", el("strong", services.map(({ name }) => name).join(", ")));

/** Return the services with each after those on which it depends. */
function inStartOrder(services) {
  const unvisited = new Map(services.map((service) => [service.id, service]));
  function visit(id) {
    const service = unvisited.get(id);
    if (!unvisited.delete(id)) return [];
    return [...(service.depends_on ?? []).flatMap(visit), service];
  }
  return services.flatMap(({ id }) => visit(id));
}

/** Change each of `pending` and remove it from that set, so that another attempt repeats only the failures. */
async function changeEach(pending, action, total) {
  const problems = [];
  const warnings = [];
  for (const service of pending) {
    await post(servicePath(service.id, `/${action}`)).then(
      (reply) => {
        pending.delete(service);
        warnings.push(...(reply.warnings ?? []));
      },
      ({ message, hint }) => problems.push({ key: service.name, message: hint ? `${message}; ${hint}` : message }),
    );
  }
  if (problems.length > 0)
    throw Object.assign(new Error(`cannot ${action} ${problems.length} of ${count(total, "service")}`), { problems });
  return { warnings };
}

function actionButton(project, services, action) {
  const { label, done, text, applies } = ACTIONS[action];
  const chosen = services.filter((one) => !isJob(one) && applies(one));
  function confirm() {
    const ordered = inStartOrder(services).filter((service) => chosen.includes(service));
    const pending = new Set(action === "stop" ? ordered.toReversed() : ordered);
    openDialog({
      title: `${label} project ${project}?`,
      body: () => [el("p", text), names(chosen), services.some(isJob) && el("p.muted", "Jobs are left as they are.")],
      confirm: label,
      done: `${done} ${count(chosen.length, "service")}`,
      isDestructive: action !== "start",
      run: () => changeEach(pending, action, chosen.length),
    });
  }
  return button(`${label} all`, confirm, {
    role: "deployer",
    disabled: chosen.length === 0 && `No service to ${action}`,
  });
}

function confirmRemove({ name, preview }) {
  openPlanDialog({
    title: `Remove ${preview ? "preview" : "project"} ${name}?`,
    choices: { project: name, deletes_preview: Boolean(preview) },
    plan: (request) => post("/v1/removals/plan", request),
    apply: async (request) => {
      const reply = await post("/v1/removals", request);
      if (location.hash === projectLink(name)) navigate("#/projects");
      return reply;
    },
    confirm: "Remove",
    done: preview ? `Deleting preview ${name}` : `Removed project ${name}`,
    isDestructive: true,
  });
}

export function removeButton(project, kind) {
  const disabled = project.preview?.is_expired && "It is being deleted";
  return button("Remove", () => confirmRemove(project), { role: "deployer", kind, disabled });
}

/** A preview without services still has data to remove. */
export function projectActions(project, services) {
  return [
    services.length > 0 && Object.keys(ACTIONS).map((action) => actionButton(project.name, services, action)),
    (services.length > 0 || project.preview) && removeButton(project, "caution"),
  ];
}
