"""The alerts endpoints, from events to responses."""

from pathlib import Path

import msgspec
import pytest
import trio
import trio.testing

from consensus.state.records.alerts import NotificationRecord, NotificationState, notification_key
from node.alerts.event_retention import RetainedEvents
from node.api.server import ApiListen
from node.monitoring.event_feed import HISTORY_MAX, REREAD_S, EventFeed
from orca.client import NodeAddress, NodeClient, open_client
from orca.errors import InvalidRequestError, NotFoundError
from orca.model.access.roles_and_ca_states import ApiRole, Author
from orca.model.alerts.views import AcknowledgeRequest, AlertRule, AlertState, ResolveRequest, SilenceRequest
from orca.model.events import EventKind, Severity
from orca.model.ids import AllocationId, ChannelName, ServiceId
from orca.model.units import WallMs
from tests.process.orca.cli.test_cli import orca
from tests.support.node.api.crash_loop import crashing
from tests.support.node.api.endpoints import Endpoints
from tests.support.node.api.fake_node import REPLICA, WEB, FakeControl, event
from tests.support.node.api.raw import ask, serving

PAY = ServiceId("bank/pay")


async def test_alerts_include_remedies_and_resolved_ones_only_on_request() -> None:
    control = FakeControl()
    crashing(control, WEB, REPLICA)
    async with serving(control, ApiListen(host="127.0.0.1")) as addresses:
        host, port = addresses.tcp[0]
        async with open_client(NodeAddress(host=host, port=port)) as client:
            (alert,) = (await client.alerts()).alerts
            assert (alert.rule, alert.service) == (AlertRule.CRASH_LOOP, WEB)
            assert alert.quotes == ("x: exit code 1; again in 1 s",)
            assert (await client.alerts(service=PAY)).alerts == ()
            await over(control, client)


async def over(control: FakeControl, client: NodeClient) -> None:
    ended = event(len(control.recorded) + 1, WEB, EventKind.SERVICE_REMOVED)
    control.recorded.append(msgspec.structs.replace(ended, at_ms=control.observation().at_ms))
    assert (await client.alerts()).alerts == ()
    (alert,) = (await client.alerts(has_resolved=True)).alerts
    assert alert.state is AlertState.RESOLVED


async def test_token_of_one_project_sees_no_alert_of_another() -> None:
    control = FakeControl()
    crashing(control, WEB, REPLICA)
    crashing(control, PAY, AllocationId("bbbbbbbbbbbb"))
    token = control.access.add("ci", ApiRole.VIEWER, "bank").text
    async with serving(control, ApiListen(host="127.0.0.1")) as addresses:
        answer = await ask(addresses.tcp[0], "GET", "/v1/alerts", None, authorization=f"Bearer {token}")
    assert answer.status == 200
    assert b"bank/pay" in answer.body
    assert b"default/web" not in answer.body


LOOP = "crash-loop:default/web"


async def test_response_includes_acknowledgements_and_silences() -> None:
    control = FakeControl()
    control.admitted.at_ms = control.observation().at_ms
    crashing(control, WEB, REPLICA)
    async with serving(control, ApiListen(host="127.0.0.1")) as addresses:
        host, port = addresses.tcp[0]
        async with open_client(NodeAddress(host=host, port=port)) as client:
            (alert,) = (
                await client.about_alerts.acknowledge(AcknowledgeRequest(alerts=(LOOP,), reason="on it"))
            ).alerts
            assert alert.acknowledged is not None
            assert alert.acknowledged.reason == "on it"
            with pytest.raises(NotFoundError, match="available: crash-loop:default/web"):
                await client.about_alerts.resolve(ResolveRequest(alerts=("crash-loop:default/api",)))
            request = SilenceRequest(reason="moving", ttl_s=60, rule=AlertRule.CRASH_LOOP)
            (made,) = (await client.about_alerts.silence(request)).silences
            assert (await client.alerts()).alerts[0].silence == made == (await client.silences()).silences[0]
            await client.about_alerts.end_silence(made.id)
            assert (await client.silences()).silences == ()
            (over,) = (await client.about_alerts.resolve(ResolveRequest(alerts=(LOOP,)))).alerts
            assert over.state is AlertState.RESOLVED
            assert over.resolved_by is not None
            assert {one.rule for one in (await client.alert_rules()).rules} == set(AlertRule)


async def test_notified_channels_are_shown_only_to_cluster_wide_tokens() -> None:
    control = FakeControl()
    crashing(control, WEB, REPLICA)
    state = NotificationState(is_firing=True, severity=Severity.ERROR, since_ms=WallMs(1))
    for name in ("ops", "mail"):
        channel = ChannelName(name)
        known = NotificationRecord(channel=channel, alert=LOOP, told=state)
        control.admitted.state.notices[notification_key(channel, LOOP)] = known
    every = control.access.add("ops", ApiRole.VIEWER).text
    limited = control.access.add("ci", ApiRole.VIEWER, "default").text
    async with serving(control, ApiListen(host="127.0.0.1")) as addresses:
        answer = await ask(addresses.tcp[0], "GET", "/v1/alerts", None, authorization=f"Bearer {every}")
        assert msgspec.json.decode(answer.body)["alerts"][0]["told"] == ["mail", "ops"]
        answer = await ask(addresses.tcp[0], "GET", "/v1/alerts", None, authorization=f"Bearer {limited}")
        assert "told" not in msgspec.json.decode(answer.body)["alerts"][0]


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        (SilenceRequest(reason="", ttl_s=60, rule=AlertRule.UNHEALTHY), InvalidRequestError),
        (SilenceRequest(reason="x", ttl_s=0, rule=AlertRule.UNHEALTHY), InvalidRequestError),
        (SilenceRequest(reason="x", ttl_s=60, node="nobody"), NotFoundError),
        (SilenceRequest(reason="x", ttl_s=60, service=PAY), NotFoundError),
        (SilenceRequest(reason="x", ttl_s=60), InvalidRequestError),
    ],
)
async def test_invalid_silence_is_rejected(request_: SilenceRequest, error: type[Exception]) -> None:
    control = FakeControl()
    async with serving(control, ApiListen(host="127.0.0.1")) as addresses:
        host, port = addresses.tcp[0]
        async with open_client(NodeAddress(host=host, port=port)) as client:
            with pytest.raises(error):
                await client.about_alerts.silence(request_)
            assert (await client.silences()).silences == ()


