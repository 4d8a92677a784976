// The files in one snapshot or backup of a project, to browse and to download.

import { download, projectPath, withQuery } from "../app/api.js";
import { bytes, count, matches, printable, zonedTime } from "../app/format.js";
import { usePoll, useSlowRead } from "../app/polling.js";
import { component, el, h, ref, shallowRef } from "../app/vue.js";
import { button, empty, errorBox, exactTime, loaded, muted, none, notice, select } from "./basics.js";
import { field, openDialog } from "./dialog.js";
import { table } from "./table.js";

const isDirectory = (entry) => entry.kind === "directory";

function filesPath({ project, volume }, suffix, parts, query = {}) {
  const place = { name: volume, is_volume: true, path: `/${parts.join("/")}` };
  return withQuery(projectPath(project, `/earlier-files${suffix}`), { ...place, ...query });
}

const Files = component(["project", "volume", "version"], (props) => {
  const parts = shallowRef([]);
  const search = ref("");
  const downloading = ref("");
  const error = shallowRef(null);
  const listing = useSlowRead(() => filesPath(props, "/entries", parts.value, { version: props.version }));

  function open(path) {
    parts.value = path;
    search.value = "";
    error.value = null;
  }

  async function save(path, entry) {
    const name = isDirectory(entry) ? `${entry.name}.tar` : entry.name;
    error.value = null;
    downloading.value = name;
    try {
      await download(filesPath(props, "", path, { version: props.version, raw: !isDirectory(entry) }), name);
    } catch (failure) {
      error.value = failure;
    }
    downloading.value = "";
  }

  const folder = (name, path) => el("button.link", { type: "button", onClick: () => open(path) }, printable(name));
  const downloadButton = (label, path, entry) =>
    button(label, () => save(path, entry), { kind: "small", disabled: downloading.value && "Another download runs" });

  function entryTable(entries, pathOf) {
    function name(entry) {
      if (isDirectory(entry)) return folder(`${entry.name}/`, pathOf(entry));
      return [printable(entry.name), entry.link_target && muted(` → ${printable(entry.link_target)}`)];
    }
    const action = (entry) => entry.kind !== "symlink" && downloadButton("Download", pathOf(entry), entry);
    const size = (entry) => entry.size_bytes ?? 0;
    const columns = [
      { title: "Name", kind: "file-name", sort: (entry) => entry.name, cell: name },
      {
        title: "Size",
        kind: "number",
        sort: size,
        cell: (entry) => (entry.kind === "file" ? bytes(size(entry)) : none()),
      },
      {
        title: "Modified",
        kind: "number wide",
        sort: (entry) => entry.modified_ms ?? 0,
        cell: (entry) => exactTime(entry.modified_ms ?? 0),
      },
      { title: "", kind: "number", cell: action },
    ];
    const shown = entries.filter((entry) => matches(entry.name, search.value));
    const whenEmpty = empty(search.value ? "No names match" : "This directory is empty");
    return table(columns, shown, whenEmpty, { pageSize: 8, rowKey: (entry) => entry.name });
  }

  function content({ entry, children, unlisted }) {
    if (entry.kind === "missing") return empty("This path did not exist then");
    if (!isDirectory(entry)) return entryTable([entry], () => parts.value); // a file that is mounted by itself
    return [
      unlisted > 0 && notice("warn", `${count(unlisted, "more name")} cannot be listed. The download has them.`),
      entryTable(children, (child) => [...parts.value, child.name]),
    ];
  }

  function toolbar() {
    const crumb = (name, depth) => [depth > 0 && muted("/"), folder(name, parts.value.slice(0, depth))];
    const entry = listing.data?.entry;
    return el(
      "div.toolbar",
      el("nav.row", { "aria-label": "Path" }, [props.volume, ...parts.value].map(crumb)),
      el("input.search", {
        type: "search",
        placeholder: "Filter by name",
        "aria-label": "Filter by name",
        value: search.value,
        onInput: (event) => (search.value = event.target.value),
      }),
      entry && isDirectory(entry) && downloadButton("Download all", parts.value, entry),
    );
  }

  return () => [
    el("div.card", toolbar(), loaded(listing, content)),
    downloading.value && el("p.muted", { "aria-busy": "true" }, `Downloading ${printable(downloading.value)}…`),
    error.value && errorBox(error.value),
  ];
});

const Volume = component(["project", "volume", "point"], (props) => {
  const { at_ms, backup } = props.point;
  const versions = useSlowRead(() => filesPath(props, backup ? "/backups" : "/snapshots", []));

  function content(reply) {
    const version = reply.versions.find((one) => (backup ? one.backup === backup : one.at_ms === at_ms));
    if (version) return h(Files, { project: props.project, volume: props.volume, version: version.id });
    return empty(`This ${backup ? "backup" : "snapshot"} has expired, or does not have the volume ${props.volume}`);
  }

  return () => loaded(versions, content);
});

const FileBrowser = component(["project", "point"], ({ project, point }) => {
  const volumes = usePoll(() => withQuery("/v1/volumes", { project }), 30_000);
  const chosen = ref("");

  function content(reply) {
    if (reply.volumes.length === 0) return empty("The project has no volumes");
    const options = reply.volumes.map(({ name, path }) => [name, path ? `${name} (${path})` : name]);
    const volume = chosen.value || options[0][0];
    return [
      field(
        "Volume",
        select("Volume", options, volume, (name) => (chosen.value = name)),
      ),
      h(Volume, { project, volume, point, key: volume }),
    ];
  }

  return () => loaded(volumes, content);
});

export function browseFiles(project, point) {
  openDialog({
    title: `Files of ${project} at ${zonedTime(point.at_ms)}`,
    isLarge: true,
    body: () => h(FileBrowser, { project, point }),
  });
}
