// A service as a service file, and its editor.

import { get, request, servicePath } from "../app/api.js";
import { refreshAll, usePoll } from "../app/polling.js";
import { session } from "../app/session.js";
import { component, el, h, reactive, shallowRef, watch } from "../app/vue.js";
import { button, card, errorBox, loaded, muted, notice } from "../components/basics.js";
import { DeployForm } from "../components/deploy-form.js";

// By service ID. Kept across page changes, but not across users.
const drafts = reactive(new Map());
watch(
  () => session.user,
  () => drafts.clear(),
);

/** The cluster rejects the edit after any new `revision`. The ticket comes first, and also covers a stop. */
async function beginEdit(id) {
  const { ticket } = await request("POST", "/v1/deploy-tickets");
  const { text, revision } = await get(servicePath(id, "/export?consistency=linearizable"));
  drafts.set(id, {
    text,
    project: id.split("/")[0],
    revision,
    options: { ticket, service: id, revision, keep_images: true },
  });
}

function editor(service, draft) {
  const discard = () => drafts.delete(service.id);
  const toolbar = () => [
    el("strong", `Editing revision ${draft.revision}`),
    service.image_digest && muted("The image stays pinned unless you change its name."),
    el("span.push", button("Discard", discard, { kind: "small" })),
  ];
  return [
    service.revision > draft.revision &&
      notice(
        "warn",
        `The service is now at revision ${service.revision}. This edit would undo that, so copy your changes and discard it.`,
      ),
    service.is_stopped && notice("warn", "This service is stopped. Deploying starts it."),
    h(DeployForm, { draft, toolbar, afterDeploy: discard }),
  ];
}

export const SpecTab = component(["service", "spec"], (props) => {
  const exported = usePoll(() => servicePath(props.service.id, "/export?masked=true"), 30_000);
  const error = shallowRef(null);
  watch(() => props.service.revision, refreshAll);

  function edit() {
    error.value = null;
    beginEdit(props.service.id).catch((failure) => (error.value = failure));
  }

  function content({ revision, text, inexact }) {
    const draft = drafts.get(props.service.id);
    return [
      error.value && errorBox(error.value),
      inexact.length > 0 &&
        notice("info", `Shown as JSON, because a service file cannot express its ${inexact.join(", ")} exactly.`),
      draft
        ? editor(props.service, draft)
        : card(`Revision ${revision}`, el("pre.code", text), button("Edit", edit, { role: "deployer", kind: "small" })),
    ];
  }

  return () => loaded(exported, content);
});
