"""The console in headless Chromium: keys, access and the audit log."""

import csv
import json
import re
import shlex
from pathlib import Path

from integrations.harness.cluster import Cluster, audit, conclave
from integrations.harness.processes import ok, refused, run
from integrations.tests.console import browser
from integrations.tests.console.actions import OTHER_ACCOUNT
from integrations.tests.console.erasure import check_destroyed_key
from integrations.tests.console.key_pages import BACKUPS, check_key_pages
from integrations.tests.console.limits import check_limits
from integrations.tests.console.session import Session, start_console

NEEDS = browser.PROGRAMS
MARKUP = '<img src=x onerror="alert(1)"><script>alert(2)</script>'
FORMULA = "=HYPERLINK(A1)"
ENCRYPT = "conclave encrypt --key payments --output json"


def main():
    cluster = Cluster("--nodes 1 --accounts shop", f'[backup]\nto = "{BACKUPS.resolve()}"\n')
    app = cluster.create_principal("billing", "key-user")
    link = start_console()
    with browser.chromium() as open_tab:
        tab = open_tab(link)
        assert "token" not in tab.page.url
        second = open_tab(link)
        second.see("already used")
        second.photograph("used-link")
        ok("the link works once, and leaves the address bar")
        key = manage_key(tab, app)
        edit_policy_and_explain(tab, key, app)
        follow_role_statements(tab, cluster)
        read_log_without_keys(tab, open_tab, cluster)
        edit_role(tab, cluster)
        show_hostile_text(tab)
        amy = cluster.create_principal("amy", "auditor")
        approve(tab, open_tab, cluster, amy)
        lack_rights(open_tab(start_console(app)), key)
        stay_open(tab, key)
        check_key_pages(open_tab(start_console()), "billing", amy)
        count_stored_keys(open_tab(start_console()), cluster)
        check_destroyed_key(open_tab(start_console()))
        check_limits(open_tab(start_console()), cluster)
        tab.press("Sign out")
        tab.see("Your session has ended")
        assert "payments" not in tab.text()


def tab_to(tab, text):
    for _ in range(30):
        tab.page.keyboard.press("Tab")
        if tab.page.evaluate("() => document.activeElement.textContent") == text:
            return tab.page.keyboard.press("Enter")
    raise AssertionError(f"the Tab key does not reach {text}")


def manage_key(tab, app):
    keyboard = tab.page.keyboard
    tab_to(tab, "Keys")
    tab.see("no keys yet")
    tab_to(tab, "Create key")
    keyboard.type("payments")
    keyboard.press("Tab")
    keyboard.type("Card numbers at rest")
    tab.photograph("create-key")
    keyboard.press("Enter")
    tab.see("Who can use this key")
    key = conclave("key describe payments")["key_id"]
    for _ in range(3):
        run(ENCRYPT, app, "text")
    tab_to(tab, "Disable")
    keyboard.type(f"disable {key[:8]}")
    tab.photograph("disable-key")
    keyboard.press("Enter")
    tab.see("The key is disabled.")
    refused(ENCRYPT, "DisabledException", app, "text")
    ok("a key is created and disabled with the keyboard alone")

    tab.press("Schedule deletion")
    tab.fill("Waiting period in days", "7")
    tab.confirm()
    tab.see("will be destroyed")
    tab.see("It will be erased from the nodes' files and the backups by")
    assert conclave("key describe payments")["state"] == "PendingDeletion"
    tab.press("Cancel deletion")
    tab.page.get_by_role("dialog").get_by_role("button", name="Cancel deletion").click()
    for action in ["Enable", "Rotate"]:
        tab.press(action)
        tab.confirm()
    tab.see("on demand")
    tab.settle()
    assert re.search(r"billing\s+Encrypt\s+success\s+3", tab.find("region", "Use").inner_text())
    tab.find("region", "Use").get_by_role("button", name="Show all").click()
    assert tab.find("region", "Use").locator("tbody tr").count() == 8
    assert "billing" in tab.find("region", "Who can use this key").inner_text()
    ok("deletion and rotation work, and the page shows versions, use and rights")
    return key


def count_stored_keys(tab, cluster):
    parent = conclave("key create --alias parent")
    statement = {"Effect": "Allow", "Action": ["kms:CreateStoredKey", "kms:Encrypt"], "Resource": parent["arn"]}
    conclave("stored-key create parent --name invoices", cluster.create_principal("kmip", statements=statement))
    tab.visit(f"keys/show?key={parent['key_id']}")
    tab.see("invoices")
    tab.press("Schedule deletion")
    tab.see("The key will be deleted with 1 stored key")
    ok("the dialog of a deletion counts the stored keys")


