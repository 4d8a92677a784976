// A service's revisions and what each one changed.

import { servicePath } from "../app/api.js";
import { withUserNames } from "../app/cluster.js";
import { capitalize } from "../app/format.js";
import { usePoll } from "../app/polling.js";
import { component, el } from "../app/vue.js";
import { badge, button, loaded, muted, time } from "../components/basics.js";
import { diff } from "../components/diff.js";
import { confirmRollback } from "../components/service-actions.js";

function revisionCard(service, { revision, is_current, created_at_ms, cause, author, fields, workload }) {
  const rollback = () => confirmRollback(service, revision);
  return el(
    "section.card",
    { key: revision },
    el(
      "header",
      el(
        "div.row",
        el("h2", `Revision ${revision}`),
        is_current && badge({ label: "Current", tone: "info" }),
        muted(`${capitalize(cause)} · `, time(created_at_ms), author && ` · by ${withUserNames(author)}`),
      ),
      service.earlier_revisions.includes(revision) &&
        button("Roll back to this", rollback, { role: "deployer", kind: "small" }),
    ),
    fields.length > 0 ? diff(fields) : el("div.card-body.mono.muted", workload),
  );
}

export const RevisionsTab = component(["service", "spec"], (props) => {
  const history = usePoll(() => servicePath(props.service.id, "/history"));
  return () => loaded(history, ({ revisions }) => revisions.map((revision) => revisionCard(props.service, revision)));
});
