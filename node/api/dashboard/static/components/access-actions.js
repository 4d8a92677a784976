// The dialogs that grant and end access. Each says beforehand whom it signs out and which webhooks it disables.

import { get, post, remove, request, withQuery, withRequestId } from "../app/api.js";
import { count, printable } from "../app/format.js";
import { el } from "../app/vue.js";
import { field, openDialog } from "./dialog.js";
import { choiceCheckbox, choiceInput, choiceSelect, openPlanDialog } from "./plan-dialog.js";

const BASE32 = "abcdefghijklmnopqrstuvwxyz234567";
const ROLES = [
  ["viewer", "Viewer"],
  ["deployer", "Deployer"],
  ["admin", "Admin"],
];
const PRINCIPALS = [
  ["group", "Group"],
  ["email", "Email address"],
];
const NODE_ROLES = [
  ["member", "Member"],
  ["worker", "Worker"],
];
const LIFETIMES_IN_DAYS = [
  ["30", "After 30 days"],
  ["1", "After a day"],
  ["365", "After a year"],
  ["", "Never"],
];
const PROJECTS_LABEL = "Projects (comma-separated; empty for all)";
const KINDS = {
  session: "Session",
  api_token: "API token",
  join_token: "Join token",
  webhook: "Webhook",
  node: "Node",
};
const ENDINGS = { session: "Signed out", webhook: "Disabled" };

export const credentialText = ({ kind, name, id }) => `${KINDS[kind]} ${printable(name || id)}`;
export const projectsText = (projects = []) => printable(projects.join(", ")) || "all projects";

/** Only an empty field means all projects. A stray comma makes an empty name, which the node rejects. */
const parseProjects = (text) => (text.trim() ? text.split(",").map((name) => name.trim()) : []);

const selectField = (label, name, options) =>
  field(
    label,
    el(
      "select",
      { name },
      options.map(([value, text]) => el("option", { value }, text)),
    ),
  );

function planOf({ ended = [], remaining = [] }, effect) {
  const row = (credential, result) => [credentialText(credential), credential.user, result];
  const rows = [
    ...ended.map((credential) => row(credential, ENDINGS[credential.kind] ?? "Revoked")),
    ...remaining.map((credential) => row(credential, "Keeps working")),
  ];
  const lines = ended.length === 0 ? ["Nobody is signed out, and no webhook is disabled."] : [];
  const hasNode = remaining.some(({ kind }) => kind === "node");
  const warnings = hasNode ? ["A node that joined with their token stays until you run `orca nodes rm`."] : [];
  return { text: { effect, columns: ["Access", "Person", "Result"], rows, lines, warnings } };
}

/** Confirm a change to single sign-on after its dry run. `send(choices, query)` makes the request. */
function openSsoDialog({ send, effect, ...options }) {
  openPlanDialog({
    ...options,
    plan: async (choices) => planOf(await send(choices, { dry_run: true }), effect(choices)),
    apply: (choices) => send(choices, {}),
  });
}

export function confirmAddRule() {
  const ruleOf = ({ kind, name, role, projects }) => ({
    principal: `${kind}:${name.trim()}`,
    role,
    projects: parseProjects(projects),
  });
  const describe = ({ principal, role, projects }) =>
    `makes ${printable(principal)} ${role} of ${projectsText(projects)}, in place of any rule that it has`;
  openSsoDialog({
    title: "Add a rule",
    asksFirst: true,
    choices: { kind: "group", name: "", role: "viewer", projects: "" },
    form: (choices) => [
      el(
        "div.columns",
        choiceSelect(choices, "kind", "For", PRINCIPALS),
        field("Name or address", choiceInput(choices, "name", { required: true })),
      ),
      el(
        "div.columns",
        choiceSelect(choices, "role", "Role", ROLES),
        field(PROJECTS_LABEL, choiceInput(choices, "projects")),
      ),
    ],
    send: (choices, query) => post(withQuery("/v1/sso/rules", query), { rule: ruleOf(choices) }),
    effect: (choices) => describe(ruleOf(choices)),
    confirm: "Save rule",
    done: "Saved the rule",
  });
}

export function confirmRemoveRule({ principal }) {
  openSsoDialog({
    title: `Remove the rule for ${printable(principal)}?`,
    send: (_, query) => remove(`/v1/sso/rules/${encodeURIComponent(principal)}`, query),
    effect: () => "removes the rule",
    confirm: "Remove",
    done: "Removed the rule",
    isDestructive: true,
  });
}

