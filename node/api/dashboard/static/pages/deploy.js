// Deploy a pasted or opened service file.

import { session } from "../app/session.js";
import { component, el, h, reactive, ref, watch } from "../app/vue.js";
import { button, errorBox, pageHeader, select } from "../components/basics.js";
import { DeployForm, JSON_TYPE } from "../components/deploy-form.js";

const FILE_BYTES_MAX = 2 ** 20;
const [TOML, YAML] = ["application/toml", "application/yaml"];
const FORMATS = [
  [TOML, "service.toml"],
  [YAML, "Compose"],
  [JSON_TYPE, "JSON request"],
];

// Kept across page changes, but not across users: it may contain secrets.
const draft = reactive({ text: "", type: TOML, project: "" });
watch(
  () => session.user,
  () => (draft.text = ""),
);

export default component([], () => {
  const picker = ref(null);
  const problem = ref("");
  watch(draft, () => (problem.value = ""));

  async function openFile({ target }) {
    const [file] = target.files;
    if (file.size > FILE_BYTES_MAX) problem.value = `the file ${file.name} is larger than 1 MiB`;
    else
      Object.assign(draft, {
        text: await file.text(),
        type: /\.ya?ml$/i.test(file.name) ? YAML : /\.json$/i.test(file.name) ? JSON_TYPE : TOML,
      });
    target.value = "";
  }

  const toolbar = () => [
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
  ];

  return () => [
    pageHeader({ title: "Deploy", subtitle: "Paste a service.toml or Compose file, check the plan, then deploy." }),
    problem.value && errorBox({ message: problem.value }),
    h(DeployForm, { draft, toolbar }),
  ];
});
