// The frame around every page: navigation, connection status and the user.

import { cluster, nodeName, useCluster, withUserNames } from "../app/cluster.js";
import { showShortcuts, useShortcuts } from "../app/keyboard.js";
import { renderPage, SECTIONS, sectionOf } from "../app/pages.js";
import { route } from "../app/router.js";
import { session, signOut } from "../app/session.js";
import { toggleTheme } from "../app/theme.js";
import { component, el, h, ref, watch } from "../app/vue.js";
import { ConnectionBanner, ConnectionStatus } from "./connection.js";
import { Overlays } from "./dialog.js";
import { icon } from "./icons.js";

function iconButton(name, label, onClick, attributes = {}) {
  return el(
    "button.icon-button",
    { type: "button", title: label, "aria-label": label, onClick, ...attributes },
    icon(name),
  );
}

function navigationLink(section) {
  const alerts = section.path === "alerts" ? cluster.firing.value.length : 0;
  return el(
    "a",
    { href: `#/${section.path}`, "aria-current": section === sectionOf(route.segments) ? "page" : null },
    icon(section.icon),
    section.label,
    alerts > 0 && el("span.counter", alerts),
  );
}

function account() {
  const { actor, role, projects } = session.user;
  const scope = projects.length > 0 ? ` of ${projects.join(", ")}` : "";
  const name = withUserNames(actor)
    .split(/(?=@)/)
    .map((part) => [part, el("wbr")]);
  return el(
    "div.account",
    el("div", el("strong", name), el("span", role + scope)),
    iconButton("exit", "Sign out", signOut),
  );
}

function connectedNode() {
  const status = cluster.status.data;
  return el(
    "span.connected-node.muted",
    status && [el("span.wide", "Connected to "), el("strong", nodeName(status.observation.observer))],
  );
}

const Page = component([], () => () => renderPage(route.segments));

export const Shell = component([], () => {
  const isMenuOpen = ref(false);
  const main = ref(null);
  const toggleMenu = () => (isMenuOpen.value = !isMenuOpen.value);
  useCluster();
  useShortcuts(SECTIONS);
  watch(
    () => route.path,
    (_, previous) => {
      const subject = route.segments.slice(1, 3).join("/");
      document.title = [subject, sectionOf(route.segments)?.label, "Orca"].filter(Boolean).join(" · ");
      isMenuOpen.value = false;
      if (previous) scrollTo(0, 0);
    },
    { immediate: true },
  );

  return () =>
    el(
      "div.shell",
      el("button.skip-link.button", { onClick: () => main.value.focus() }, "Skip to content"),
      el(
        "aside.sidebar",
        { class: { open: isMenuOpen.value } },
        el("a.brand", { href: "#/" }, el("img", { src: "/ui/app/logo.svg", alt: "" }), "Orca"),
        el("nav", { "aria-label": "Main", onClick: () => (isMenuOpen.value = false) }, SECTIONS.map(navigationLink)),
        account(),
      ),
      isMenuOpen.value && el("div.backdrop", { onClick: toggleMenu }),
      el(
        "div.content",
        el(
          "div.top",
          el(
            "header.topbar",
            iconButton("menu", "Menu", toggleMenu, { class: "menu-button", "aria-expanded": isMenuOpen.value }),
            connectedNode(),
            h(ConnectionStatus),
            el(
              "a.icon-button",
              { href: "/ui/manual/index.html", target: "_blank", title: "Manual", "aria-label": "Manual" },
              icon("manual"),
            ),
            iconButton("keyboard", "Keyboard shortcuts", () => showShortcuts(SECTIONS), { class: "wide" }),
            iconButton("theme", "Switch theme", toggleTheme),
          ),
          h(ConnectionBanner),
        ),
        el("main", { ref: main, tabindex: -1 }, h(Page)),
      ),
      h(Overlays),
    );
});
