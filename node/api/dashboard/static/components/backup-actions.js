// The dialogs that make and verify a backup. The node responds with 200 also when a part has failed.

import { request } from "../app/api.js";
import { bytes, printable } from "../app/format.js";
import { usePoll } from "../app/polling.js";
import { component, el, h } from "../app/vue.js";
import { button, meter, notice, time } from "./basics.js";
import { openDialog } from "./dialog.js";

/** Wait without a time limit: the duration depends on the amount of data. */
const perform = (action, options) =>
  request("POST", `/v1/backups/repository/${action}`, { signal: new AbortController().signal, ...options });

async function backUp() {
  const { made, repository } = await perform("backups");
  if (!made?.is_complete)
    throw new Error(`the backup is incomplete: ${repository?.failure || "not everything was stored"}`);
}

async function verify() {
  const { verifications } = await perform("verify", { body: "{}", type: "application/json" });
  const problems = verifications
    .filter(({ failure }) => failure)
    .map(({ subject, failure }) => ({ key: subject, message: failure }));
  if (problems.length > 0) throw Object.assign(new Error("the verification failed"), { problems });
}

/** The running backup or verification, whoever has started it. */
export const BackupProgress = component([], () => {
  const progress = usePoll(() => "/v1/backups/repository/progress", 1000);
  return () => {
    const work = progress.error ? null : progress.data?.work;
    if (!work) return null;
    const step = `Part ${work.part} of ${work.parts}: ${printable(work.subject)}. ${bytes(work.read_bytes)} read so far.`;
    return notice(
      "info",
      el(
        "div.work",
        el("strong", `A ${work.activity} began `, time(work.began_at_ms)),
        work.part > 0 && [el("p", step), meter((work.part - 1) / work.parts)],
      ),
    );
  };
});

const explain = (text) => () => [el("p", text, " This can take minutes; keep this tab open."), h(BackupProgress)];
const BACK_UP = {
  title: "Back up now?",
  body: explain("The cluster state, volumes and built images are stored in the repository."),
  confirm: "Back up",
  done: "Backup complete",
  run: backUp,
};
const VERIFY = {
  title: "Verify the latest backup?",
  body: explain("It is restored into scratch volumes, and its services start in isolation."),
  confirm: "Verify",
  done: "Backup verified",
  run: verify,
};

export const backupActions = (repository) => [
  button("Verify", () => openDialog(VERIFY), {
    role: "admin",
    disabled: !repository.backup && "There is no backup yet",
  }),
  button("Back up now", () => openDialog(BACK_UP), { role: "admin", kind: "primary" }),
];
