"""Events in one calendar."""

import caldav
from caldav.lib.error import NotFoundError

from tests.system.apps.probe import BaseProbe

EVENT = """\
BEGIN:VCALENDAR
VERSION:2.0
PRODID:-//Orca//Probe//EN
BEGIN:VEVENT
UID:{key}
DTSTAMP:20300101T090000Z
DTSTART:20300101T090000Z
SUMMARY:{key}
END:VEVENT
END:VCALENDAR
"""


class Probe(BaseProbe):
    def connect(self):
        self.client = caldav.DAVClient(self.url, username="editor", password="a-long-test-phrase")
        self.calendar_url = f"{self.url}/editor/team/"
        self.calendar = self.client.calendar(url=self.calendar_url)

    def set_up(self):
        self.client.principal().make_calendar(name="Team", cal_id="team")

    def write(self, key):
        self.calendar.add_event(EVENT.format(key=key))

    def read(self, key):
        try:
            event = self.calendar.event_by_url(f"{self.calendar_url}{key}.ics")
        except NotFoundError:
            return None
        return str(event.icalendar_component["summary"])
