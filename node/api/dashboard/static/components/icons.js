// Line icons on a 24 by 24 grid.

import { el } from "../app/vue.js";

const PATHS = {
  overview: "M4 4h7v9H4zM15 4h5v5h-5zM15 13h5v7h-5zM4 17h7v3H4z",
  project: "M3 5h6l2 3h10v11H3z",
  service: "M12 3l8 4.5v9L12 21l-8-4.5v-9zM4 7.5l8 4.5 8-4.5M12 12v9",
  node: "M4 4h16v7H4zM4 13h16v7H4zM8 7.5h.01M8 16.5h.01",
  route: "M3 12h6l5-6h7M9 12l5 6h7M18 3l3 3-3 3M18 15l3 3-3 3",
  volume: "M5 6c0-4 14-4 14 0s-14 4-14 0v12c0 4 14 4 14 0V6M5 12c0 4 14 4 14 0",
  secret: "M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3M12 15v1",
  backup: "M3 4h18v5H3zM5 9v11h14V9M10 13h4",
  log: "M5 3h14v18H5zM9 8h6M9 12h6M9 16h3",
  alert: "M12 4l9 16H3zM12 10v4M12 17h.01",
  event: "M3 12h4l3-8 4 16 3-8h4",
  person: "M12 4a4 4 0 1 0 0 8 4 4 0 0 0 0-8M4 21c0-8 16-8 16 0",
  audit: "M12 3l8 3v6c0 4-3 7-8 9-5-2-8-5-8-9V6zM9 12l2 2 4-4",
  deploy: "M12 16V4M7 9l5-5 5 5M4 15v5h16v-5",
  manual: "M12 6c-2-2-6-2-9-1v14c3-1 7-1 9 1 2-2 6-2 9-1V5c-3-1-7-1-9 1v14",
  theme: "M20 14A8 8 0 1 1 10 4a7 7 0 0 0 10 10z",
  keyboard: "M3 6h18v12H3zM7 10h.01M12 10h.01M17 10h.01M8 14h8",
  menu: "M4 6h16M4 12h16M4 18h16",
  exit: "M10 4H5v16h5M15 8l4 4-4 4M19 12H9",
};

export const icon = (name) =>
  el("svg.icon", { viewBox: "0 0 24 24", "aria-hidden": "true" }, el("path", { d: PATHS[name] }));
