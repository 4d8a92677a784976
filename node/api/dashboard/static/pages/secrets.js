// The names of all secrets, and the services that use them.

import { matches } from "../app/format.js";
import { usePoll } from "../app/polling.js";
import { route } from "../app/router.js";
import { component, el } from "../app/vue.js";
import { card, empty, loaded, pageHeader, searchField } from "../components/basics.js";
import { addSecretButton, secretTable } from "../components/secret-table.js";

function list({ secrets }) {
  const found = secrets.filter(({ id, users = [] }) => matches([id, ...users].join(" "), route.query.q));
  return secretTable(found, empty(secrets.length > 0 ? "No secrets match" : "No secrets"));
}

export default component([], () => {
  const secrets = usePoll(() => "/v1/secrets", 5000);
  return () => [
    pageHeader({
      title: "Secrets",
      // biome-ignore lint/suspicious/noTemplateCurlyInString: this is the syntax of a service file
      subtitle: ["Values are never shown. A service refers to one as ", el("code", "${secrets.NAME}")],
      actions: addSecretButton("primary"),
    }),
    card("", [el("div.toolbar", searchField("Search by secret, project or service")), loaded(secrets, list)]),
  ];
});