def edit_policy_and_explain(tab, key, app):
    tab.visit(f"keys/policy?key={key}")
    policy = json.loads(tab.page.get_by_label("Policy document").input_value())
    tab.fill("Policy document", "{")
    tab.see("The policy is invalid")
    assert tab.find("button", "Preview the effect").is_disabled()
    condition = {"StringNotEquals": {"kms:EncryptionContext:tenant": "acme"}}
    policy["Statement"].append(deny("kms:Encrypt", condition) | {"Sid": "OnlyAcme"})
    tab.fill("Policy document", json.dumps(policy, indent=2))
    tab.press("Preview the effect")
    tab.see("would deny 3 requests that had succeeded")
    tab.settle()
    tab.photograph("policy")
    run(ENCRYPT, app, "text")
    tab.press("Save the policy")
    tab.confirm()
    tab.see("The policy is saved.")
    # The entry of a denial has the name that the caller gave, so only an id needs the page's aliases.
    refused(f"conclave encrypt --key {key} --output json --request-id denied-1", "AccessDeniedException", app, "text")
    ok("the editor finds an error, and shows the effect on past requests before saving")

    [entry] = audit("--request-id denied-1")
    explanation = entry["checks"][0]["explanation"]
    assert "OnlyAcme" in explanation
    tab.visit("access?tab=denials")
    tab.see(explanation.splitlines()[0])
    row = tab.page.get_by_role("row").filter(has=tab.find("link", str(entry["index"])))
    assert "alias/payments" in row.inner_text() and key not in row.inner_text()
    row.get_by_role("link", name="key-policy#OnlyAcme").first.click()
    tab.find("region", "Statement OnlyAcme").get_by_text("kms:EncryptionContext:tenant").wait_for()
    tab.photograph("statement")
    tab.visit("access?tab=denials")
    tab.find("link", str(entry["index"])).click()
    tab.find("region", "Decision").get_by_text(explanation).first.wait_for()
    tab.press("Make a receipt")
    assert conclave(f"audit verify-receipt --in {tab.download('Download the receipt')}")["request_id"] == "denied-1"
    tab.photograph("entry")
    ok("a denial has its key's alias and a link to the statement, and the command line verifies its receipt")


def follow_role_statements(tab, cluster):
    freeze = {"Sid": "No new keys", "Effect": "Deny", "Action": "kms:CreateKey", "Resource": "*"}
    refused(
        "conclave key create --request-id frozen", "AccessDenied", cluster.create_principal("cid", statements=[freeze])
    )
    run("conclave key create --request-id of-shop", OTHER_ACCOUNT)
    run("conclave random --bytes 1 --output json --request-id built-in")

    def open_decision(request_id):
        tab.visit(f"audit/entry?index={audit(f'--request-id {request_id}')[0]['index']}")
        return tab.find("region", "Decision")

    open_decision("frozen").get_by_role("link", name="role:cid/cid#No new keys", exact=True).first.click()
    tab.find("region", "Statement No new keys").get_by_text("kms:CreateKey").wait_for()
    open_decision("built-in").get_by_role("link", name="/built-in#1").click()
    tab.see("A built-in role cannot be changed")
    tab.photograph("built-in-role")
    decision = open_decision("of-shop")
    assert "role:key-administrator" in decision.inner_text() and not decision.get_by_role("link").count()
    ok("a role's statement links to its policy, unless the role belongs to another account")


def read_log_without_keys(tab, open_tab, cluster):
    tab.visit("audit?principal=dev")
    tab.see("of your own reads of metadata")
    assert not tab.find("cell", "ListAudit").count()
    tab.find("link", "Show them").click()
    tab.find("cell", "ListAudit").first.wait_for()

    only_log = [{"Effect": "Allow", "Action": "conclave:ListAudit", "Resource": "*"}]
    reader = open_tab(start_console(cluster.create_principal("lou", statements=only_log)))
    of_overview = len(audit("--principal lou --action SearchKeys"))
    for _ in range(3):
        reader.visit("access?tab=denials")
        assert "Keys appear by id" in reader.text() and "alias/payments" not in reader.text()
    assert len(audit("--principal lou --action SearchKeys")) == of_overview + 1
    reader.page.close()
    ok("own reads are hidden until asked for, and a reader without the right to list keys is denied only once")


def edit_role(tab, cluster):
    job = cluster.create_principal("job", statements=[{"Effect": "Allow", "Action": "kms:ListKeys", "Resource": "*"}])
    run("conclave key list --ids-only", job)
    tab.visit("access?tab=roles")
    tab.find("link", "job").click()
    stored = tab.page.get_by_label("Policy document").input_value()
    tab.fill("Policy document", stored.replace("ListKeys", "ListAliases"))
    tab.press("Preview the effect")
    tab.see("would deny 1 request")
    tab.press("Save the policy")
    tab.confirm()
    tab.see("The policy is saved.")
    refused("conclave key list --ids-only", "AccessDeniedException", job)
    draft = {"target": {"role": "job", "policy": "job"}, "text": stored}
    late = Session(start_console()).attempt("policies/save", draft=draft, stored=stored, confirm="save job")
    assert "changed this policy meanwhile" in late["error"]["message"]
    ok("a role's policy is saved, and an editor with the old text cannot overwrite it")


