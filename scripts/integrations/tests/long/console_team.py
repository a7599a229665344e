"""A team console over TLS, behind the OpenID provider `oidc-provider`."""

from pathlib import Path

from integrations.harness.cluster import Cluster, audit
from integrations.harness.processes import ok, refused, run, wait_for
from integrations.tests.console import browser, key_pages, team
from integrations.tests.console.team import ISSUER, URL

from lib.harness.web import send

NEEDS = [*browser.PROGRAMS, "oidc-provider"]
SHOP_AUDITOR = "arn:aws:iam::111111111111:role/auditor"
SHOP_OPERATOR = {"CONCLAVE_CLIENT_CERT": "demo/pki/shop.ada.pem", "CONCLAVE_CLIENT_KEY": "demo/pki/shop.ada.key"}
CALL = "async ([name, body]) => (await import('/server.mjs')).call(name, body).catch((error) => error.message)"


def main():
    start_servers(Cluster("--nodes 1 --sigv4 --accounts shop"))
    with browser.chromium() as open_tab:
        alice, bob, mallory = (open_tab(URL, ignore_https_errors=True) for _ in range(3))
        alice.photograph("sign-in")
        callback = sign_in(alice, "alice", "key-administrator")
        sign_in(bob, "bob", "auditor")
        check_rights(alice, bob)
        check_further_account(open_tab(URL, ignore_https_errors=True))

        sign_in(mallory, "mallory", "auditor")
        mallory.see("The sign-in has failed")
        mallory.photograph("untrusted")
        mallory.page.context.clear_cookies()
        mallory.press("Sign in as key-administrator")
        mallory.page.locator("[name=login]").wait_for()
        mallory.page.goto(callback)
        mallory.see("belongs to another sign-in")
        assert "No valid session" in mallory.page.evaluate(CALL, ["keys/list", {}])
        ok("an untrusted subject gets no session, not even with another person's callback")

        plan = {"kind": "leader", "target": "", "seconds": 3}
        for call in [
            ["approvals/approve", {"id": "0" * 32, "digest": "", "confirm": "approve 00000000"}],
            ["drills/start", {"plan": plan, "confirm": "drill leader"}],
        ]:
            assert "holds no certificate" in alice.page.evaluate(CALL, call)
        ok("the team console can neither approve nor start a drill")
        show_command(bob)

        run("conclave role distrust auditor --issuer staff --subject bob")
        bob.see("Your session has ended")
        assert "payments" not in bob.text() and "payments" not in str(bob.page.evaluate(CALL, ["keys/list", {}]))
        bob.photograph("distrusted")
        wait_for("the entry that counts the refused calls", lambda: audit("--action RejectSignature"))
        newest = audit()[-1]["index"]
        for _ in range(6):
            alice.page.wait_for_event("request")
        assert not [it for it in audit() if it["index"] > newest and it["principal"].startswith("oidc/")]
        ok("the end of a trust ends a person's view at once, and open pages write no audit entry")


def start_servers(cluster):
    team.start_provider("provider.mjs", "a secret:with+signs%\n")
    Path("jwks.json").write_bytes(send("GET", f"{ISSUER}/jwks", ca="web-ca.pem").body)
    run(f"conclave issuer add staff --url {ISSUER} --audience console --keys jwks.json {cluster.share_flags}")
    for subject, role in [("alice", "key-administrator"), ("bob", "auditor")]:
        run(f"conclave role trust {role} --issuer staff --subject {subject} {cluster.share_flags}")
    run(f"conclave role trust auditor --issuer staff --subject bob {cluster.share_flags}", SHOP_OPERATOR)
    run("conclave key create --alias orders", SHOP_OPERATOR)
    roles = f"--role key-administrator --role auditor --role {SHOP_AUDITOR}"
    refused(f"{team.COMMAND} {roles}", "check the issuer, its CA", team.console_variables())
    team.start_console(roles)


