// The dialogs that change a service.

import { get, post, servicePath, withQuery } from "../app/api.js";
import { count, serviceName } from "../app/format.js";
import { navigate } from "../app/router.js";
import { el } from "../app/vue.js";
import { button } from "./basics.js";
import { field, openDialog } from "./dialog.js";
import { choiceSelect, openPlanDialog } from "./plan-dialog.js";

const ACTIONS = {
  restart: {
    label: "Restart",
    text: "The replicas restart one at a time.",
    done: "Restarting",
    isDestructive: true,
  },
  stop: {
    label: "Stop",
    text: "All replicas stop. The service and its volumes are kept.",
    done: "Stopping",
    isDestructive: true,
  },
  start: { label: "Start", text: "The service's replicas start again.", done: "Starting" },
  promote: { label: "Promote", text: "The new revision takes all traffic and replaces the old one.", done: "Promoted" },
  pause: {
    label: "Pause",
    text: "No more replicas are replaced until you resume the rollout.",
    done: "Paused the rollout of",
  },
  resume: { label: "Resume", text: "The rollout continues.", done: "Resumed the rollout of" },
};

/** A button for one of the actions that take no parameters. */
export function actionButton(service, action, kind = "") {
  const { label, text, done, isDestructive } = ACTIONS[action];
  const name = serviceName(service.id);
  const run = () => post(servicePath(service.id, `/${action}`));
  const options = {
    title: `${label} ${name}?`,
    body: () => el("p", text),
    confirm: label,
    done: `${done} ${name}`,
    isDestructive,
    run,
  };
  return button(label, () => openDialog(options), { role: "deployer", kind });
}

function confirmScale(service) {
  const name = serviceName(service.id);
  // An attribute, not the `value` property, which a re-render would reset.
  const input = { name: "replicas", type: "number", min: 0, required: true, "^value": service.replicas };
  openDialog({
    title: `Scale ${name}`,
    body: () => [el("p", `It has ${count(service.replicas, "replica")} now.`), field("Replicas", el("input", input))],
    confirm: "Scale",
    done: `Scaling ${name}`,
    run: ({ replicas }) => post(servicePath(service.id, "/scale"), { replicas: Number(replicas) }),
  });
}

/** Without `revision`, the node chooses the previous one. */
export function confirmRollback({ id, earlier_revisions }, revision = "") {
  const revisions = earlier_revisions.map((number) => [String(number), `Revision ${number}`]);
  openPlanDialog({
    title: `Roll back ${serviceName(id)}?`,
    choices: { revision: String(revision) },
    form: (choices) => choiceSelect(choices, "revision", "Return to", [["", "The previous one"], ...revisions], "--to"),
    request: (choices) => ({ revision: Number(choices.revision) || null }),
    plan: (request) => get(withQuery(servicePath(id, "/rollback/plan"), request)),
    apply: (request) => post(servicePath(id, "/rollback"), request),
    confirm: "Roll back",
    done: `Rolling back ${serviceName(id)}`,
    isDestructive: true,
  });
}

function confirmRemove({ id }) {
  openPlanDialog({
    title: `Remove ${serviceName(id)}?`,
    choices: { services: [id] },
    plan: (request) => post("/v1/removals/plan", request),
    apply: async (request) => {
      const reply = await post("/v1/removals", request);
      navigate("#/services");
      return reply;
    },
    confirm: "Remove",
    done: `Removed ${serviceName(id)}`,
    isDestructive: true,
  });
}

export function serviceActions(service) {
  const role = "deployer";
  const disabled = service.earlier_revisions.length === 0 && "There is no earlier revision";
  return [
    button("Scale", () => confirmScale(service), {
      role,
      disabled: service.postgres && "Change postgres.standbys and deploy",
    }),
    actionButton(service, "restart"),
    button("Roll back", () => confirmRollback(service), { role, disabled }),
    actionButton(service, service.is_stopped ? "start" : "stop"),
    button("Remove", () => confirmRemove(service), { role, kind: "caution" }),
  ];
}
