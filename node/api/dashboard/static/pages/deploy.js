// Deploy a service file after previewing its plan. The node parses the text and reads no files for it.

import { request, withQuery } from "../app/api.js";
import { capitalize, count, serviceName } from "../app/format.js";
import { navigate, serviceLink } from "../app/router.js";
import { session } from "../app/session.js";
import { component, el, reactive, ref, shallowRef, watch } from "../app/vue.js";
import { badge, button, card, empty, errorBox, notice, pageHeader, select, withCode } from "../components/basics.js";
import { openDialog } from "../components/dialog.js";
import { diff } from "../components/diff.js";

const FILE_BYTES_MAX = 2 ** 20;
const [TOML, YAML, JSON_TYPE] = ["application/toml", "application/yaml", "application/json"];
const FORMATS = [
  [TOML, "service.toml"],
  [YAML, "Compose"],
  [JSON_TYPE, "JSON request"],
];
const ACTIONS = {
  create: { label: "Create", tone: "good" },
  update: { label: "Update", tone: "warn" },
  remove: { label: "Remove", tone: "bad" },
  nothing: { label: "Unchanged", tone: "muted" },
};
const EXAMPLE = '[[service]]\nname = "web"\nimage = "nginx:1.27"\nreplicas = 2\nport = 80\ndomain = "web.localhost"';

// Kept across page changes, but not across users: it may contain secrets.
const draft = reactive({ text: "", type: TOML, project: "" });
watch(
  () => session.user,
  () => (draft.text = ""),
);

/** Open the deploy page with a running service's spec. */
export function editSpec(spec) {
  Object.assign(draft, { text: JSON.stringify({ specs: [spec] }, null, 2), type: JSON_TYPE });
  navigate("#/deploy");
}

function submit(path, { text, type, project }) {
  return request("POST", withQuery(path, { project: type !== JSON_TYPE && project.trim() }), { body: text, type });
}

function servicePlan({ service, action, fields, placements, replaces_copies, stops_first }) {
  const placement = ({ node, node_name, copies, reason }) =>
    node ? el("li", `Places ${count(copies, "replica")} on ${node_name || node}`) : el("li.problem", `Cannot place ${count(copies, "replica")}: ${reason}`);
  const effects = [
    replaces_copies && el("li", stops_first ? "Stops each running replica before starting its replacement" : "Replaces the running replicas"),
    ...placements.map(placement),
  ].filter(Boolean);
  return el(
    "div.plan",
    el("div.card-body", el("div.row", el("strong", serviceName(service)), badge(ACTIONS[action])), effects.length > 0 && el("ul.effects", effects)),
    fields.length > 0 && diff(fields),
  );
}

function confirmDeploy(source, changes) {
  openDialog({
    title: `Deploy ${count(changes.length, "service")}?`,
    body: () => el("ul.effects", changes.map(({ service, action }) => el("li", `${ACTIONS[action].label} ${serviceName(service)}`))),
    confirm: "Deploy",
    done: "Deploy started",
    run: async () => {
      await submit("/v1/deploys", source);
      navigate(changes.length === 1 && changes[0].action !== "remove" ? serviceLink(changes[0].service) : "#/services");
    },
  });
}

export default component([], () => {
  const result = shallowRef(null); // the `plan` or `error` for the current draft
  const isPlanning = ref(false);
  const picker = ref(null);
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

  async function openFile({ target }) {
    const [file] = target.files;
    if (file.size > FILE_BYTES_MAX) result.value = { error: { message: `the file ${file.name} is larger than 1 MiB` } };
    else Object.assign(draft, { text: await file.text(), type: /\.ya?ml$/i.test(file.name) ? YAML : /\.json$/i.test(file.name) ? JSON_TYPE : TOML });
    target.value = "";
  }

  function editor() {
    const disabled = (!draft.text.trim() && "Enter a service file first") || (isPlanning.value && "Planning…");
    return card("", [
      el(
        "div.toolbar",
        select("Format", FORMATS, draft.type, (type) => (draft.type = type)),
        el("input.search", {
          placeholder: "Project (optional)",
          "aria-label": "Project",
          disabled: draft.type === JSON_TYPE,
          value: draft.project,
          onInput: (event) => (draft.project = event.target.value),
        }),
        button("Open file", () => picker.value.click()),
        el("input", { ref: picker, type: "file", hidden: true, accept: ".toml,.yaml,.yml,.json", onChange: openFile }),
      ),
      el("textarea.editor", {
        "aria-label": "Service file",
        placeholder: EXAMPLE,
        spellcheck: false,
        wrap: "off",
        value: draft.text,
        onInput: (event) => (draft.text = event.target.value),
        onKeydown: (event) => event.key === "Enter" && (event.ctrlKey || event.metaKey) && !disabled && preview(),
      }),
      el("footer.pager", el("span.muted", "For builds and local files, use ", el("code", "orca deploy")), button("Preview plan", preview, { kind: result.value?.plan ? "" : "primary", disabled })),
    ]);
  }

  function planCard() {
    const { plan, source, error } = result.value ?? {};
    if (error) return card("Plan", errorBox(error));
    if (!plan) return card("Plan", isPlanning.value ? empty("Planning…") : empty("No plan yet", "Preview the plan to see what would change."));
    const changes = plan.services.filter(({ action }) => action !== "nothing");
    const disabled = (plan.refusal && "The cluster would reject this deploy") || (changes.length === 0 && "Nothing would change");
    return card("Plan", [
      plan.refusal && errorBox({ message: plan.refusal }),
      plan.warnings.map((warning) => notice("warn", withCode(capitalize(warning)))),
      plan.services.map(servicePlan),
      el(
        "footer.pager",
        el("span.muted", `${count(changes.length, "service")} to change`),
        button("Deploy", () => confirmDeploy(source, changes), { role: "deployer", kind: "primary", disabled }),
      ),
    ]);
  }

  return () => [
    pageHeader({ title: "Deploy", subtitle: "Paste a service.toml or Compose file, check the plan, then deploy." }),
    el("div.columns.top-aligned", editor(), planCard()),
  ];
});
