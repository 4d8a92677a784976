// The dialogs that change all services of a project.

import { post, servicePath } from "../app/api.js";
import { count } from "../app/format.js";
import { navigate } from "../app/router.js";
import { el } from "../app/vue.js";
import { button } from "./basics.js";
import { openDialog } from "./dialog.js";

const ACTIONS = {
  restart: {
    label: "Restart",
    done: "Restarting",
    text: "The replicas of these services are replaced:",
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

/** Change each of `pending` and remove it from that set, so that another attempt repeats only the failures. */
async function changeEach(pending, action, total) {
  const problems = [];
  for (const service of pending) {
    await post(servicePath(service.id, `/${action}`)).then(
      () => pending.delete(service),
      ({ message, hint }) => problems.push({ key: service.name, message: hint ? `${message}; ${hint}` : message }),
    );
  }
  if (problems.length > 0)
    throw Object.assign(new Error(`cannot ${action} ${problems.length} of ${count(total, "service")}`), { problems });
}

function actionButton(project, services, action) {
  const { label, done, text, applies } = ACTIONS[action];
  const chosen = services.filter((one) => !isJob(one) && applies(one));
  function confirm() {
    const pending = new Set(chosen);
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

function confirmRemove(project, services) {
  openDialog({
    title: `Remove project ${project}?`,
    body: () => [
      el("p", "All its services are removed, with their routes and revisions:"),
      names(services),
      el("p", "This cannot be undone. Volumes and secrets are kept."),
    ],
    confirm: "Remove",
    done: `Removed project ${project}`,
    isDestructive: true,
    run: async () => {
      await post("/v1/removals", { project });
      navigate("#/projects");
    },
  });
}

export function projectActions(project, services) {
  return [
    Object.keys(ACTIONS).map((action) => actionButton(project, services, action)),
    button("Remove", () => confirmRemove(project, services), { role: "deployer", kind: "caution" }),
  ];
}
