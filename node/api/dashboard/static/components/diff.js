// The changed fields of a spec, for plans and revisions.

import { el } from "../app/vue.js";

export function diff(fields) {
  const change = ({ key, before, after }) =>
    el("div.change", el("code.key", key), el("div", before && el("del", before), after && el("ins", after)));
  return el("div.diff", fields.map(change));
}
