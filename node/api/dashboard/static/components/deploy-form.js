// An editor whose text is deployed after previewing its plan. The node parses the text and reads no files for it.

import { request, withQuery } from "../app/api.js";
import { bytes, capitalize, count, serviceName } from "../app/format.js";
import { protectionHealth } from "../app/health.js";
import { navigate, serviceLink } from "../app/router.js";
import { component, el, ref, shallowRef, watch } from "../app/vue.js";
import { badge, button, card, empty, errorBox, notice, withCode } from "./basics.js";
import { openDialog } from "./dialog.js";
import { diff } from "./diff.js";
import { newWarnings } from "./plan-dialog.js";

const ACTIONS = {
  create: { label: "Create", tone: "good" },
  update: { label: "Change", tone: "warn" },
  remove: { label: "Remove", tone: "bad" },
  nothing: { label: "Unchanged", tone: "muted" },
};
const EXAMPLE = '[[service]]\nname = "web"\nimage = "nginx:1.27"\nreplicas = 2\nport = 80\ndomain = "web.localhost"';

/** The node finds out whether the text is TOML, Compose or JSON. */
function submit(path, { text, project, prune, options }) {
  const query = { ...options, project_name: project.trim(), prune };
  return request("POST", withQuery(path, query), { body: text, type: "application/octet-stream" });
}

export function servicePlan({ service, action, fields, placements, replaces_copies, stops_first }) {
  const placement = ({ node, node_name, copies, reason }) =>
    node
      ? el("li", `Places ${count(copies, "replica")} on ${node_name || node}`)
      : el("li.problem", `Cannot place ${count(copies, "replica")}: ${reason}`);
  const effects = [
    replaces_copies &&
      el(
        "li",
        stops_first ? "Stops each running replica before starting its replacement" : "Replaces the running replicas",
      ),
    ...placements.map(placement),
  ].filter(Boolean);
  return el(
    "div.plan",
    el(
      "div.card-body",
      el("div.row", el("strong", serviceName(service)), badge(ACTIONS[action])),
      effects.length > 0 && el("ul.effects", effects),
    ),
    fields.length > 0 && diff(fields),
  );
}

function failoverPlan({
  project,
  was_on,
  is_on,
  entering,
  leaving,
  stops,
  members,
  concerns,
  is_history_only,
  protection,
}) {
  const room = ({ node_name, is_owner, room_bytes }) =>
    `${node_name} (${is_owner ? "owner" : "standby"}) has room for ${bytes(room_bytes)}`;
  const effects = [
    entering.length > 0 && el("li", `Moves ${entering.join(", ")} into the pool; ${members.map(room).join(", ")}`),
    leaving.length > 0 && el("li", `Moves ${leaving.join(", ")} out of the pool, without standbys`),
    stops.length > 0 && el("li", `Stops ${stops.map(serviceName).join(", ")} once, after the data is copied`),
    ...concerns.map((text) => el("li.problem", withCode(capitalize(text)))),
  ].filter(Boolean);
  const turn = was_on !== is_on && badge({ label: is_on ? "Turn on" : "Turn off", tone: is_on ? "good" : "warn" });
  const title = el(
    "div.row",
    el("strong", `${is_history_only && !was_on ? "History" : "Failover"} of ${project}`),
    turn,
    protection && badge(protectionHealth(protection)),
  );
  return (
    (turn || protection || effects.length > 0) && el("div.plan", el("div.card-body", title, el("ul.effects", effects)))
  );
}

function harmNotices({ harms = [] }) {
  return harms.map(({ text }) => notice("bad", withCode(`This deploy ${text}`)));
}

/** The node rejects the deploy if it would no longer do what `plan` shows. `onConflict` then fetches the new plan. */
function confirmDeploy({ source, plan, changes, afterDeploy, onConflict }) {
  async function run() {
    let reply;
    try {
      reply = await submit("/v1/deploys", { ...source, options: { ...source.options, plan: plan.digest } });
    } catch (error) {
      if (error.status === 409) onConflict();
      throw error;
    }
    afterDeploy?.();
    navigate(changes.length === 1 && changes[0].action !== "remove" ? serviceLink(changes[0].service) : "#/services");
    return newWarnings(reply, plan);
  }

  openDialog({
    title: `Deploy ${count(changes.length, "service")}?`,
    body: () => [
      el(
        "ul.effects",
        changes.map(({ service, action }) => el("li", `${ACTIONS[action].label} ${serviceName(service)}`)),
      ),
      harmNotices(plan),
    ],
    confirm: "Deploy",
    done: "Deploy started",
    run,
  });
}

/** `draft` is reactive: `text`, the `project` to deploy to, whether to `prune`, and any further query `options`. */
export const DeployForm = component(["draft", "toolbar", "afterDeploy"], (props) => {
  const { draft } = props;
  const result = shallowRef(null); // the `plan` or `error` for the current draft
  const isPlanning = ref(false);
  watch(draft, () => (result.value = null));

  async function preview() {
    const source = { ...draft };
    isPlanning.value = true;
    const outcome = await submit("/v1/plan", source).then(
      (plan) => ({ plan, source }),
      (error) => ({ error }),
    );
    isPlanning.value = false;
    if (Object.keys(source).every((name) => source[name] === draft[name])) result.value = outcome;
  }

  function editor() {
    const disabled = (!draft.text.trim() && "Enter a service file first") || (isPlanning.value && "Planning…");
    return card("", [
      el("div.toolbar", props.toolbar()),
      el("textarea.editor", {
        "aria-label": "Service file",
        placeholder: EXAMPLE,
        spellcheck: false,
        wrap: "off",
        value: draft.text,
        onInput: (event) => (draft.text = event.target.value),
        onKeydown: (event) => event.key === "Enter" && (event.ctrlKey || event.metaKey) && !disabled && preview(),
      }),
      el(
        "footer.pager",
        el("span.muted", "For builds and local files, use ", el("code", "orca deploy")),
        button("Preview plan", preview, { kind: result.value?.plan ? "" : "primary", disabled }),
      ),
    ]);
  }

  function planCard() {
    const { plan, source, error } = result.value ?? {};
    if (error) return card("Plan", errorBox(error));
    if (!plan)
      return card(
        "Plan",
        isPlanning.value ? empty("Planning…") : empty("No plan yet", "Preview the plan to see what would change."),
      );
    const changes = plan.services.filter(({ action }) => action !== "nothing");
    const disabled =
      (plan.refusal && "The cluster would reject this deploy") || (changes.length === 0 && "Nothing would change");
    return card("Plan", [
      plan.refusal && errorBox({ message: plan.refusal }),
      harmNotices(plan),
      plan.warnings.map((warning) => notice("warn", withCode(capitalize(warning)))),
      plan.services.map(servicePlan),
      plan.failover?.map(failoverPlan),
      el(
        "footer.pager",
        el("span.muted", `${count(changes.length, "service")} to change`),
        button(
          "Deploy",
          () => confirmDeploy({ source, plan, changes, afterDeploy: props.afterDeploy, onConflict: preview }),
          {
            role: "deployer",
            kind: "primary",
            disabled,
          },
        ),
      ),
    ]);
  }

  return () => el("div.columns.top-aligned", editor(), planCard());
});
