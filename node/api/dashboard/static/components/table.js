// A sortable table that renders one page of rows at a time.

import { component, computed, el, h, ref } from "../app/vue.js";
import { button } from "./basics.js";

const collator = new Intl.Collator("en", { numeric: true });
const compare = (a, b) => (typeof a === "string" ? collator.compare(a, b) : a - b);

const Table = component(["columns", "rows", "rowKey", "whenEmpty", "pageSize", "nested"], (props) => {
  const order = ref({ title: "", direction: 1 });
  const page = ref(0);
  const sorted = computed(() => {
    const value = props.columns.find(({ title }) => title === order.value.title)?.sort;
    return value ? props.rows.toSorted((a, b) => order.value.direction * compare(value(a), value(b))) : props.rows;
  });

  function heading({ title, sort, kind }) {
    const direction = order.value.title === title ? order.value.direction : 0;
    const onClick = () => {
      order.value = { title, direction: direction === 1 ? -1 : 1 };
      page.value = 0;
    };
    const attributes = { scope: "col", class: kind, "aria-sort": { 1: "ascending", "-1": "descending" }[direction] };
    return el("th", attributes, sort ? el("button", { type: "button", onClick }, title) : title);
  }

  function row(item, index, isNested = false) {
    const cells = props.columns.map(({ cell, kind }) => el("td", { class: kind }, [cell(item)]));
    return el("tr", { key: props.rowKey(item) ?? index, class: { nested: isNested } }, cells);
  }

  const withNested = (item, index) => [row(item, index), props.nested(item).map((one) => row(one, index, true))];

  return () => {
    const total = props.rows.length;
    if (total === 0) return props.whenEmpty;
    const last = Math.ceil(total / props.pageSize) - 1;
    const current = Math.min(page.value, last);
    const start = current * props.pageSize;
    const shown = sorted.value.slice(start, start + props.pageSize);
    return [
      el(
        "div.table-scroll",
        el("table", el("thead", el("tr", props.columns.map(heading))), el("tbody", shown.map(withNested))),
      ),
      last > 0 &&
        el(
          "footer.pager",
          el("span.muted", `${start + 1}–${start + shown.length} of ${total.toLocaleString("en")}`),
          button("Previous", () => (page.value = current - 1), {
            kind: "small",
            disabled: current === 0 && "First page",
          }),
          button("Next", () => (page.value = current + 1), {
            kind: "small",
            disabled: current === last && "Last page",
          }),
        ),
    ];
  };
});

/**
 * Each column has a `title` and a `cell(row)`. `sort(row)` makes it sortable, and `kind` is its class: `wide` columns
 * are hidden on phones. The rows in `nested(row)` stay below it in any order.
 */
export function table(columns, rows, whenEmpty, { pageSize = 50, rowKey = (row) => row.id, nested = () => [] } = {}) {
  return h(Table, { columns, rows, whenEmpty, pageSize, rowKey, nested });
}
