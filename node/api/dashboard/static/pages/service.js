// One service: its status, actions and tabs.

import { servicePath } from "../app/api.js";
import { cluster, failoverOfService } from "../app/cluster.js";
import { serviceName } from "../app/format.js";
import { usePoll } from "../app/polling.js";
import { projectLink, route, serviceLink } from "../app/router.js";
import { component, el, h } from "../app/vue.js";
import { alertList } from "../components/alert-list.js";
import { badge, card, empty, link, loaded, pageHeader } from "../components/basics.js";
import { eventTable, useEvents } from "../components/event-table.js";
import { failoverNotices } from "../components/failover-card.js";
import { serviceActions } from "../components/service-actions.js";
import { ExecTab } from "./service-exec.js";
import { LogsTab } from "./service-logs.js";
import { MetricsTab } from "./service-metrics.js";
import { RevisionsTab } from "./service-revisions.js";
import { SpecTab } from "./service-spec.js";
import { SummaryTab } from "./service-summary.js";

const EventsTab = component(["service", "spec"], (props) => {
  const events = useEvents(() => ({ service: props.service.id, limit: 200 }));
  return () =>
    card(
      "",
      loaded(events, (reply) => eventTable(reply.events)),
    );
});

const TABS = [
  { path: "", label: "Summary", view: SummaryTab },
  { path: "logs", label: "Logs", view: LogsTab },
  { path: "metrics", label: "Metrics", view: MetricsTab },
  { path: "revisions", label: "Revisions", view: RevisionsTab },
  { path: "events", label: "Events", view: EventsTab },
  { path: "exec", label: "Exec", view: ExecTab },
  { path: "spec", label: "Spec", view: SpecTab },
];

function content({ service, spec }) {
  const current = TABS.find(({ path }) => path === route.segments[3]) ?? TABS[0];
  const alerts = cluster.firing.value.filter(
    (alert) => alert.service === service.id || alert.id === service.alert || alert.affected?.includes(service.id),
  );
  const failover = failoverOfService(service);
  const tab = (one) =>
    el("a", { href: serviceLink(service.id, one.path), "aria-current": one === current ? "page" : null }, one.label);
  return [
    pageHeader({
      title: serviceName(service.id),
      parent: { href: "#/services", label: "Services" },
      status: badge(service.condition),
      subtitle: [
        `${service.workload} · revision ${service.revision} · project `,
        link(projectLink(service.project), service.project),
      ],
      actions: serviceActions(service),
    }),
    el("nav.tabs", { "aria-label": "Service" }, TABS.map(tab)),
    current === TABS[0] && failover && failoverNotices(failover),
    current === TABS[0] && alerts.length > 0 && card("", alertList(alerts)),
    h(current.view, { service, spec }),
  ];
}

export default component(["id"], (props) => {
  const poll = usePoll(() => servicePath(props.id, "?masked=true"), 1000);
  return () =>
    poll.error?.status === 404
      ? empty(`Service ${serviceName(props.id)} not found`, link("#/services", "View all services"))
      : loaded(poll, content);
});
