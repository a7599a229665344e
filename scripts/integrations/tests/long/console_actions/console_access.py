"""Two people give a service access in their consoles in headless Chromium, and take it away."""

import json
import shlex
from pathlib import Path

from integrations.harness.cluster import Cluster, audit, conclave
from integrations.harness.processes import ok, run
from integrations.tests.console import browser
from integrations.tests.console.service import Service, add_issuer, enable_issuing_ca, sign_trust
from integrations.tests.console.session import start_console

NEEDS = browser.PROGRAMS
MARKUP = "<img src=x onerror=alert(1)>"
READ_STORAGE = """async () => JSON.stringify(
    [{ ...localStorage }, { ...sessionStorage }, history.state, await indexedDB.databases(), await caches.keys()])"""


def main():
    cluster = Cluster("--nodes 1 --accounts shop")
    lead_files = cluster.create_principal("lena", "operator", "key-administrator")
    second_files = cluster.create_principal("otto", "operator")
    with browser.chromium() as open_tab:
        lead = open_tab(start_console(lead_files))
        arn = create_key(lead)
        give_access_offline(lead, arn)
        enable_issuing_ca(cluster)

        ask_for_token(lead)
        lead.page.close()
        approve(open_tab(start_console(second_files)))
        lead = open_tab(start_console(lead_files))
        service = enrol(lead)
        assert service.call() == arn
        ok("the service runs the lines that the page shows, and encrypts with boto3")

        auditor = open_tab(start_console())
        show_principal_and_accounts(auditor)
        revoke(lead, service)
        trust(lead, cluster)
        choose_more_keys(lead)
        notice_key_policy(lead, arn)


def photograph(tab, name):
    tab.settle()
    tab.photograph(name)


def assert_markup_is_text(tab):
    tab.see(MARKUP)
    assert tab.page.locator("main img, dialog img").count() == 0


def read_lines(tab, card):
    tab.settle()
    return tab.find("region", card).get_by_role("group").locator("pre").all_text_contents()


def read_badges(tab):
    return tab.find("region", "What the role allows").locator("table .badge").all_text_contents()


def create_key(tab):
    tab.visit("keys")
    tab.press("Create key")
    tab.fill("Alias", "loans")
    tab.fill("Tags", f"team={MARKUP}")
    tab.press("Create")
    tab.see("The key is created.")
    key = conclave("key describe loans")
    assert MARKUP in run("conclave key tags loans")
    return key["arn"]


def ask_for_effect(tab, name):
    tab.fill("Name of the service", name)
    tab.find("checkbox", "alias/loans").check()
    tab.find("checkbox", "GenerateDataKey").uncheck()
    tab.press("Show the effect")


def preview(tab, name):
    tab.visit("access")
    tab.press("Give a service access")
    ask_for_effect(tab, name)
    tab.find("button", "Continue").wait_for()


def create_role(tab, name):
    preview(tab, name)
    assert "allowed Encrypt, Decrypt" in " ".join(tab.find("region", "4. Effect").text_content().split())
    assert_markup_is_text(tab)
    photograph(tab, "give")
    tab.press("Continue")
    tab.see(f"conclave role create {name} --policy service-keys.json")
    tab.press("Create the role")
    tab.find("region", "Credentials").wait_for()


def give_access_offline(tab, arn):
    create_role(tab, "batch")
    tab.press("Create the principal")
    tab.press("Create")
    tab.see("holds the role")
    machine = Path("batch-machine")
    machine.mkdir()
    (machine / "pki").symlink_to(Path("demo/pki").resolve())
    service = Service(machine, read_lines(tab, "Lines for the service"))
    assert service.call() == arn
    tab.press("Take away the role batch")
    tab.confirm()
    tab.see("lacks the role")
    tab.see("Nobody has this access now")
    assert read_badges(tab) == ["would be allowed"] and not tab.page.locator("table .badge.good").count()
    tab.see("Grants to the principal on single keys keep working, unless you remove the principal.")
    photograph(tab, "service-unheld")
    service.assert_refused("AccessDeniedException")
    tab.press("Give it the role batch")
    tab.confirm()
    tab.see("holds the role")
    assert service.call() == arn
    assert read_badges(tab) == ["allowed"] and "Nobody has this access" not in tab.text()
    renew_offline(tab, arn)
    tab.visit("access/service?name=batch")
    tab.press("Remove the principal")
    tab.confirm()
    tab.see("The principal is removed.")
    service.assert_refused("removed")
    service.agent.stop()
    tab.press("Delete the role")
    tab.confirm()
    tab.see("The role is deleted.")
    tab.press("Give a service access")
    ask_for_effect(tab, "batch")
    tab.see("was removed, and its name stays taken")
    ok("without an issuing CA, a service gets access with a certificate of the offline CA, and loses it")


