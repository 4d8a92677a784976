// The summary of the firing alerts or of a period: what is broken, what changed and what to do first.

import { withQuery } from "../app/api.js";
import { withUserNames } from "../app/cluster.js";
import { printable } from "../app/format.js";
import { usePoll } from "../app/polling.js";
import { alertLink, route } from "../app/router.js";
import { computed, el } from "../app/vue.js";
import { card, filterSelect, link, loaded, withCode } from "./basics.js";

const HOUR_MS = 3_600_000;
const PERIODS = [
  ["", "Firing now"],
  ["1", "Last hour"],
  ["12", "Last 12 hours"],
  ["24", "Last day"],
  ["168", "Last week"],
];

/** Poll the summary of the period that the page's address selects. */
export function useDigest() {
  const hours = computed(() => Number(route.query.hours));
  const path = computed(() => {
    const period = hours.value > 0 ? { since_ms: Math.round(Date.now() - hours.value * HOUR_MS) } : {};
    return withQuery("/v1/alerts/summary", period);
  });
  return usePoll(() => path.value, 5000);
}

/** Only advice is shown `withCode`. The other statements quote paths and settings, which must stay text. */
function section(title, statements, format = withUserNames) {
  const line = ({ text, citation }) =>
    el("p", format(printable(text)), " ", citation.kind === "alert" && link(alertLink(citation.text), "View"));
  return statements.length > 0 && el("li", el("strong", title), statements.map(line));
}

function content(digest) {
  // Without a period, the list below this card already says what is broken.
  const broken = route.query.hours ? digest.broken : [];
  const gaps = digest.gaps.map((gap) => el("p.muted", printable(gap)));
  return el(
    "ul.items.digest",
    el("li", el("p", digest.headline), gaps),
    section("Do first", digest.first_step ? [digest.first_step] : [], withCode),
    section("Broken", broken),
    section("Changed", digest.changed),
  );
}

export function digestCard(digest) {
  return card("Summary", loaded(digest, content), filterSelect("hours", "Period of the summary", PERIODS));
}
