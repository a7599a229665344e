"""The pages of keys in Chromium: the list, the creation, and the changes."""

import re
from pathlib import Path
from typing import Any

from integrations.harness.cluster import conclave
from integrations.harness.processes import ok, run, wait_for
from integrations.tests.console.browser import Tab
from integrations.tests.console.keys import LISTED_KEYS, write_policy

MARKUP = '<img src=x onerror="alert(1)">'
# A tag's name ends at the first "=".
MARKUP_NAME = MARKUP.replace("=", ":")
LIST_ENTRIES_MAX = 3
# The directory of the node's scheduled backups.
BACKUPS = Path("backups")
# The server performs the next creation, but the page gets no response.
LOSE_RESPONSE = """() => {
  const real = window.fetch;
  window.fetch = async (path, options) => {
    const response = await real(path, options);
    if (path !== "/api/keys/create") return response;
    window.fetch = real;
    await response.text();
    throw new TypeError("lost");
  };
}"""


def get_dialog(tab: Tab) -> Any:
    return tab.page.get_by_role("dialog")


def open_dialog(tab: Tab, button: str, values: dict[str, str] | None = None) -> None:
    tab.press(button)
    for label, text in (values or {}).items():
        if label == "Policy document":
            get_dialog(tab).get_by_text("Key policy", exact=True).click()
        get_dialog(tab).get_by_label(label, exact=True).fill(text)


def finish(tab: Tab, message: str) -> None:
    """Submits the open dialog, and waits for the new view."""
    old_view = tab.page.locator("main > div").element_handle()
    if get_dialog(tab).get_by_label("to confirm").count():
        tab.confirm()
    else:
        get_dialog(tab).get_by_role("button").last.click()
    tab.see(message)
    old_view.wait_for_element_state("hidden")
    tab.settle()


def assert_no_markup(tab: Tab) -> None:
    assert not tab.page.locator("main img, dialog img").count()


def count_keys() -> int:
    return len(conclave("key list --ids-only")["keys"])


def check_key_pages(tab: Tab, grantee: str, approver: dict[str, str]) -> None:
    create_and_change(tab, grantee)
    click_again(tab)
    browse_list(tab)
    await_approval(tab, approver)
    await_journal(tab)
    tab.page.close()