def renew_offline(tab, arn):
    tab.visit("access/principal?name=batch")
    assert not tab.find("button", "Replace the credentials").count()
    photograph(tab, "principal-offline")
    machine = Path("new-machine")
    machine.mkdir()
    (machine / "pki").symlink_to(Path("demo/pki").resolve())
    for lines in read_lines(tab, "New credentials"):
        run(f"bash -ec {shlex.quote(f'cd {machine}; {lines}')}")
    files = {"CONCLAVE_CLIENT_CERT": f"{machine}/batch/batch.pem", "CONCLAVE_CLIENT_KEY": f"{machine}/batch/batch.key"}
    run(f"conclave encrypt --key {arn} --output json", files, "text")
    ok("without an issuing CA, a principal's page offers no token, but lines that make a working certificate")


def choose_more_keys(tab):
    arn = conclave("key create --alias cards")["arn"]
    for alias in ["aaa", "bbb", "zzz"]:
        run(f"conclave alias create alias/{alias} cards")
    name = "alias/aaa, alias/bbb, alias/cards +1"
    create_role(tab, "shipping")
    tab.visit("access")
    tab.press("Give a service access")
    tab.find("checkbox", name).check()
    tab.fill("Name of the service", "shipping")
    tab.find("checkbox", "alias/loans").check()
    tab.find("checkbox", "Decrypt").uncheck()
    tab.page.reload()
    tab.settle()
    assert tab.find("textbox", "Name of the service").input_value() == "shipping"
    chosen = tab.page.locator("label:has(:checked)").all_text_contents()
    assert chosen == [name, "alias/loans", "Encrypt", "GenerateDataKey"], chosen
    tab.press("Show the effect")
    tab.see("The service shipping exists, so your choice is not added to it")
    assert f'"{arn}"' in tab.text() and "kms:Encrypt, kms:GenerateDataKey." in tab.text()
    photograph(tab, "give-existing")
    tab.visit("access/give")
    tab.fill("Part of an alias, or a whole id or ARN", "zzz")
    tab.press("Find")
    tab.find("checkbox", "alias/zzz, alias/aaa, alias/bbb +1").wait_for()
    ok("a key shows several aliases, a choice survives a reload, and an existing service says how to add keys")


def ask_for_token(tab):
    create_role(tab, "loans")
    tab.press("Get the token")
    tab.see("conclave certificate token loans --role loans")
    tab.press("Create and download")
    tab.see("This step waits for another person: 0 of 1")
    photograph(tab, "service-waiting")


def approve(tab):
    tab.see("Waiting for you: 1 request")
    tab.find("link", "Go to the approvals").click()
    tab.press("Review")
    tab.see("Policy loans/service-keys")
    photograph(tab, "token-review")
    tab.confirm()
    tab.see("1 of 1")
    tab.page.close()
    ok("the second person finds the step waiting, and sees what the role allows")


def enrol(tab):
    """Resumes the flow in a new console and a new browser profile."""
    urls = []
    tab.page.on("request", lambda request: urls.append(request.url))
    tab.visit("access?tab=approvals")
    tab.find("link", "Continue").click()
    tab.see("Approved by otto")
    tab.press("Download the token")
    token = tab.download("Create and download").read_text()
    tab.see("It cannot be downloaded again")
    assert not tab.find("button", "Download the token").count() and not tab.find("button", "Get the token").count()
    photograph(tab, "service-token")

    secret = token.partition("-----BEGIN PRIVATE KEY-----\n")[2].splitlines()[1]
    places = [
        tab.page.content(),
        tab.page.url,
        tab.page.evaluate(READ_STORAGE),
        json.dumps([urls, tab.page.context.cookies(), audit("--principal lena --limit 10000")]),
        *(log.read_text(errors="replace") for log in [*Path().glob("*.log"), *Path("demo").rglob("*.log")]),
    ]
    assert len(secret) > 32 and not [place[:200] for place in places if secret in place]
    ok("the token is downloaded once, and is in no page, URL, log or browser storage")

    machine = Path("machine")
    machine.mkdir()
    (machine / "loans.token").write_text(token)
    return Service(machine, read_lines(tab, "Lines for the service"))