async def test_project_token_cannot_change_alerts_or_silences_of_other_projects() -> None:
    control = FakeControl()
    token = control.access.add("ci", ApiRole.DEPLOYER, "bank").text
    by = {"authorization": f"Bearer {token}"}
    made = await control.alerts.begin_silence(
        SilenceRequest(reason="x", ttl_s=60, rule=AlertRule.CRASH_LOOP), by=Author(actor="ann")
    )
    async with serving(control, ApiListen(host="127.0.0.1")) as addresses:
        for body in (
            b'{"reason":"x","ttl_s":60,"rule":"crash-loop"}',
            b'{"reason":"x","ttl_s":60,"project":"default"}',
        ):
            assert (await ask(addresses.tcp[0], "POST", "/v1/silences", body, **by)).status == 403
        for alert in ("node-failed:n2", LOOP):
            body = msgspec.json.encode(AcknowledgeRequest(alerts=(alert,)))
            assert (await ask(addresses.tcp[0], "POST", "/v1/alerts/ack", body, **by)).status == 403
        silence = f"/v1/silences/{made.silences[0].id}"
        assert (await ask(addresses.tcp[0], "DELETE", silence, None, **by)).status == 404
        assert b'"silences":[]' in (await ask(addresses.tcp[0], "GET", "/v1/silences", None, **by)).body


async def test_custom_rules_are_set_from_a_file_listed_and_removed(tmp_path: Path) -> None:
    control = FakeControl()
    path = tmp_path / "rules.toml"
    path.write_text('[[alert]]\nname = "busy"\nmetric = "cpu_milli"\nabove = 0.9\nfor = "5m"\n')
    async with serving(control, ApiListen(host="127.0.0.1")) as addresses:
        node = "{}:{}".format(*addresses.tcp[0])
        done = await orca(node, "alerts", "rules", "set", str(path))
        assert (done.returncode, b"cpu_milli \xe2\x89\xa5 0.9 cores" in done.stdout) == (0, True), done.stderr
        assert (await orca(node, "alerts", "rules")).stdout == done.stdout
        path.write_text("[[alert]]\nname = 'busy'\nmetric = 'speed'\nabove = 1\n")
        done = await orca(node, "alerts", "rules", "set", str(path))
        assert (done.returncode, b"rules.toml:3" in done.stderr) == (2, True), done.stderr
        assert list(control.admitted.state.own_rules) == ["busy"], "what is wrong changes nothing"
        assert (await orca(node, "alerts", "rules", "rm", "busy")).returncode == 0
        assert (await orca(node, "alerts", "rules", "rm", "busy")).returncode == 3
        viewer = control.access.add("eyes", ApiRole.VIEWER).text
        answer = await ask(
            addresses.tcp[0], "PUT", "/v1/alerts/own-rules", b'{"rules": []}', authorization=f"Bearer {viewer}"
        )
        assert answer.status == 403


def deploy_much(control: FakeControl) -> None:
    first = len(control.recorded) + 1
    control.recorded += [event(first + one, PAY, EventKind.ALLOCATION_PLACED) for one in range(HISTORY_MAX + 1)]


async def test_alert_outlives_other_events_and_stays_hidden_from_other_projects() -> None:
    control = FakeControl()
    crashing(control, WEB, REPLICA)
    deploy_much(control)
    token = control.access.add("ci", ApiRole.VIEWER, "bank").text
    async with serving(control, ApiListen(host="127.0.0.1")) as addresses:
        other = await ask(addresses.tcp[0], "GET", "/v1/events?standing=true", None, authorization=f"Bearer {token}")
        assert (other.status, WEB.encode() in other.body) == (200, False)
        host, port = addresses.tcp[0]
        async with open_client(NodeAddress(host=host, port=port)) as client:
            assert len((await client.events(has_standing=True)).standing) == 3
            assert [one.id for one in (await client.alerts()).alerts] == [LOOP]
            await over(control, client)


async def test_feed_keeps_alert_evidence_from_before_and_after_its_start(nursery: trio.Nursery) -> None:
    control = FakeControl()
    crashing(control, WEB, REPLICA)
    deploy_much(control)
    feed = EventFeed(Endpoints(control).events, RetainedEvents)
    nursery.start_soon(feed.run)
    await trio.testing.wait_all_tasks_blocked()
    crashing(control, PAY, REPLICA)
    deploy_much(control)
    await control.notify()
    await trio.testing.wait_all_tasks_blocked()
    assert len(feed.events) == HISTORY_MAX + 6
    assert [one.service for one in feed.events if one.kind is EventKind.ALLOCATION_RESTARTING] == [WEB] * 3 + [PAY] * 3


async def test_feed_polls_for_events_that_no_stream_delivers(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    control = FakeControl()
    feed = EventFeed(Endpoints(control).events, RetainedEvents)
    nursery.start_soon(feed.run)
    await trio.sleep(1)
    crashing(control, WEB, REPLICA)
    await trio.sleep(REREAD_S)
    assert (len(feed.newest), len(feed.events)) == (0, 3)
