"""Grows a one-node cluster to a tenth of the size and then to the full size, and times each page in Chromium.

A first visit loads the whole page anew, and a later visit comes from another view. Both end when the last part is
drawn. Prints medians, and fails if a page takes 1 s, or more than twice as long at the full size. The work that reads a
whole history has no limit, and runs once. The list of keys examines every key, so only the second limits it, also right
after many changes, and it may add three audit entries. The node needs about 1 GB in TMPDIR.
"""

import argparse
import json
import os
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from integrations import sandbox
from integrations.harness.cluster import Cluster, conclave
from integrations.harness.processes import refused
from integrations.tests.console import browser
from integrations.tests.console.session import Session, start_console

RATIO_MAX = 2
PAGE_MS_MAX = 1000
LIST_ENTRIES_MAX = 3
# The node examines every key for the total of these pages, or for the calendar.
LINEAR_PAGES = {"overview", "calendar", "keys", "newest unused keys", "search for an alias", "search in descriptions"}
CHANGED_KEYS = 2000
CLIENTS = 48
QUIET_KEY_ENTRIES = 100
# Defines drawn(), which gives the time after the first frame with the complete page.
STOPWATCH = f"""
window.drawn = async () => {{
  do await new Promise(requestAnimationFrame); while (!document.querySelector("{browser.IS_COMPLETE}"));
  await new Promise((resolve) => setTimeout(resolve));
  return performance.now();
}};
window.firstVisit = drawn();
"""
LATER_VISIT = """async (to) => {
  const began = performance.now();
  history.pushState(null, "", to);
  dispatchEvent(new Event("hashchange"));
  return (await drawn()) - began;
}"""


def launch():
    parser = argparse.ArgumentParser(prog="scripts/benchmarks/console", description=__doc__)
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--entries", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=5)
    settings = vars(parser.parse_args())
    if settings["keys"] < 10 * QUIET_KEY_ENTRIES or settings["rounds"] < 1:
        parser.error(f"give at least {10 * QUIET_KEY_ENTRIES} keys, and one round")
    sandbox.run_benchmark(__spec__.name, settings, browser.PROGRAMS)


