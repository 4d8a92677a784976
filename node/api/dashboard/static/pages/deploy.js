// Deploy a pasted or opened service file.

import { session } from "../app/session.js";
import { component, el, h, reactive, ref, watch } from "../app/vue.js";
import { button, errorBox, pageHeader } from "../components/basics.js";
import { DeployForm } from "../components/deploy-form.js";
import { choiceCheckbox, withFlag } from "../components/plan-dialog.js";

const FILE_BYTES_MAX = 2 ** 20;
const BLANK = { text: "", project: "", prune: false };

// Kept across page changes, but not across users: it may contain secrets.
const draft = reactive({ ...BLANK });
watch(
  () => session.user,
  () => Object.assign(draft, BLANK),
);

export default component([], () => {
  const picker = ref(null);
  const problem = ref("");
  watch(draft, () => (problem.value = ""));

  async function openFile({ target }) {
    const [file] = target.files;
    if (file.size > FILE_BYTES_MAX) problem.value = `the file ${file.name} is larger than 1 MiB`;
    else draft.text = await file.text();
    target.value = "";
  }

  const toolbar = () => [
    el("input.search", {
      placeholder: "Project (default: the file's)",
      "aria-label": "Project",
      value: draft.project,
      onInput: (event) => (draft.project = event.target.value),
    }),
    choiceCheckbox(draft, "prune", withFlag("Remove other services", "--prune")),
    button("Open file", () => picker.value.click()),
    el("input", { ref: picker, type: "file", hidden: true, accept: ".toml,.yaml,.yml,.json", onChange: openFile }),
  ];

  // The next file must not remove services because of a box that was ticked for this one.
  const afterDeploy = () => (draft.prune = false);

  return () => [
    pageHeader({ title: "Deploy", subtitle: "Paste a service.toml or Compose file, check the plan, then deploy." }),
    problem.value && errorBox({ message: problem.value }),
    h(DeployForm, { draft, toolbar, afterDeploy }),
  ];
});
