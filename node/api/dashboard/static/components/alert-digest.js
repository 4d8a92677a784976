// The summary of the firing alerts or of a period: what is broken, what changed and what to do first.

import { withQuery } from "../app/api.js";
import { withUserNames } from "../app/cluster.js";
import { printable } from "../app/format.js";
import { usePoll } from "../app/polling.js";
import { alertLink, route } from "../app/router.js";
import { computed, el } from "../app/vue.js";
import { modelSummary } from "./alert-list.js";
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
    const since_ms = Math.round(Date.now() - hours.value * HOUR_MS);
    const utc_offset_s = -60 * new Date().getTimezoneOffset();
    return withQuery("/v1/alerts/summary", hours.value > 0 ? { since_ms, utc_offset_s } : {});
  });
  return usePoll(() => path.value, 5000);
}

/** Only advice is shown `withCode`. The other statements quote paths and settings, which must stay text. */
function section(title, statements, format = withUserNames) {
  const line = ({ text, citation }) =>
    el("p", format(printable(text)), " ", citation.kind === "alert" && link(alertLink(citation.text), "View"));
  return statements.length > 0 && el("li", el("strong", title), statements.map(line));
}

/** The model's words or, until there are any, the same facts as a list. */
export function overviewText({ headline, facts = [], prose, is_pending }) {
  const list = !prose?.text && facts.map((fact) => el("p.fact", withUserNames(printable(fact))));
  return [el("p", el("strong", headline)), list, modelSummary(prose, is_pending)];
}

function content(digest) {
  // The sections have the facts of a period in more detail. Without one, the list below this card has the details.
  const overview = route.query.hours ? { ...digest.overview, facts: [] } : digest.overview;
  const broken = route.query.hours ? digest.broken : [];
  const gaps = digest.gaps.map((gap) => el("p.muted", printable(gap)));
  return el(
    "ul.items.digest",
    el("li", overviewText(overview), gaps),
    section("Do first", digest.first_step ? [digest.first_step] : [], withCode),
    section("Broken", broken),
    section("Changed", digest.changed),
  );
}

export function digestCard(digest) {
  return card("Summary", loaded(digest, content), filterSelect("hours", "Period of the summary", PERIODS));
}
