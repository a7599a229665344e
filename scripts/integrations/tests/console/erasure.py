"""The page of a destroyed key in Chromium. A destruction takes a week, so the tab gets scripted tombstones."""

import json
from typing import Any

from integrations.harness.processes import ok
from integrations.tests.console.browser import Tab

KEY = "1234abcd-12ab-34cd-56ef-1234567890ab"
TOMBSTONE_CALL = "**/api/keys/tombstone"
DESTROYED_MS = 951_782_400_000
DAY_MS = 86_400_000
WITHOUT_DATE: dict[str, Any] = {
    "arn": f"arn:aws:kms:dev:000000000000:key/{KEY}",
    "destroyed_ms": DESTROYED_MS,
    "erased_by_ms": None,
    "erasure": None,
    "outside": [],
    "key_store_objects": [],
    "unswept_members": [],
    "obstacles": [],
}


def show_tombstone(tab: Tab, **fields: Any) -> str:
    """Returns the text of the page."""
    body = json.dumps({"result": WITHOUT_DATE | fields}) + "\n"
    tab.page.route(TOMBSTONE_CALL, lambda route: route.fulfill(body=body))
    tab.visit(f"keys/show?key={KEY}")
    tab.page.unroute(TOMBSTONE_CALL)
    return str(tab.text())


def check_destroyed_key(tab: Tab) -> None:
    tab.visit(f"keys/show?key={KEY}")
    assert "Not found" in tab.text() and "Destroyed key" not in tab.text()

    text = show_tombstone(tab)
    assert "has no date" in text and "may still hold the key" in text and "unknown" in text, text

    obstacle = "n3 has not swept its files"
    text = show_tombstone(tab, erased_by_ms=DESTROYED_MS + DAY_MS, unswept_members=["n3"], obstacles=[obstacle])
    assert "erased by 2000-03-01" in text and obstacle in text and not tab.find("region", "Receipt").count(), text
    tab.photograph("key-destroyed")

    command = "conclave audit receipt --request-id r-1 --out receipt.json"
    erasure = {"time_ms": DESTROYED_MS + DAY_MS, "request_id": "r-1", "receipt_command": command}
    text = show_tombstone(tab, erasure=erasure, outside=["a copy may be in a linked domain"])
    assert "was erased at 2000-03-01" in text and "a linked domain" in text and "may still hold" not in text, text
    assert command in tab.find("region", "Receipt").text_content()
    assert "request_id=r-1" in tab.find("link", "The entry of the erasure").get_attribute("href")
    tab.photograph("key-erased")
    tab.page.close()
    ok("the page of a destroyed key shows the date and the obstacles of its erasure, and then the way to the receipt")