export function confirmRevokePerson({ id, name }) {
  openSsoDialog({
    title: `Revoke ${printable(name)}?`,
    choices: { all: true },
    form: (choices) => choiceCheckbox(choices, "all", "Also revoke the API tokens and join tokens that they created"),
    send: ({ all }, query) => remove(`/v1/sso/users/${encodeURIComponent(id)}`, { ...query, all }),
    effect: () => "does not keep them from signing in again while the provider and a rule admit them",
    confirm: "Revoke",
    done: `Revoked ${printable(name)}`,
    isDestructive: true,
  });
}

function showOnce(title, text) {
  openDialog({ title, body: () => [el("p", "Copy it now. It is not shown again."), el("pre.token", text)] });
}

/** Every character is equally likely, because 32 divides 256. */
const randomText = (length) =>
  Array.from(crypto.getRandomValues(new Uint8Array(length)), (byte) => BASE32[byte % 32]).join("");

/** As in the CLI, the secret is made here, and the node gets only its hash. */
async function createApiToken({ name, role, projects, days }) {
  const id = randomText(12);
  const secret = randomText(52);
  const hash = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(secret));

  await post("/v1/api-tokens", {
    id,
    name: name.trim(),
    secret_hash: Array.from(new Uint8Array(hash), (byte) => byte.toString(16).padStart(2, "0")).join(""),
    role,
    projects: parseProjects(projects),
    ttl_s: days ? Number(days) * 86_400 : null,
  });
  showOnce("Your new API token", `orca-api-${id}-${secret}`);
}

export function confirmCreateApiToken() {
  openDialog({
    title: "Create an API token",
    body: () => [
      field("Name", el("input", { name: "name", required: true, autocomplete: "off" })),
      selectField("Role", "role", ROLES),
      field(PROJECTS_LABEL, el("input", { name: "projects", autocomplete: "off" })),
      selectField("Expires", "days", LIFETIMES_IN_DAYS),
    ],
    confirm: "Create",
    done: "Created the token",
    run: createApiToken,
  });
}

export function confirmRevokeApiToken({ id, name }) {
  async function plan() {
    const { webhooks } = await get("/v1/webhooks");
    const disabled = webhooks.filter((hook) => hook.created_by === `token:${name}` && !hook.is_disabled);
    const effect = `ends its sessions and streams, and disables ${count(disabled.length, "webhook")}`;
    const rows = disabled.map((hook) => [hook.id, hook.project]);
    return { text: { effect, columns: ["Webhook", "Project"], rows, lines: [], warnings: [] } };
  }

  openPlanDialog({
    title: `Revoke the API token ${printable(name)}?`,
    plan,
    apply: () => remove(`/v1/api-tokens/${encodeURIComponent(id)}`),
    confirm: "Revoke",
    done: "Revoked the token",
    isDestructive: true,
  });
}

export function confirmCreateJoinToken() {
  openDialog({
    title: "Create a join token",
    body: () => [
      el("p", "It lets one node join within an hour. A member gets the cluster's keys."),
      selectField("Role of the node", "role", NODE_ROLES),
      field("Note", el("input", { name: "note", autocomplete: "off" })),
    ],
    confirm: "Create",
    done: "Created the token",
    run: async (fields) => {
      // This route takes no request ID. A retry can leave a second token, but nobody knows its secret.
      const { peer, token } = await request("POST", "/v1/tokens", {
        body: JSON.stringify(fields),
        type: "application/json",
      });
      showOnce("Run this on the new node", `ORCA_JOIN_TOKEN=${token} orca join ${peer}`);
    },
  });
}

export function confirmRevokeJoinToken({ id }) {
  openDialog({
    title: `Revoke the join token ${id}?`,
    body: () => el("p", "Nodes that have joined with it stay in the cluster."),
    confirm: "Revoke",
    done: "Revoked the token",
    isDestructive: true,
    run: () => request("DELETE", `/v1/tokens/${encodeURIComponent(id)}`),
  });
}

export function confirmEnableWebhook({ id, project, repository, branch }) {
  openDialog({
    title: `Enable the webhook ${id}?`,
    body: () =>
      el("p", printable(`Whoever can push to ${branch} of ${repository} deploys ${project} again, on your behalf.`)),
    confirm: "Enable",
    done: `Enabled ${id}`,
    run: () => request("POST", withQuery(`/v1/webhooks/${encodeURIComponent(id)}/enable`, withRequestId())),
  });
}

export function confirmRemoveWebhook({ id, project }) {
  openDialog({
    title: `Remove the webhook ${id}?`,
    body: () => el("p", `Pushes no longer deploy ${project}, and the webhook's secret is deleted.`),
    confirm: "Remove",
    done: `Removed ${id}`,
    isDestructive: true,
    run: () => remove(`/v1/webhooks/${encodeURIComponent(id)}`),
  });
}
