// Secrets and the dialogs that change them. A value is only ever sent: no API returns one.

import { get, put, remove } from "../app/api.js";
import { withUserNames } from "../app/cluster.js";
import { serviceName } from "../app/format.js";
import { projectLink } from "../app/router.js";
import { hasAllProjects, session } from "../app/session.js";
import { el } from "../app/vue.js";
import { button, link, linkToService, muted, tag, time } from "./basics.js";
import { field, openDialog } from "./dialog.js";
import { table } from "./table.js";

const projectOf = (secret) => secret.id.split("/")[0];
const nameOf = (secret) => secret.id.split("/")[1];

// Not a password field, which would drop the line breaks of a pasted key.
const valueField = () =>
  field(
    "Value",
    el("textarea.secret", {
      name: "value",
      required: true,
      rows: 3,
      spellcheck: false,
      autocomplete: "off",
      autocapitalize: "off",
    }),
  );

function store(id, value) {
  const binary = Array.from(new TextEncoder().encode(value), (byte) => String.fromCharCode(byte)).join("");
  return put("/v1/secrets", { values: { [id]: btoa(binary) } });
}

function confirmAdd(initial) {
  openDialog({
    title: "Add a secret",
    body: () => [
      field("Name", el("input", { name: "name", required: true, autocomplete: "off" })),
      field(
        hasAllProjects() ? "Project (empty for all projects)" : "Project",
        el("input", { name: "project", required: !hasAllProjects(), "^value": initial }),
      ),
      valueField(),
    ],
    confirm: "Add",
    done: "Added the secret",
    run: async ({ project, name, value }) => {
      const id = `${project.trim()}/${name.trim()}`;
      const { secrets } = await get("/v1/secrets");
      if (secrets.some((one) => one.id === id))
        throw new Error(`the secret ${id} already exists; use Change to replace its value`);
      await store(id, value);
    },
  });
}

function confirmChange({ id, users = [] }) {
  openDialog({
    title: `Change ${id}`,
    body: () => [
      users.length > 0 && el("p", `A new value is rolled out to ${users.map(serviceName).join(", ")}.`),
      valueField(),
    ],
    confirm: "Change",
    done: `Saved ${id}`,
    run: ({ value }) => store(id, value),
  });
}

function confirmDelete({ id }) {
  openDialog({
    title: `Delete ${id}?`,
    body: () => el("p", "Its current and earlier values are deleted. This cannot be undone."),
    confirm: "Delete",
    done: `Deleted ${id}`,
    isDestructive: true,
    run: () => remove("/v1/secrets", { id }),
  });
}

function actions(secret) {
  const disabled = !projectOf(secret) && !hasAllProjects() && "Requires access to all projects";
  return [
    button("Change", () => confirmChange(secret), { role: "deployer", kind: "small", disabled }),
    " ",
    button("Delete", () => confirmDelete(secret), {
      role: "deployer",
      kind: "small caution",
      disabled: disabled || (secret.users && "A service uses it"),
    }),
  ];
}

const COLUMNS = [
  { title: "Secret", sort: nameOf, cell: (one) => el("strong", nameOf(one)) },
  {
    title: "Project",
    sort: projectOf,
    cell: (one) => (projectOf(one) ? link(projectLink(projectOf(one)), projectOf(one)) : tag("All projects")),
  },
  { title: "Used by", kind: "wide", cell: (one) => one.users?.map((id) => el("div", linkToService(id))) ?? muted("–") },
  {
    title: "Changed",
    kind: "wide",
    sort: (one) => -one.updated_at_ms,
    cell: (one) => [time(one.updated_at_ms), one.updated_by && muted(` by ${withUserNames(one.updated_by)}`)],
  },
  { title: "", kind: "number", cell: actions },
];

export const secretTable = (secrets, whenEmpty) => table(COLUMNS, secrets, whenEmpty);

export function addSecretButton(kind, project = session.user.projects[0] ?? "default") {
  return button("Add secret", () => confirmAdd(project), { role: "deployer", kind });
}