def create_and_change(tab: Tab, grantee: str) -> None:
    tab.visit("keys")
    values = {"Description": MARKUP, "Days between rotations": "90", "Tags": f"team = cards\n{MARKUP_NAME}={MARKUP}"}
    open_dialog(tab, "Create key", {"Alias": MARKUP, **values, "Policy document": write_policy()})
    get_dialog(tab).get_by_text(f"conclave key create --alias '{MARKUP}'").wait_for()
    tab.press("Create")
    tab.see("An alias consists of")
    assert_no_markup(tab)
    tab.fill("Alias", "cards")
    assert "An alias consists of" not in get_dialog(tab).inner_text()
    get_dialog(tab).get_by_text("conclave key create --alias cards").wait_for()
    tab.photograph("create-key-in-full")
    finish(tab, "The key is created.")
    assert "Rotates every 90 days" in tab.text() and '"Sid": "Roles"' in tab.text()
    assert tab.text().count(MARKUP) == 2 and MARKUP_NAME in tab.find("region", "Tags").inner_text()
    assert_no_markup(tab)
    ok("a key is created with tags, rotation and a policy, and markup in the form stays text")

    open_dialog(tab, "Add or change tags", {"Tags": "team=loans"})
    finish(tab, "The tags are saved.")
    open_dialog(tab, f"Remove the tag {MARKUP_NAME}")
    assert MARKUP in get_dialog(tab).inner_text()
    assert_no_markup(tab)
    finish(tab, "The tag is removed.")
    open_dialog(tab, "Edit the description", {"Description": "Card numbers in transit"})
    finish(tab, "The description is saved.")
    open_dialog(tab, "Set the rotation", {"Days between rotations": ""})
    finish(tab, "The rotation is saved.")
    assert "Automatic rotation is off." in tab.text()
    run("conclave key create --alias cards-next")
    open_dialog(tab, "Add an alias", {"Alias": "cards-old"})
    finish(tab, "The alias is added.")
    open_dialog(tab, "Move an alias here", {"Alias": "cards-next"})
    finish(tab, "The alias is moved.")
    open_dialog(tab, "Remove alias/cards-old")
    finish(tab, "The alias is removed.")
    key = conclave("key describe cards")
    assert key["tags"] == [{"key": "team", "value": "loans"}] and key["description"] == "Card numbers in transit"
    assert key["aliases"] == ["alias/cards", "alias/cards-next"]
    ok("tags, the description, the rotation and aliases change on the key's page")

    assert tab.page.locator("h1").inner_text() == "alias/cards, alias/cards-next"
    tab.visit("audit?resource=alias/cards&action=CreateAlias")
    rows = tab.page.locator("tbody tr").all_inner_texts()
    named = [sorted(re.findall(r"alias/[\w-]+", row)) for row in rows]
    assert ["alias/cards", "alias/cards-next", "alias/cards-old"] in named, rows
    run("conclave alias create alias/cards-new cards")
    tab.visit("audit?resource=alias/cards&action=CreateAlias")
    newest = tab.page.locator("tbody tr").first.inner_text()
    assert sorted(re.findall(r"alias/[\w-]+", newest)) == ["alias/cards", "alias/cards-new", "alias/cards-next"], newest
    tab.visit(f"keys/show?key={key['key_id']}")
    ok("titles and audit rows have all aliases of a key, and none twice")

    open_dialog(tab, "Create a grant", {"Grantee": grantee})
    tab.find("checkbox", "Decrypt").check()
    assert not tab.find("checkbox", "Sign").count()
    tab.find("combobox", "Encryption context").select_option("subset")
    tab.fill("Pairs", f"tenant={MARKUP}")
    get_dialog(tab).get_by_text("--operation Decrypt --context-subset").wait_for()
    tab.photograph("create-grant")
    finish(tab, "The grant is created.")
    [grant] = conclave("grant list cards")["grants"]
    assert (grant["operations"], grant["context_subset"]) == (["Decrypt"], {"tenant": MARKUP})
    assert MARKUP in tab.find("region", "Grants").inner_text()
    assert_no_markup(tab)
    tab.photograph("key-with-grant")
    open_dialog(tab, f"Revoke {grant['grant_id'][:8]}")
    finish(tab, "The grant is revoked.")
    assert not conclave("grant list cards")["grants"]
    ok("a grant is created and revoked")


def click_again(tab: Tab) -> None:
    before = count_keys()
    tab.visit("keys")
    tab.page.evaluate(LOSE_RESPONSE)
    open_dialog(tab, "Create key")
    tab.press("Create")
    tab.see("The console does not answer")
    for text in ["An edit", ""]:
        tab.fill("Description", text)
    assert "The console does not answer" in get_dialog(tab).inner_text()
    assert count_keys() == before + 1
    tab.find("button", "Create").evaluate("(button) => { button.click(); button.click(); }")
    tab.see("Who can use this key")
    tab.settle()
    assert count_keys() == before + 1
    ok("more clicks after a lost response create no second key")


def browse_list(tab: Tab) -> None:
    def read_aliases() -> list[str]:
        tab.settle()
        return list(tab.page.locator("tbody td:first-child a").all_inner_texts())

    def follow(action: Any) -> list[str]:
        old_view = tab.page.locator("main > div").element_handle()
        action()
        old_view.wait_for_element_state("hidden")
        return read_aliases()

    for number in range(LISTED_KEYS):
        run(f"conclave key create --alias shop-{number:02} --tag team=shop --description 'Orders of tenant {number}'")
    newest = [f"alias/shop-{number:02}" for number in reversed(range(LISTED_KEYS))]
    total = count_keys()
    tab.visit("keys")
    size = conclave("audit status")["size"]
    tab.page.reload()
    tab.see(f"{total} keys")
    aliases = read_aliases()
    assert aliases == sorted(aliases) and conclave("audit status")["size"] - size <= LIST_ENTRIES_MAX
    ok(f"the first page is sorted, has the total, and adds at most {LIST_ENTRIES_MAX} audit entries")

    tab.fill("Has the tag", "team = shop")
    for label, choice in [("State", "Enabled"), ("Last use", "not-30d"), ("Order", "newest")]:
        tab.find("combobox", label).select_option(choice)
    first = follow(lambda: tab.press("Find"))
    assert f"{LISTED_KEYS} matching keys" in tab.text() and "conclave key list --sort created --reverse" in tab.text()
    tab.photograph("filtered-keys")
    second = follow(tab.find("link", "Next page").click)
    assert second and first + second == newest
    tab.page.reload()
    assert read_aliases() == second and tab.find("combobox", "Order").input_value() == "newest"
    assert follow(tab.page.go_back) == first
    for label in ["Search", "Has the tag"]:
        tab.fill(label, MARKUP)
    assert not follow(lambda: tab.press("Find")) and f"--alias-contains '{MARKUP}'" in tab.text()
    assert_no_markup(tab)
    ok("filters, the order and the page are in the address, and markup in a search stays text")


