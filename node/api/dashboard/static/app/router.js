// The current page, kept in the URL fragment so that every view can be linked to.

import { encodeId, withQuery } from "./api.js";
import { shallowReactive } from "./vue.js";

export const route = shallowReactive({ path: "", segments: [], query: {} });

function decode(segment) {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

function readLocation() {
  const [, path, search] = location.hash.match(/^#?([^?]*)\??(.*)$/s);
  route.path = path || "/";
  route.segments = path.split("/").filter(Boolean).map(decode);
  route.query = Object.fromEntries(new URLSearchParams(search));
}

export function navigate(link) {
  location.hash = link;
}

/** Change the URL without adding a history entry. */
export function replaceLocation(link) {
  history.replaceState(null, "", link);
  readLocation();
}

export const setQuery = (changes) => replaceLocation(withQuery(`#${route.path}`, { ...route.query, ...changes }));

export const serviceLink = (id, tab = "", query = {}) =>
  withQuery(`#/services/${encodeId(id)}${tab && `/${tab}`}`, query);
export const projectLink = (name) => `#/projects/${encodeURIComponent(name)}`;
export const logsLink = (query) => withQuery("#/logs", query);
export const nodeLink = (id) => `#/nodes/${encodeURIComponent(id)}`;
/** `since` selects one occurrence of a recurring alert. */
export const alertLink = (id, since) => withQuery(`#/alerts/${encodeURIComponent(id)}`, { since });

addEventListener("hashchange", readLocation);
readLocation();
