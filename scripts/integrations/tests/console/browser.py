"""Drives the console in headless Chromium. Screenshots go to the folder `screens` of the lane."""

import re
import shutil
import sys
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

PROGRAMS = ["chromium", "playwright"]
FLAGS = [
    "--disable-gpu",
    "--disable-quic",
    "--disable-background-networking",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]
TIMEOUT_MS = 90_000
IS_COMPLETE = "body:not(:has([aria-busy])) main h1"
IS_TOO_WIDE = """() => [document.documentElement, ...document.querySelectorAll("dialog[open]")]
  .some((it) => it.scrollWidth > it.clientWidth)"""
WIDTHS = {"desktop": 1280, "phone": 390}
HEIGHT = 800
DIALOG_MARGIN = 80


@contextmanager
def chromium():
    """Yields a function that opens a URL in a new profile. A script error or a foreign request fails the lane."""
    sys.path.append(str(Path("bin/playwright").resolve()))
    from playwright.sync_api import sync_playwright

    tabs = []
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=FLAGS)

        def open_tab(url, **options):
            context = browser.new_context(viewport={"width": WIDTHS["desktop"], "height": HEIGHT}, **options)
            context.set_default_timeout(TIMEOUT_MS)
            tabs.append(Tab(context.new_page(), url))
            tabs[-1].page.goto(url)
            tabs[-1].settle()
            return tabs[-1]

        try:
            yield open_tab
        except Exception:
            for tab in (tab for tab in tabs if not tab.page.is_closed()):
                print(tab.page.url, tab.problems, tab.text()[:3000], sep="\n")
            raise
        assert not any(tab.problems for tab in tabs), [tab.problems for tab in tabs]


class Tab:
    def __init__(self, page, url):
        self.page = page
        self.origin = "{}://{}".format(*urlsplit(url))
        self.problems = []
        self.calls = []
        page.on("pageerror", lambda error: self.problems.append(error))
        page.on("console", self._check_message)
        page.on("request", self._check_request)

    def _check_message(self, message):
        if message.type == "error" and "Failed to load resource" not in message.text:
            self.problems.append(message.text)

    def _check_request(self, request):
        if request.url.startswith(f"{self.origin}/api/"):
            self.calls.append(request.url.partition("/api/")[2])
        is_foreign = not request.url.startswith(f"{self.origin}/") and not request.is_navigation_request()
        if is_foreign and self.page.url.startswith(self.origin):
            self.problems.append(request.url)

    def settle(self):
        self.page.locator(IS_COMPLETE).wait_for()

    def visit(self, address):
        """Shows a view, and waits for all its parts."""
        self.page.evaluate(
            "(to) => { history.pushState(null, '', to); dispatchEvent(new Event('hashchange')); }", f"#/{address}"
        )
        self.settle()

    def find(self, role, name):
        return self.page.get_by_role(role, name=name, exact=True)

    def press(self, name):
        self.find("button", name).click()

    def fill(self, label, text):
        self.page.get_by_label(label, exact=True).fill(text)

    def see(self, text):
        self.page.get_by_text(text).first.wait_for()

    def text(self):
        return self.page.locator("body").inner_text()

    def confirm(self):
        """Types the phrase that the open dialog asks for."""
        dialog = self.page.get_by_role("dialog")
        dialog.get_by_label("to confirm").fill("yes")
        assert dialog.get_by_role("button").last.is_disabled()
        dialog.get_by_label("to confirm").fill(re.search("Type “(.*)” to confirm", dialog.inner_text())[1])
        self.page.keyboard.press("Enter")

    def download(self, button):
        with self.page.expect_download() as started:
            self.press(button)
        return Path(started.value.path())

    def photograph(self, name):
        """Saves the view in both themes, for a desktop and for a phone. A view that is too wide fails the lane."""
        size = self.page.viewport_size
        dialog = self.page.get_by_role("dialog")
        for device, width in WIDTHS.items():
            self.page.set_viewport_size({"width": width, "height": HEIGHT})
            has_dialog = dialog.count() > 0
            if has_dialog:
                # A dialog scrolls by itself, so only a taller window shows all of it.
                height = dialog.evaluate("(it) => it.scrollHeight") + DIALOG_MARGIN
                self.page.set_viewport_size({"width": width, "height": max(height, HEIGHT)})
            self.page.evaluate("() => scrollTo(0, 0)")
            for theme in ("dark", "light"):
                self.page.emulate_media(color_scheme=theme)
                self.page.screenshot(path=f"screens/{name}-{device}-{theme}.png", full_page=not has_dialog)
            if self.page.evaluate(IS_TOO_WIDE):
                self.problems.append(f"{name} is too wide for a {device}")
        self.page.set_viewport_size(size)