def show_principal_and_accounts(tab):
    run(f"conclave principal set-tags loans --tag {shlex.quote(f'team={MARKUP}')}")
    run("conclave key create --alias payroll")
    tab.visit("access")
    tab.find("link", "loans").click()
    tab.find("region", "Keys that it can use").get_by_role("link", name="alias/loans").wait_for()
    tab.settle()
    assert "payroll" not in tab.find("region", "Keys that it can use").inner_text()
    assert "Encrypt" in tab.find("region", "Recent use").inner_text()
    assert all(name in tab.find("region", "Details").inner_text() for name in ["lena", "otto"])
    assert_markup_is_text(tab)
    photograph(tab, "principal")
    for address in ["access/principal", "access/service"]:
        tab.visit(f"{address}?name={MARKUP.replace('=', '%3D')}")
        assert_markup_is_text(tab)
    tab.visit("access?tab=services")
    photograph(tab, "services")
    tab.visit("access?tab=accounts")
    tab.find("cell", "111111111111").wait_for()
    photograph(tab, "accounts")
    tab.page.close()
    ok("the pages of a principal and of the accounts have their facts, and markup stays text")


def revoke(tab, service):
    tab.visit("access/principal?name=loans")
    assert tab.find("button", "Replace the credentials").count() and not tab.find("region", "New credentials").count()
    tab.press("Revoke")
    tab.fill("Reason, for the audit log", "it's in a build log")
    tab.see("--reason 'it'\\''s in a build log'")
    photograph(tab, "revoke")
    tab.confirm()
    tab.find("cell", "revoked").wait_for()
    service.assert_refused("revoked")
    ok("after the lead's revocation, the service's next call fails")


def trust(tab, cluster):
    add_issuer(cluster)
    card = "Or trust a pod or a CI job"
    subject = f"it's $(false) {MARKUP}"
    tab.visit("access/service?name=loans")
    tab.fill("Subject", subject)
    tab.press("Prepare the trust")
    tab.see("--save-change trust.json")
    photograph(tab, "trust")
    sign_trust(cluster, read_lines(tab, card)[:3])
    assert [it["subject"] for it in conclave("role show loans")["trusts"]] == [subject]
    run(f"conclave role trust loans --issuer ci --subject {shlex.quote(subject)} --claim team=a {cluster.share_flags}")
    tab.visit("access/service?name=loans")
    assert_markup_is_text(tab)
    tab.page.get_by_role("row").filter(has_text="team = a").get_by_role("button").click()
    tab.confirm()
    tab.see("The trust is removed.")
    assert [it["claims"] for it in conclave("role show loans")["trusts"]] == [{}]
    tab.settle()
    tab.press("Remove")
    tab.confirm()
    tab.page.get_by_role("dialog").wait_for(state="detached")
    assert conclave("role show loans")["trusts"] == []
    tab.press("Delete the role")
    tab.confirm()
    tab.see("The role is deleted.")
    assert "loans" not in [it["name"] for it in conclave("role list")["roles"]]
    ok("the share holders sign the prepared trust, and the lead removes the trust and the role")


def notice_key_policy(tab, arn):
    roles = [f"arn:aws:iam::000000000000:role/{name}" for name in ["key-administrator", "auditor"]]
    statement = {"Sid": "Staff", "Effect": "Allow", "Principal": {"AWS": roles}, "Action": "kms:*", "Resource": "*"}
    run(f"conclave key policy put {arn}", stdin=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    preview(tab, "reports")
    tab.see("A policy keeps the service away from alias/loans")
    tab.see("key-policy#Staff")
    photograph(tab, "give-blocked")
    ok("the effect names a key policy that would keep the service out")
