// A route, as a link to what it serves.

import { cluster } from "../app/cluster.js";
import { el } from "../app/vue.js";

const HOST_NAME = /^[a-z0-9_.-]+$/i;

export const routeText = (route) => `${route.domain ?? "*"}${route.path ?? "/"}`;

/** Return the address of a route, or null if it has no single host name. */
function routeUrl({ domain, path = "/" }) {
  // Only the responding node reports its listeners.
  const listeners = cluster.status.data?.nodes.flatMap((node) => node.ingress ?? []) ?? [];
  const listener = listeners.find(({ scheme }) => `${scheme}:` === location.protocol) ?? listeners[0];
  if (!listener || !HOST_NAME.test(domain ?? "") || !path.startsWith("/")) return null;

  const url = `${listener.scheme}://${domain}:${listener.port}${path}`;
  return URL.canParse(url) ? new URL(url).href : null;
}

export function routeLink(route) {
  const href = routeUrl(route);
  return href ? el("a", { href, target: "_blank", rel: "noopener noreferrer" }, routeText(route)) : routeText(route);
}
