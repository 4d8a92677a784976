// The changed fields of a spec, for plans and revisions.

import { bytes, printable } from "../app/format.js";
import { el } from "../app/vue.js";

/** Values are JSON text. A size is also shown in readable units. */
const value = (key, text) =>
  /_bytes(_max)?$/.test(key) && Number(text) ? `${text} (${bytes(Number(text))})` : printable(text);

export function diff(fields) {
  const change = ({ key, before, after }) =>
    el(
      "div.change",
      el("code.key", key),
      el("div", before && el("del", value(key, before)), after && el("ins", value(key, after))),
    );
  return el("div.diff", fields.map(change));
}
