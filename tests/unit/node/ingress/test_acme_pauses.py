"""What a CA's Retry-After means for polling and for the next order."""

import time
from datetime import datetime
from email.utils import formatdate

import josepy
import pytest
import requests
from cryptography.hazmat.primitives.asymmetric import ec

from node.ingress.acme.library_extensions import PAUSE_S_MAX, POLL_PAUSE_S_MAX, Client, Network

SENT = "Sun, 06 Nov 1994 08:49:37 GMT"


@pytest.fixture(params=["UTC0", "EST5", "JST-9"])
def time_zone(request):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", request.param)
        time.tzset()
        yield
    time.tzset()


def response_with(status, retry_after, date=None):
    response = requests.Response()
    response.status_code = status
    response.headers["Retry-After"] = retry_after
    if date is not None:
        response.headers["Date"] = date
    return response


def pause_after(response):
    network = Network(josepy.JWKEC(key=ec.generate_private_key(ec.SECP256R1())), None)
    network.last_response = response
    return network.retry_after_s()


@pytest.mark.usefixtures("time_zone")
@pytest.mark.parametrize(
    ("retry_after", "poll_s", "order_s"),
    [
        ("7", 7, 7),
        ("Sun, 06 Nov 1994 08:49:44 GMT", 7, 7),
        ("Sun, 06 Nov 1994 09:49:44 +0100", 7, 7),
        ("Sunday, 06-Nov-94 08:49:44 GMT", 7, 7),
        ("Sun, 06 Nov 1994 08:00:00 GMT", 1, 0),
        ("soon", 1, 0),
        ("86400", POLL_PAUSE_S_MAX, 86400),
        ("9" * 400, POLL_PAUSE_S_MAX, PAUSE_S_MAX),
    ],
    ids=lambda value: str(value)[:32],
)
def test_pause_is_the_same_in_every_time_zone(retry_after, poll_s, order_s):
    before = datetime.now()
    poll_at = Client.retry_after(response_with(200, retry_after, SENT), default=1)
    assert before.timestamp() + poll_s - 0.001 <= poll_at.timestamp() <= time.time() + poll_s + 0.001
    assert pause_after(response_with(429, retry_after, SENT)) == order_s


@pytest.mark.usefixtures("time_zone")
def test_date_is_on_the_hosts_clock_if_the_ca_does_not_tell_its_own():
    response = response_with(503, formatdate(time.time() + 7200, usegmt=True))
    assert pause_after(response) == pytest.approx(7200, abs=600)


def test_pause_between_polls_does_not_delay_the_next_order():
    assert pause_after(response_with(200, "86400")) == 0
