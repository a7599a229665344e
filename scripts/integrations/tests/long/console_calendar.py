"""The pages of a team lead and of an operator in headless Chromium, with expired and expiring certificates."""

import json
import re

from integrations.harness.cluster import audit
from integrations.harness.processes import attempt, ok, run
from integrations.tests.console import aged_cluster, browser
from integrations.tests.console.aged_cluster import staff
from integrations.tests.console.session import Session, start_console
from integrations.tests.support.without_safe import at

NEEDS = [*browser.PROGRAMS, "libfaketime"]
READ_BADGES = "(all) => all.map((it) => `${it.textContent}: ${it.classList[1]}`)"
MANY_ROWS = 5000
# A node can report a finding between two readings.
COMPARISONS_MAX = 3


def main():
    aged_cluster.start()
    with browser.chromium() as open_tab:
        lead = open_tab(start_console(at("pay.ada")), permissions=["clipboard-read", "clipboard-write"])
        check_team_overview(lead)
        check_services(lead)
        check_certificates(lead)
        check_team_calendar(lead)
        check_many_rows(lead)
        lead.page.close()

        operator = open_tab(start_console())
        check_operator_overview(operator)
        check_teams(operator)
        check_first_account(operator)
        check_backups(operator)


def show(tab, address, picture):
    tab.visit(address)
    assert "lack the right" not in tab.text(), address
    tab.photograph(picture)


def read_badges(element):
    """The text and the colour of each badge."""
    return element.locator(".badge").evaluate_all(READ_BADGES)


def read_row(tab, name, within=None):
    """The badges of all table rows that have `name` in their first cell."""
    rows = (within or tab.page.locator("main")).locator("tbody tr")
    return read_badges(rows.filter(has=tab.page.locator("td:first-child").get_by_text(name, exact=True)))


def read_titles(tab, card):
    return tab.find("region", card).locator("li strong, summary").all_text_contents()


def find_item(tab, card, text):
    return tab.find("region", card).get_by_role("listitem").filter(has=tab.page.locator("strong", has_text=text))


def run_doctor(person):
    return json.loads(attempt("conclave doctor --output json", person).stdout)


def compare_with_doctor(tab, person):
    """Returns the codes of the problems."""
    for _ in range(COMPARISONS_MAX):
        problems = run_doctor(person)["problems"]
        tab.visit("overview")
        tab.press("Check the policies too")
        tab.see("conclave policy check --stored")
        findings = tab.find("region", "Findings")
        # The free space changes all the time.
        shown = sorted(it for it in findings.locator("li p:not(.note)").all_text_contents() if "MiB" not in it)
        expected = sorted(it["message"].replace("`", "") for it in problems if "MiB" not in it["message"])
        if shown == expected:
            break
    assert shown == expected, (shown, expected)
    assert all(it["next_step"].replace("`", "") in findings.text_content() for it in problems)
    return {it["code"] for it in problems}


def check_team_overview(tab):
    show(tab, "overview", "lead-overview")
    people = tab.find("region", "People")
    assert read_row(tab, "pay.ada", people) == ["person: info", "can sign in: good"]
    assert read_row(tab, "pay.cy", people) == ["person: info", "locked out: bad"]
    assert re.search(r"Calendar\s+3 due\s+2 already ended", tab.text())
    assert "certificates-expiring" in compare_with_doctor(tab, at("pay.ada"))
    ok("a team's overview shows who can sign in, and has the problems of doctor")


def check_services(tab):
    expected = {
        "pay.legacy": ["locked out: bad"],
        "pay.web": ["expires in 19 days: warn"],
        "pay.batch": ["can sign in: good"],
        "pay.draft": ["no service holds the role: warn"],
    }
    places = {"overview": tab.find("region", "Services"), "access?tab=services": tab.page.locator("main")}
    for address, table in places.items():
        tab.visit(address)
        assert table.locator("tbody td:first-child").all_text_contents() == list(expected), address
        assert {name: read_row(tab, name, table) for name in expected} == expected, address
    tab.photograph("lead-services")
    ok("the overview and the tab list the same services, whatever gave them their roles")

    tab.page.locator("td:first-child").get_by_role("link", name="pay.legacy").click()
    tab.see("pay.legacy is locked out")
    tab.settle()
    tab.see("Its last certificate ended 10 months ago")
    tab.see("conclave certificate token pay.legacy --replace")
    assert not tab.page.locator(".notice.good").count()
    tab.photograph("lead-locked-out-service")
    ok("a service whose certificate expired ten months ago is locked out")


def check_certificates(tab):
    show(tab, "access?tab=certificates", "lead-certificates")
    assert "expired: bad" in read_row(tab, "pay.legacy")
    assert "expires in 19 days: warn" in read_row(tab, "pay.web")
    renewed = [it for it in read_row(tab, "pay.batch") if "token" not in it]
    assert sorted(renewed) == ["replaced: plain", "valid: good"], renewed

    show(tab, "access", "lead-principals")
    assert read_row(tab, "pay.cy") == ["person: info", "locked out: bad"]
    assert read_row(tab, "pay.web") == ["expires in 19 days: warn"]
    show(tab, "access/principal?name=pay.batch", "lead-renewed-service")
    assert read_badges(tab.find("region", "Certificates")) == ["valid: good", "replaced: plain"]
    assert not tab.page.get_by_role("alert").count()
    show(tab, "access/principal?name=pay.cy", "lead-locked-out-person")
    tab.see("pay.cy is locked out")
    tab.see("conclave certificate token pay.cy --replace --person FINGERPRINT")
    assert not tab.find("button", "Replace the credentials").count()
    ok("a certificate has the colour of its row, and a replaced one is neutral")