def sign_in(tab, name, role):
    """Returns the URL with which the provider sends the browser back."""
    tab.press(f"Sign in as {role}")
    tab.page.fill("[name=login]", name)
    tab.page.fill("[name=password]", "any")
    tab.page.click("[type=submit]")
    with tab.page.expect_request(lambda request: request.url.startswith(f"{URL}/callback")) as callback:
        tab.press("Continue")
    tab.settle()
    return callback.value.url


def check_further_account(bob):
    """The same subject has a role of the same name in the first account."""
    sign_in(bob, "bob", SHOP_AUDITOR)
    bob.see("shop (111111111111)")
    assert not bob.find("link", "Drills and backups").count()
    assert not bob.find("region", "Traffic").count() and not bob.find("region", "Recent events").count()
    bob.photograph("further-account")
    bob.visit("overview/node?name=n1")
    assert "Only the first account sees more" in bob.text() and "conclave node" not in bob.text()
    index = audit("--action CreateKey --principal shop.ada")[0]["index"]
    tabs = [f"access?tab={name}" for name in ("principals", "roles", "certificates", "denials")]
    for address in ["overview", "calendar", "keys", "keys/show?key=alias/orders", *tabs, "audit", "drills"]:
        bob.visit(address)
        assert "lack the right" not in bob.text() and not bob.page.get_by_role("alert").count(), address
        assert "payments" not in bob.text() and "alice" not in bob.text(), address
    bob.see("Only the first account runs drills")
    bob.visit("keys")
    bob.press("Create key")
    bob.see("conclave key create --usage")
    assert not bob.find("combobox", "Replicas").count()
    bob.visit(f"audit/entry?index={index}")
    assert "shop.ada" in bob.text() and "Receipt" not in bob.text()
    assert not {"links", "backups", "drills/list"} & set(bob.calls), bob.calls
    bob.page.close()
    ok("a further account sees its name and its own data, and no page fails")


def show_command(tab):
    tab.visit("access/principal?name=shop.ada")
    tab.see("No principal of your account has this name")
    tab.visit("access/principal?name=dev")
    tab.press("Remove the principal")
    dialog = tab.page.get_by_role("dialog")
    dialog.get_by_text("conclave principal remove dev").wait_for()
    assert dialog.get_by_role("button").all_inner_texts() == ["Copy", "Close"]
    tab.photograph("team-command")
    tab.press("Close")
    tab.visit("keys")
    ok("the team console shows the command of an action that needs a certificate")


def check_rights(alice, bob):
    for tab, outcome in [(bob, "You lack the right for this"), (alice, "The key is created.")]:
        tab.visit("keys")
        tab.press("Create key")
        tab.fill("Alias", "payments")
        tab.press("Create")
        tab.see(outcome)
    entries = [(it["principal"], it["outcome"]) for it in audit("--action CreateKey")[1:]]
    assert entries == [("oidc/staff/bob", "denied"), ("oidc/staff/alice", "success")], entries
    bob.find("link", "Explain this denial").click()
    bob.find("cell", "CreateKey").wait_for()
    bob.photograph("team-audit")
    alice.visit("audit")
    assert "You lack the right for this" in alice.text() and "bob" not in alice.text()
    for address in ["overview", "access?tab=roles", "access?tab=approvals", "drills", "keys/show?key=alias/payments"]:
        bob.visit(address)
        assert "lack the right" not in bob.text() and not bob.page.get_by_role("alert").count(), address
    bob.visit("keys")
    bob.see("alias/payments")
    ok("two subjects get different rights, and their own names in the audit log")

    alice.visit("keys/show?key=alias/payments")
    key_pages.open_dialog(alice, "Add or change tags", {"Tags": "team=cards"})
    key_pages.finish(alice, "The tags are saved.")
    assert [it["principal"] for it in audit("--action TagResource --outcome success")] == ["oidc/staff/alice"]
    ok("a session changes a key under its own name")
