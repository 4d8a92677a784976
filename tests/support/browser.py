"""Start headless Chromium for the dashboard's tests."""

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from selenium.webdriver.chrome.webdriver import WebDriver

_ARGUMENTS: Final = (
    "--headless=new",
    "--window-size=1360,900",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-dev-shm-usage",
    "--disable-gpu",
    "--no-first-run",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",  # the dashboard must work offline
)


def why_no_browser() -> str:
    """Return why Chromium cannot be driven here, or an empty string."""
    missing = [name for name in ("chromium", "chromedriver") if shutil.which(name) is None]
    return f"{' and '.join(missing)} not found (apt install chromium chromium-driver)" if missing else ""


@contextmanager
def running_browser(*arguments: str, program: str = "chromium") -> Iterator["WebDriver"]:
    """Run Chromium with an empty profile. Both programs are named, so that Selenium downloads nothing."""
    from selenium.webdriver.chrome.options import Options
    from selenium.webdriver.chrome.service import Service
    from selenium.webdriver.chrome.webdriver import WebDriver

    if problem := why_no_browser():
        raise RuntimeError(problem)
    options = Options()
    options.binary_location = str(shutil.which(program))
    for argument in (*_ARGUMENTS, *arguments, *(["--no-sandbox"] if os.geteuid() == 0 else [])):
        options.add_argument(argument)
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    with WebDriver(options=options, service=Service(shutil.which("chromedriver"))) as driver:
        yield driver