def check_team_calendar(tab):
    show(tab, "calendar", "lead-calendar")
    assert sorted(read_titles(tab, "Ended")) == ["The certificate of pay.cy", "The certificate of pay.legacy"]
    assert read_titles(tab, "Due") == ["The certificate of pay.web"]
    assert {"Your client certificate", "The certificate of pay.batch"} <= set(read_titles(tab, "Later"))
    assert "An operator and a second person" in find_item(tab, "Ended", "pay.cy").inner_text()
    assert not re.search(r"alice|shop|lab\b", tab.page.locator("main").text_content())

    web = find_item(tab, "Due", "pay.web")
    assert "ends in 19 days" in web.inner_text() and read_badges(web) == ["due: warn"]
    web.get_by_role("button", name="Copy").click()
    web.get_by_text("Copied").wait_for()
    run(tab.page.evaluate("() => navigator.clipboard.readText()"), at("pay.web"))
    tab.press("Read again")
    tab.find("region", "Later").get_by_text("The certificate of pay.web").wait_for()
    assert not tab.find("region", "Due").count()
    tab.visit("access/principal?name=pay.web")
    assert read_badges(tab.find("region", "Certificates")) == ["valid: good", "replaced: plain"]
    ok("the calendar has only the team's rows, and a copied command clears its row")


def check_many_rows(tab):
    """Multiplies two real rows on their way to the page."""
    reading = Session(start_console(at("pay.ada"))).call("calendar")
    ended, *_, later = reading["calendar"]["rows"]
    reading["calendar"]["rows"] = [
        row | {"title": f"row {number}."} for row in (ended, later) for number in range(MANY_ROWS)
    ]
    tab.page.route("**/api/calendar", lambda route: route.fulfill(body=json.dumps({"result": reading}) + "\n"))
    tab.visit("calendar")
    assert [len(read_titles(tab, card)) for card in ("Ended", "Later")] == [10, 50]
    tab.press("Show 50 more of 4,950")
    assert len(read_titles(tab, "Later")) == 100
    tab.fill("Filter", "row 4321.")
    assert read_titles(tab, "Ended") == read_titles(tab, "Later") == ["Row 4321."]
    ok("thousands of rows come in batches, and the filter finds each")


def check_operator_overview(tab):
    codes = compare_with_doctor(tab, None)
    assert {"account-locked-out", "account-people-expiry", "certificates-expiring"} <= codes, codes
    tab.find("region", "Findings").get_by_text("The choices of this site").click()
    for choice in run_doctor(None)["choices"]:
        tab.see(choice["message"].replace("`", ""))
    tab.photograph("operator-overview")
    tab.calls.clear()
    while len(tab.calls) < 4:
        tab.page.wait_for_event("request")
    assert set(tab.calls) == {"health"}, tab.calls
    ok("the operator's overview has the problems and choices of doctor, and polls only the status")


def check_teams(tab):
    show(tab, "access?tab=accounts", "operator-accounts")
    assert {name: read_row(tab, name) for name in ("lab", "pay", "shop")} == {
        "lab": ["nobody left: bad"],
        "pay": ["two or more: good"],
        "shop": ["fewer than two in 19 days: warn"],
    }
    show(tab, "calendar", "operator-calendar")
    lab = find_item(tab, "Ended", "the account lab").inner_text()
    assert "Who can act: The share holders" in lab and "conclave pki issue client lab." in lab, lab
    assert "ends in 19 days" in find_item(tab, "Due", "the account shop").inner_text()
    titles = [title for card in ("Ended", "Due", "Later") for title in read_titles(tab, card)]
    rows = run_doctor(None)["calendar"]["rows"]
    assert sorted(it.lower() for it in titles) == sorted(row["title"].lower() for row in rows)
    assert {"The issuing CA", "The root CA"} <= set(titles) and "pay.legacy" not in tab.text()
    ok("the first account sees which team has nobody left, and which will have fewer than two people")


def check_first_account(tab):
    show(tab, "access", "operator-principals")
    assert read_row(tab, "dave") == ["person: info", "can sign in: good"]
    assert read_row(tab, "bob") == ["person: info", "locked out: bad"]
    assert read_row(tab, "carol") == ["can sign in: good"]
    show(tab, "access?tab=certificates", "operator-certificates")
    assert read_row(tab, "prometheus") == ["valid: good", "no rights: info"]
    assert read_row(tab, "bob") == ["expired: bad"]
    ok("the operator sees the marks, who can sign in, and a certificate without rights")


def check_backups(tab):
    run("conclave backup create --to backups")
    tab.visit("drills")
    backups = tab.find("region", "Backups")
    assert read_badges(backups.locator("tbody")) == ["verified: good"] * 2
    newest = backups.locator("tbody time").first.inner_text()
    backups.get_by_text(f"{newest} UTC").first.wait_for()
    show(tab, "drills", "operator-backups")
    assert not audit("--principal alice --action ListAudit", staff("carol"))
    ok("the panel of backups works for an operator, who never asks for the audit log")
