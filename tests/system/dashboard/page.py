"""Drive the dashboard as a user does: by visible text, waiting for each step. Elements are looked up on every try."""

import contextlib

from selenium.common.exceptions import WebDriverException
from selenium.webdriver.common.keys import Keys

from tests.support.waiting import WaitTimeoutError, until

HAS_STARTED = "return Boolean(window.recoverFromLoadFailure)"
SELECT_TEXT = """const field = document.querySelector(arguments[0]), at = field.value.indexOf(arguments[1]);
field.focus();
field.setSelectionRange(at, at + arguments[1].length);
return at >= 0"""
FILL = """const field = document.querySelector(arguments[0]);
field.value = arguments[1];
for (const type of ["input", "change"]) field.dispatchEvent(new Event(type));
return true"""
TEXTS = "return [...document.querySelectorAll(arguments[0])].map((element) => element.innerText)"


class Page:
    def __init__(self, driver):
        self.driver = driver

    def wait(self, look, what):
        def attempt():
            try:
                return look()
            except WebDriverException:  # the element is not there yet, was re-rendered, or the page is reloading
                return None

        try:
            return until(attempt, what)
        except WaitTimeoutError:
            print(self.driver.current_url, *self.texts("body"), *self.driver.get_log("browser"), sep="\n")  # noqa: T201
            raise

    def load(self, url):
        """Load `url` as a new document, even if only its fragment differs from the current one."""
        self.driver.get("about:blank")
        with contextlib.suppress(WebDriverException):
            self.driver.get(url)
        # Chromium aborts requests when a container starts. The page recovers, but only once its first script has run.
        self.wait(lambda: self.driver.execute_script(HAS_STARTED) or self.driver.refresh(), f"{url} loads")

    def go(self, path):
        self.wait(lambda: self.driver.execute_script("return location.hash = arguments[0]", path), f"{path} opens")

    def texts(self, selector):
        return self.driver.execute_script(TEXTS, selector)

    def see(self, selector, *parts):
        """Wait for an element whose text contains all `parts`, and return that text."""

        def look():
            return [text for text in self.texts(selector) if all(part in text for part in parts)]

        return self.wait(look, f"{selector} shows {parts}")[0]

    def see_none(self, selector):
        self.wait(lambda: not self.texts(selector), f"{selector} is gone")

    def click(self, label, within="main"):
        path = f"//{within}//*[self::a or self::button][normalize-space()='{label}' or @title='{label}']"

        def attempt():
            self.driver.find_element("xpath", f"{path}[not(@disabled)]").click()
            return True

        self.wait(attempt, f"{label} is clicked")

    def type(self, selector, text):
        def attempt():
            field = self.driver.find_element("css selector", selector)
            # `clear` sends no input event, so a re-render could bring the old text back.
            field.send_keys(Keys.CONTROL, "a", Keys.NULL, text)
            return True

        self.wait(attempt, f"{selector} accepts text")

    def fill(self, selector, value):
        """Set a field whose keys depend on the locale, such as a date, or choose an option by its value."""
        self.wait(lambda: self.driver.execute_script(FILL, selector, value), f"{selector} is set")

    def replace(self, selector, old, new):
        """Select `old` in a text field and type `new` over it."""
        self.wait(lambda: self.driver.execute_script(SELECT_TEXT, selector, old), f"{selector} contains {old}")
        self.press(new)

    def press(self, keys):
        self.driver.switch_to.active_element.send_keys(keys)

    def confirm(self, label):
        self.click(label, within="dialog")
        self.see_none("dialog")

    def problems(self):
        """Return new script errors and policy violations. Failed requests are part of the scenarios."""
        entries = self.driver.get_log("browser")
        return [one["message"] for one in entries if one["level"] == "SEVERE" and one["source"] != "network"]
