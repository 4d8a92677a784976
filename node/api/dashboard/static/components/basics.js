// Small stateless building blocks.

import { capitalize, dateTime, percent, printable, relativeTime, serviceName, zonedTime } from "../app/format.js";
import { route, serviceLink, setQuery } from "../app/router.js";
import { denial } from "../app/session.js";
import { component, el, h } from "../app/vue.js";

export const badge = ({ label, tone }) => el("span.badge", { class: tone }, label);
export const tag = (text, title) => el("span.tag", { title }, text);
export const muted = (...content) => el("span.muted", content);
export const none = () => muted("–");
export const link = (href, ...content) => el("a", { href }, content);
export const linkToService = (id) => link(serviceLink(id), serviceName(id));
export const empty = (title, ...text) => el("div.empty", el("strong", title), text.length > 0 && el("p", text));
export const notice = (tone, ...content) => el("div.notice", { class: tone }, content);

// A component, so that the clock re-renders only this element.
const Time = component(["at"], (props) => () => el("time", { title: dateTime(props.at) }, relativeTime(props.at)));
export const time = (atMs) => (atMs ? h(Time, { at: atMs }) : none());

const MANUAL_REFERENCE = /orca\/docs\/([a-z-]+\.md(?:#[a-z0-9-]+)?)/;

function manualLink(reference) {
  const [page, section] = reference.replace(".md", "").replaceAll("-", " ").split("#");
  const label = section ? `${capitalize(page)}: ${section}` : capitalize(page);
  return el("a", { href: `/ui/manual/${reference.replace(".md", ".html")}`, target: "_blank" }, label);
}

/** Show text with each reference to the manual as a link to this node's own copy of the page. */
export const withManualLinks = (text) =>
  text.split(MANUAL_REFERENCE).map((part, index) => (index % 2 ? manualLink(part) : part));

/** Show text in which the node marks commands with backticks. */
export const withCode = (text) =>
  text.split(/`([^`]+)`/).flatMap((part, index) => (index % 2 ? el("code", part) : withManualLinks(part)));

/** A time in the browser's zone. Its tooltip has it in UTC, as the CLI shows and accepts it. */
export function exactTime(atMs) {
  const utc = new Date(atMs).toISOString().replace(".000Z", "Z");
  return el("time.exact", { datetime: utc, title: utc }, zonedTime(atMs));
}

const UTC_TIME = /(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ)/;
const withLocalTimes = (text) =>
  text.split(UTC_TIME).map((part, index) => (index % 2 && Date.parse(part) ? exactTime(Date.parse(part)) : part));

/** Show a text that the node wrote. Its times appear in the browser's zone, except in commands. */
export const nodeText = (text) =>
  withCode(printable(text)).flatMap((part) => (typeof part === "string" ? withLocalTimes(part) : part));

export function pageHeader({ title, parent, status, subtitle, actions }) {
  return el(
    "header.page-header",
    el(
      "div.page-title",
      parent && el("a.breadcrumb", { href: parent.href }, `‹ ${parent.label}`),
      el("div.row", el("h1", title), status),
      subtitle && el("p.muted", subtitle),
    ),
    actions && el("div.row.actions", actions),
  );
}

export function card(title, content, aside) {
  return el("section.card", title && el("header", el("h2", title), aside), content);
}

/** A list of `[name, value]` pairs. Pairs without a value are omitted. */
export function facts(pairs) {
  const shown = pairs.filter(([, value]) => (Array.isArray(value) ? value.length > 0 : value || value === 0));
  return el(
    "dl.facts",
    shown.map(([name, value]) => [el("dt", name), el("dd", value)]),
  );
}

/** A button. It is disabled, with the reason as its tooltip, if the user lacks `role` or `disabled` is set. */
export function button(label, onClick, { role = "viewer", kind = "", disabled = "" } = {}) {
  const reason = denial(role) || disabled;
  return el(
    "button.button",
    { type: "button", class: kind, disabled: Boolean(reason), title: reason || null, onClick },
    label,
  );
}

export function meter(share, label) {
  const tone = share > 0.9 ? "bad" : share > 0.75 ? "warn" : "info";
  const fill = el("span", { class: tone, style: { width: `${Math.min(share, 1) * 100}%` } });
  return el("span.meter", label && muted(label), el("span.bar", fill), el("span.value", percent(share)));
}

export function errorBox(error) {
  const problem = ({ line, key, message, allowed }) =>
    el(
      "li",
      line > 0 && `Line ${line}: `,
      key && [el("code", key), " "],
      message,
      allowed && muted(` (expected: ${allowed})`),
    );
  return el(
    "div.notice.bad",
    { role: "alert" },
    el("strong", nodeText(capitalize(error.message))),
    error.problems?.length > 0 && el("ul", error.problems.map(problem)),
    error.hint && el("p", nodeText(capitalize(error.hint))),
  );
}

/** Render a poll's data with `render`. Also shows that it is loading, has failed, or lacks the data of some nodes. */
export function loaded(poll, render) {
  if (!poll.data) return poll.error ? errorBox(poll.error) : el("div.empty", { "aria-busy": "true" }, "Loading…");
  const silent = (poll.data.silent ?? []).map((node) => node.name);
  return [
    // The shell reports a lost connection.
    poll.error?.status > 0 && notice("warn", `Cannot refresh this data: ${poll.error.message}`),
    silent.length > 0 && notice("warn", `No response from ${silent.join(", ")}. This data may be incomplete.`),
    render(poll.data),
  ];
}

// The filters below keep their value in the URL, so that a filtered view can be linked to.

export function searchField(placeholder) {
  return el("input.search", {
    type: "search",
    placeholder,
    "aria-label": placeholder,
    value: route.query.q ?? "",
    onInput: (event) => setQuery({ q: event.target.value }),
    onKeydown: (event) => event.key === "Escape" && event.target.blur(),
  });
}

export function select(label, options, value, onChange) {
  return el(
    "select",
    { "aria-label": label, onChange: (event) => onChange(event.target.value) },
    options.map(([key, text]) => el("option", { key, value: key, selected: key === value }, text)),
  );
}

export function filterSelect(name, label, options) {
  return select(label, options, route.query[name] ?? "", (value) => setQuery({ [name]: value }));
}

export function filterCheckbox(name, label) {
  const onChange = (event) => setQuery({ [name]: event.target.checked ? "1" : "" });
  return el("label.checkbox", el("input", { type: "checkbox", checked: Boolean(route.query[name]), onChange }), label);
}