def await_approval(tab: Tab, approver: dict[str, str]) -> None:
    rule = {"Action": "kms:EnableKeyRotation", "Condition": {"NumericLessThan": {"conclave:Approvals": 1}}}
    tab.visit("keys")
    values = {"Days between rotations": "90"}
    open_dialog(tab, "Create key", {"Alias": "guarded", **values, "Policy document": write_policy(rule)})
    finish(tab, "The key exists, but")
    tab.photograph("created-without-rotation")
    [request] = re.findall(r"conclave approval approve ([0-9a-f]{32})", get_dialog(tab).inner_text())
    tab.press("Close")
    assert "Automatic rotation is off." in tab.text()
    open_dialog(tab, "Set the rotation", values)
    tab.press("Save")
    tab.see("This step waits for another person")
    run(f"conclave approval approve {request} --yes", approver)
    finish(tab, "The rotation is saved.")
    assert "Rotates every 90 days" in tab.text()
    ok("a rotation that needs an approval leaves a created key with a warning, and completes after the approval")


def await_journal(tab: Tab) -> None:
    run("conclave backup journal set require")
    wait_for("the journal's first backup", lambda: conclave("backup journal status")["all_saved"])
    # With a file in the place of its directory, the journal saves nothing.
    moved = BACKUPS.rename("moved-backups")
    BACKUPS.touch()
    tab.visit("keys")
    open_dialog(tab, "Create key", {"Alias": "unsaved", "Days between rotations": "90"})
    tab.find("combobox", "Replicas").select_option("allowed")
    finish(tab, "The key is created.")
    assert "This key cannot be used yet" in tab.text() and "Rotates every 90 days" in tab.text()
    assert tab.find("button", "Disable").count() and not tab.find("button", "Rotate").count()
    assert "not confirmed the replica" not in tab.text() and not tab.find("button", "Replicate").count()
    tab.photograph("key-creating")
    tab.visit("keys?state=Creating")
    assert "1 matching key" in tab.text() and "alias/unsaved" in tab.text()
    BACKUPS.unlink()
    moved.rename(BACKUPS)
    wait_for("the journal to save the key", lambda: conclave("key describe unsaved")["state"] == "Enabled")
    tab.visit("keys/show?key=alias/unsaved")
    assert "cannot be used yet" not in tab.text() and tab.find("button", "Rotate").count()
    ok("a key that waits for the journal gets its rotation, and its page says why it cannot be used")


def replicate(tab: Tab, domain: str) -> str:
    """Creates a multi-region key with a replica in `domain`, and returns its id."""
    tab.visit("keys")
    open_dialog(tab, "Create key", {"Alias": "orders"})
    tab.find("combobox", "Replicas").select_option("allowed")
    finish(tab, "The key is created.")
    open_dialog(tab, "Replicate", {"Description": "A copy", "Tags": "copy=yes"})
    tab.find("combobox", "To").select_option(domain)
    get_dialog(tab).get_by_text(f"--to {domain} --description 'A copy' --tag copy=yes").wait_for()
    tab.photograph("replicate")
    finish(tab, "The replica is created.")
    assert tab.find("region", "Replicas").locator("tbody tr").count() == 2
    return str(tab.page.url.partition("key=")[2])
