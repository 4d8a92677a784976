// Everything that gives access to the cluster: people, sign-in rules, tokens and webhooks.

import { withUserNames } from "../app/cluster.js";
import { capitalize, printable } from "../app/format.js";
import { usePoll } from "../app/polling.js";
import { projectLink } from "../app/router.js";
import { denial } from "../app/session.js";
import { component, el } from "../app/vue.js";
import * as actions from "../components/access-actions.js";
import {
  badge,
  button,
  card,
  empty,
  link,
  loaded,
  muted,
  none,
  pageHeader,
  time,
  withCode,
} from "../components/basics.js";
import { table } from "../components/table.js";

const POLL_MS = 5000;
const SMALL = { role: "deployer", kind: "small" };

const named = (name, detail) => [el("strong", printable(name)), detail && el("div.detail", printable(detail))];
const rights = ({ role, projects }) => `${capitalize(role)} of ${actions.projectsText(projects)}`;

function expiry({ is_expired, expires_at_ms }) {
  if (is_expired) return badge({ label: "Expired", tone: "muted" });
  return expires_at_ms ? time(expires_at_ms) : "Never";
}

function removalColumn(label, confirm) {
  const cell = (row) => button(label, () => confirm(row), { ...SMALL, kind: "small caution" });
  return { title: "", kind: "number", cell };
}

const CREATED = {
  title: "Created",
  kind: "wide",
  sort: (row) => -row.created_at_ms,
  cell: (row) => [time(row.created_at_ms), muted(` by ${printable(withUserNames(row.created_by))}`)],
};

function peopleTable({ settings, users = [], former_users = [], credentials = [] }) {
  function created({ name }) {
    const own = credentials.filter(({ user }) => user === name);
    return own.length > 0 ? own.map((credential) => el("div", actions.credentialText(credential))) : none();
  }

  const columns = [
    {
      title: "Person",
      sort: ({ name }) => name,
      cell: ({ name, subject }) => named(name, subject && `Subject ${subject}`),
    },
    { title: "Role", cell: (user) => (user.role ? rights(user) : badge({ label: "Former user", tone: "warn" })) },
    { title: "Other access", kind: "wide", cell: created },
    { title: "Sessions", kind: "number wide", cell: (user) => user.sessions ?? 0 },
    { title: "Signed in", kind: "number wide", cell: (user) => time(user.signed_in_at_ms) },
    removalColumn("Revoke", actions.confirmRevokePerson),
  ];
  const whenOff = empty("Single sign-on is off", withCode("Turn it on with `orca sso set`. See orca/docs/sso.md"));
  return table(columns, [...former_users, ...users], settings ? empty("Nobody has signed in") : whenOff);
}

function ruleTable({ rules = [] }) {
  const columns = [
    { title: "For", sort: (rule) => rule.principal, cell: (rule) => named(rule.principal) },
    { title: "Role", cell: rights },
    removalColumn("Remove", actions.confirmRemoveRule),
  ];
  return table(columns, rules, empty("No rules"), { rowKey: (rule) => rule.principal });
}

function apiTokenTable({ tokens }) {
  const columns = [
    { title: "Token", sort: (token) => token.name, cell: (token) => named(token.name, `ID ${token.id}`) },
    { title: "Role", cell: rights },
    CREATED,
    { title: "Expires", kind: "wide", cell: expiry },
    removalColumn("Revoke", actions.confirmRevokeApiToken),
  ];
  const withoutSessions = tokens.filter((token) => !token.user);
  return table(columns, withoutSessions, empty("No API tokens"));
}

function joinTokenTable({ tokens }) {
  const columns = [
    { title: "Token", cell: (token) => named(token.id, token.note) },
    { title: "Role", kind: "wide", cell: (token) => capitalize(token.role) },
    { title: "Uses left", cell: (token) => token.uses_left },
    CREATED,
    { title: "Expires", kind: "wide", cell: expiry },
    removalColumn("Revoke", actions.confirmRevokeJoinToken),
  ];
  return table(columns, tokens, empty("No join tokens"));
}

function webhookStatus(hook) {
  if (!hook.is_disabled) return badge({ label: "Enabled", tone: "good" });
  const enable = button("Enable", () => actions.confirmEnableWebhook(hook), SMALL);
  return el("div.row", badge({ label: "Disabled", tone: "warn" }), enable);
}

function webhookTable({ webhooks }) {
  const columns = [
    {
      title: "Webhook",
      sort: (hook) => hook.id,
      cell: (hook) => named(hook.id, `${hook.branch} of ${hook.repository}`),
    },
    { title: "Project", kind: "wide", cell: ({ project }) => link(projectLink(project), project) },
    { title: "Status", cell: webhookStatus },
    CREATED,
    removalColumn("Remove", actions.confirmRemoveWebhook),
  ];
  return table(columns, webhooks, empty("No webhooks", withCode("See orca/docs/git.md#deploy-from-a-git-host")));
}

export default component([], () => {
  const useAdminPoll = (path) => usePoll(() => (denial("admin") ? "" : path), POLL_MS);
  const sso = useAdminPoll("/v1/sso");
  const apiTokens = useAdminPoll("/v1/api-tokens");
  const joinTokens = useAdminPoll("/v1/tokens");
  const webhooks = usePoll(() => "/v1/webhooks", POLL_MS);

  function adminCards() {
    if (denial("admin")) return card("People, rules and tokens", empty(denial("admin")));

    // A browser hashes a token's secret only on HTTPS or localhost.
    const disabled = !window.isSecureContext && "Requires HTTPS";
    const createApiToken = button("Create API token", actions.confirmCreateApiToken, { ...SMALL, disabled });
    const createJoinToken = button("Create join token", actions.confirmCreateJoinToken, SMALL);
    return [
      card("People", loaded(sso, peopleTable), muted(sso.data?.settings?.issuer)),
      card("Sign-in rules", loaded(sso, ruleTable), button("Add rule", actions.confirmAddRule, SMALL)),
      card("API tokens", loaded(apiTokens, apiTokenTable), createApiToken),
      card("Join tokens", loaded(joinTokens, joinTokenTable), createJoinToken),
    ];
  }

  return () => [pageHeader({ title: "Access" }), adminCards(), card("Webhooks", loaded(webhooks, webhookTable))];
});
