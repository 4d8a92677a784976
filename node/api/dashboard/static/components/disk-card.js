// What uses a node's disk, as `orca disk` reports it.

import { nodePath } from "../app/api.js";
import { bytes, capitalize, printable } from "../app/format.js";
import { useSlowRead } from "../app/polling.js";
import { component, el } from "../app/vue.js";
import { button, card, loaded, meter, muted, nodeText, none } from "./basics.js";
import { table } from "./table.js";

const COLUMNS = [
  { title: "What", cell: ({ kind, name }) => [el("strong", capitalize(kind)), " ", printable(name)] },
  {
    title: "Size",
    kind: "number",
    cell: ({ size_bytes }) => (size_bytes === null ? muted("Unknown") : bytes(size_bytes)),
  },
  { title: "To free it", kind: "wide", cell: ({ to_free }) => (to_free ? nodeText(capitalize(to_free)) : none()) },
];

function content({ path, total_bytes, free_bytes, usage }) {
  const usedBytes = total_bytes - free_bytes;
  return [
    el(
      "div.card-body",
      el("p", `${bytes(usedBytes)} of ${bytes(total_bytes)} in use on the disk of `, el("code", printable(path))),
      total_bytes > 0 && meter(usedBytes / total_bytes),
    ),
    table(COLUMNS, usage, null, { pageSize: 10 }),
  ];
}

export const DiskCard = component(["id"], (props) => {
  const disk = useSlowRead(() => nodePath(props.id, "/disk"));
  return () => {
    const disabled = !disk.data && !disk.error && "Measuring…";
    return card("Disk use", loaded(disk, content), button("Measure again", disk.reload, { kind: "small", disabled }));
  };
});
