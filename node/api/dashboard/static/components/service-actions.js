// The dialogs that change a service.

import { post, remove, servicePath } from "../app/api.js";
import { count, serviceName } from "../app/format.js";
import { navigate } from "../app/router.js";
import { el } from "../app/vue.js";
import { button } from "./basics.js";
import { field, openDialog } from "./dialog.js";

const ACTIONS = {
  restart: {
    label: "Restart",
    text: "All replicas are replaced in a new rollout.",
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
export function confirmRollback(id, revision) {
  const target = revision ? `revision ${revision}` : "the previous revision";
  openDialog({
    title: `Roll back ${serviceName(id)}?`,
    body: () => el("p", `The spec of ${target} is deployed as a new revision. Data in volumes is not rolled back.`),
    confirm: "Roll back",
    done: `Rolling back ${serviceName(id)} to ${target}`,
    isDestructive: true,
    run: () => post(servicePath(id, "/rollback"), { revision }),
  });
}

function confirmRemove(service) {
  openDialog({
    title: `Remove ${serviceName(service.id)}?`,
    body: () => el("p", "Its replicas stop, and its routes and revisions are deleted. This cannot be undone."),
    confirm: "Remove",
    done: `Removed ${serviceName(service.id)}`,
    isDestructive: true,
    run: async () => {
      await remove(servicePath(service.id));
      navigate("#/services");
    },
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
    button("Roll back", () => confirmRollback(service.id), { role, disabled }),
    actionButton(service, service.is_stopped ? "start" : "stop"),
    button("Remove", () => confirmRemove(service), { role, kind: "caution" }),
  ];
}