def main():
    settings = json.loads(Path("settings.json").read_text())
    cluster = Cluster("--nodes 1")
    session = Session(start_console())
    pages = plant(cluster)
    keys, sizes, times, long_work = 2, [], [], []
    for divisor in (10, 1):
        create_keys(session, range(keys, settings["keys"] // divisor), with_quiet_key=divisor == 10)
        keys = settings["keys"] // divisor
        sizes.append(f"{keys:,} keys and {fill_log(settings['entries'] // divisor):,} entries")
        print(f"measuring with {sizes[-1]}", file=sys.stderr)
        with browser.chromium() as open_tab:
            tab = open_tab(start_console())
            tab.page.add_init_script(STOPWATCH)
            times.append({name: time_page(tab, *page, settings["rounds"]) for name, page in pages.items()})
            long_work.append(time_long_work(tab, pages))
            if divisor == 1:
                changed_list = time_changed_list(tab, session, pages["keys"], keys)
    report(sizes, times, long_work, changed_list)


def plant(cluster):
    """Makes the oldest entries. Returns the address of each page, and a text that the complete page has."""
    busy, quiet = (conclave(f"key create --alias {alias}")["key_id"] for alias in ["busy", "quiet"])
    refused("conclave key create --request-id old", "AccessDenied", cluster.create_principal("app", "key-user"))
    conclave("backup create --to backups")
    return {
        "overview": ("overview", "1 of 1"),
        "calendar": ("calendar", "The root CA"),
        "keys": ("keys", "Next page"),
        "newest unused keys": ("keys?sort=newest&state=Enabled&used=not-30d", "matching keys"),
        "search for an alias": ("keys?search=quiet", "alias/quiet"),
        "search in descriptions": ("keys?search=absent&scope=details", "No key on this page"),
        "busy key": (f"keys/show?key={busy}", "Requests by day"),
        "quiet key": (f"keys/show?key={quiet}", "Requests by day"),
        "policy editor": (f"keys/policy?key={busy}", "The policy is valid"),
        "principals": ("access", "key-user"),
        "roles": ("access?tab=roles", "key-user"),
        "certificates": ("access?tab=certificates", "valid"),
        "denials": ("access?tab=denials", "CreateKey"),
        "approvals": ("access?tab=approvals", "No request is waiting"),
        "audit": ("audit", "Next page"),
        "audit, an old request": ("audit?request_id=old", "CreateKey"),
        "audit entry": ("audit/entry?index=5", "Decision"),
        "drills and backups": ("drills", "verified"),
    }


def create_keys(session, numbers, with_quiet_key):
    """Each key gets an alias. The entries of the quiet key lie far apart."""

    def create(share):
        with closing(HTTPConnection(session.origin.removeprefix("http://"))) as connection:
            for number in share:
                body = json.dumps({"alias": f"tenant-{number}"}).encode()
                connection.request("POST", "/api/keys/create", body, session.headers)
                outcome = connection.getresponse().read().splitlines()[-1]
                assert outcome.startswith(b'{"result"'), outcome
                if with_quiet_key and number % (numbers.stop // QUIET_KEY_ENTRIES) == 0:
                    session.call("keys/show", key="alias/quiet")

    print(f"creating {len(numbers):,} keys", file=sys.stderr)
    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(create, (numbers[first::CLIENTS] for first in range(CLIENTS))))


def fill_log(entries):
    """Encrypts with the busy key. Few clients send the last part, so that the log ends near `entries`."""
    rate = 0
    while (size := conclave("audit status")["size"]) < entries:
        seconds = min(int(0.8 * (entries - size) / rate) - 1, 30) if rate else 1
        clients = 64 if seconds > 0 else 4
        conclave(f"bench --key busy --clients {clients} --size 16 --seconds {max(seconds, 1)}")
        if seconds > 0:
            rate = (conclave("audit status")["size"] - size) / (seconds + 1)
    return size


def time_page(tab, address, expected, rounds):
    first, later = [], []

    def record(samples, milliseconds):
        assert expected in tab.text() and not tab.page.locator("main .notice.bad").count(), address
        samples.append(milliseconds)

    for _ in range(rounds):
        tab.page.evaluate("(to) => history.pushState(null, '', to)", f"#/{address}")
        tab.page.reload()
        record(first, tab.page.evaluate("() => firstVisit"))
        tab.visit("none")
        record(later, tab.page.evaluate(LATER_VISIT, f"#/{address}"))
    return statistics.median(first), statistics.median(later)


def time_changed_list(tab, session, page, keys):
    """Returns the milliseconds and the audit entries of the first visit after many new keys."""
    address, expected = page
    tab.visit("none")
    create_keys(session, range(keys, keys + CHANGED_KEYS), with_quiet_key=False)
    entries = conclave("audit status")["size"]
    milliseconds = tab.page.evaluate(LATER_VISIT, f"#/{address}")
    assert expected in tab.text() and not tab.page.locator("main .notice.bad").count(), address
    return milliseconds, conclave("audit status")["size"] - entries


def time_long_work(tab, pages):
    seconds = {}
    for page, button in [("busy key", "Sum all 30 days"), ("audit entry", "Make a receipt")]:
        tab.visit(pages[page][0])
        began = time.monotonic()
        tab.press(button)
        tab.page.locator(browser.IS_COMPLETE).wait_for(timeout=600_000)
        seconds[f"{page}: {button}"] = time.monotonic() - began
        assert not tab.page.locator("main .notice.bad").count(), button
    return seconds


def report(sizes, times, long_work, changed_list):
    print(f"\nSmall: {sizes[0]}. Large: {sizes[1]}. One node, {os.cpu_count()} cores.\n")
    print("| page | first visit: small, ms | large, ms | ratio | later visit: small, ms | large, ms | ratio |")
    print("|---|---:|---:|---:|---:|---:|---:|")
    misses = []
    for name in times[0]:
        visits = list(zip(times[0][name], times[1][name], strict=True))
        print(f"| {name} |", *(f"{small:.0f} | {large:.0f} | {large / small:.2f} |" for small, large in visits))
        grows = name not in LINEAR_PAGES and any(large > RATIO_MAX * small for small, large in visits)
        if grows or any(large >= PAGE_MS_MAX for _, large in visits):
            misses.append(name)
    milliseconds, entries = changed_list
    print(f"\nThe list of keys after {CHANGED_KEYS:,} new keys: {milliseconds:.0f} ms, {entries} audit entries.")
    if milliseconds >= PAGE_MS_MAX or entries > LIST_ENTRIES_MAX:
        misses.append("keys after changes")
    print("\n| on demand, with progress | small, s | large, s |\n|---|---:|---:|")
    for name, small in long_work[0].items():
        print(f"| {name} | {small:.1f} | {long_work[1][name]:.1f} |")
    if misses:
        sys.exit("Beyond the limit: " + "; ".join(misses))


if __name__ == "__main__":
    launch()