def show_hostile_text(tab):
    text = shlex.quote(FORMULA + MARKUP + "\u202e")
    key = conclave(f"key create --alias hostile --description {text} --tag note={text}")["key_id"]
    run(f"conclave encrypt --key hostile --context note={text} --request-id hostile --output json", stdin="text")
    index = audit("--request-id hostile")[0]["index"]
    for address, times in [(f"keys/show?key={key}", 2), (f"audit/entry?index={index}", 1), ("keys?search=host", 2)]:
        tab.visit(address)
        assert tab.text().count(FORMULA + MARKUP + r"\u{202e}") == times, address
        assert tab.page.locator("main img, main script").count() == 0
    [key_row] = csv.DictReader(tab.download("Download CSV").open())
    assert key_row["description"].startswith(f"'{FORMULA}{MARKUP}") and FORMULA in key_row["tags"]
    tab.visit("audit")
    tab.fill("Key or resource", "alias/hostile")
    tab.fill("Action", "Encrypt")
    tab.fill("Since", "1h")
    tab.press("Search")
    tab.see("An alias stands for")
    [entry_row] = csv.DictReader(tab.download("Download CSV").open())
    assert FORMULA in entry_row["encryption_context"]
    assert not any(cell.startswith(tuple("=+-@")) for cell in [*key_row.values(), *entry_row.values()])
    ok("markup and formulas in descriptions, tags and contexts stay text, on the page and in CSV")


def approve(tab, open_tab, cluster, amy):
    cluster.create_principal("bob", "auditor")
    run("conclave access set --approver amy --approver bob --threshold 1")
    key = conclave("key create --alias ledger --description 'Signs off the general ledger'")["key_id"]
    policy = json.loads(run("conclave key policy get ledger"))
    Path("open.json").write_text(json.dumps(policy))
    rule = deny(["kms:DisableKey", "kms:PutKeyPolicy"], {"NumericLessThan": {"conclave:Approvals": 1}})
    Path("guarded.json").write_text(json.dumps(policy | {"Statement": [*policy["Statement"], rule]}))
    run("conclave key policy put ledger --in guarded.json")
    tab.visit(f"keys/show?key={key}")
    tab.press("Disable")
    tab.confirm()
    tab.see("conclave approval approve")

    request = conclave("approval list")["requests"][0]["id"]
    unread = {"id": request, "digest": "0" * 64, "confirm": f"approve {request[:8]}"}
    assert (
        "Nothing was signed" in Session(start_console(amy)).attempt("approvals/approve", **unread)["error"]["message"]
    )
    approver = open_tab(start_console(amy))
    approver.visit("access?tab=approvals")
    approver.see("alias/ledger")
    approver.photograph("approvals")
    approver.press("Review")
    approver.confirm()
    approver.see("1 of 1")
    tab.confirm()
    tab.see("The key is disabled.")
    [entry] = audit("--key ledger --action DisableKey --outcome success")
    assert [it["approver"] for it in entry["approval"]["signatures"]] == ["amy"]
    run("conclave audit verify")

    refused("conclave key policy put ledger --in open.json", "approval")
    approver.visit("access?tab=approvals")
    approver.press("Reject")
    approver.see("Document of")
    approver.photograph("review")
    approver.page.get_by_role("dialog").get_by_role("button", name="Reject").click()
    approver.see("No request is waiting.")
    approver.page.close()
    ok("an approver signs one request, and rejects another")


def lack_rights(tab, key):
    tab.visit(f"keys/show?key={key}")
    assert tab.text().count("You lack the right for this") == 6 and "OnlyAcme" not in tab.text()
    tab.photograph("missing-rights")
    tab.press("Disable")
    tab.confirm()
    tab.page.get_by_role("dialog").get_by_text("You lack the right for this").wait_for()
    assert conclave("key describe payments")["state"] == "Enabled"
    tab.page.close()
    ok("the page says which parts a key user may not see or change")


def stay_open(tab, key):
    views = {name: name for name in ["overview", "keys", "calendar", "audit", "drills"]}
    views |= {"key": f"keys/show?key={key}", "node": "overview/node?name=n1"}
    views |= {name: f"access?tab={name}" for name in ["principals", "roles", "certificates", "denials"]}
    for name, address in views.items():
        tab.visit(address)
        assert tab.page.get_by_role("alert").count() == 0, name
        size = conclave("audit status")["size"]
        tab.calls.clear()
        tab.photograph(name)
        while len(tab.calls) < 4:
            tab.page.wait_for_event("request")
        assert set(tab.calls) == {"health"}, tab.calls
        entries = audit("--principal dev --limit 10000")
        assert [it["action"] for it in entries if it["index"] >= size] == ["ListAudit"], name
    ok("no open page writes an audit entry")
    tab.visit("overview/node?name=n1")
    tab.see(f"conclave operator seal --endpoints https://{conclave('status')['nodes'][0]['api']}")
    tab.see("has answered in the last 15 min, or since its last start")
    tab.visit("overview")
    tab.see("All accounts in the last 15 min")
    tab.press("Check the policies too")
    tab.see("No defect in the policies")


def deny(action, condition):
    return {"Effect": "Deny", "Principal": "*", "Action": action, "Resource": "*", "Condition": condition}
