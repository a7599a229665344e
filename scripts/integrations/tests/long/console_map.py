"""The console's map while nodes, a region and a linked domain are lost. screens/console.png is the README's picture."""

import json
import os
import re
import signal
import time
from pathlib import Path

from integrations.harness.cluster import Cluster, conclave
from integrations.harness.processes import Server, attempt, listens, ok, run, wait_for
from integrations.tests.console import browser
from integrations.tests.console.key_pages import replicate
from integrations.tests.console.session import LINK, start_console

NEEDS = browser.PROGRAMS
# The console's promise to an operator who watches the map.
FAILOVER_SECS_MAX = 3
CARD_GAP_PX = 13


def main():
    with browser.chromium() as open_tab:
        lose_linked_domain(open_tab)
        regions = "frankfurt,frankfurt,dublin,dublin,stockholm"
        backups = f'[backup]\nto = "{Path("backups").resolve()}"\n'
        cluster = Cluster(f"--domain-name eu --regions {regions} --zones a,b,a,b,a --survive region", backups)
        run("conclave backup journal set require")
        wait_for("the journal's first backup", lambda: conclave("backup journal status")["all_saved"])
        tab = open_tab(start_console(flags="--timeout 10"))
        run("conclave backup create --to backups")
        run_drill(tab)
        open_report(tab)
        backup = conclave("backup create --to backups")["id"]
        for share in cluster.shares:
            run(f"conclave operator prove --share-file {share}")
        tab.visit("drills")
        rows = tab.find("region", "Backups").locator("tbody tr")
        assert rows.count() >= 2 and rows.filter(has_text=backup).count() == 1
        tab.photograph("drills")
        kill_leader(tab, cluster)
        open_node(tab)
        lose_region_and_quorum(tab, cluster)


def lose_linked_domain(open_tab):
    dev = Server("linked", "conclave dev --domains eu,us --nodes 1 --dir linked --console")
    dev.wait_until(lambda: "ready" in dev.output().splitlines())
    tab = open_tab(LINK.search(dev.output())[0])
    tab.find("group", "Link to us").get_by_text("active").wait_for()
    tab.page.locator("main .badge.bad").first.wait_for(state="detached")
    tab.photograph("domains")
    key = replicate(tab, "us")
    with tab.page.expect_navigation():
        tab.find("combobox", "Domain").select_option("us")
    tab.settle()
    tab.visit(f"keys/show?key={key}")
    assert ":us:" in tab.page.locator("main header").first.inner_text()
    assert tab.find("region", "Replicas").locator("tbody tr").count() == 2
    assert "A copy" in tab.text() and "copy" in tab.find("region", "Tags").inner_text()
    assert not any(tab.find("button", name).count() for name in ["Replicate", "Rotate", "Set the rotation"])
    ok("a key is replicated from its page, and the replica's page offers nothing that only a primary can do")
    tab.photograph("replica")
    tab.visit("keys?used=not-30d")
    tab.see("The last use counts only this domain")
    tab.visit("overview")
    os.kill(json.loads(Path("linked/eu/cluster.json").read_text())["nodes"][0]["pid"], signal.SIGKILL)
    tab.find("group", "Link to eu").get_by_text("broken", exact=True).wait_for()
    tab.see("no status")
    tab.photograph("lost-domain")
    dev.stop(signal.SIGKILL)
    wait_for("the end of the console", lambda: not listens(int(tab.origin.rpartition(":")[2])))
    tab.see("The console does not answer")
    tab.page.close()
    ok("the map shows two domains and a broken link, and the console ends with dev")


def start_drill(tab, fault):
    tab.visit("drills")
    tab.page.get_by_label("Take away").select_option(fault)
    tab.press("Run the preflight")
    tab.settle()
    tab.photograph("preflight")
    tab.press("Start the drill")
    tab.confirm()


def run_drill(tab):
    start_drill(tab, "region dublin")
    tab.find("group", "Region dublin").get_by_text("region lost").wait_for()
    tab.see("drill on n3, n4")
    tab.see("Verdict:")
    [drill] = conclave("drill list")["drills"]
    assert (drill["kind"], drill["principal"], drill["lost_writes"]) == ("region", "dev", 0), drill
    [report] = Path().glob(f"drill-*-{drill['id']}.json")
    assert drill["verdict"] == "succeeded", json.loads(report.read_text())["findings"]
    tab.see("Verdict: succeeded")
    ok("a drill starts from the page, shows on the map, and leaves its report")

    start_drill(tab, "node n5")
    tab.see("drill on n5")
    tab.press("Abort the drill")
    tab.see("Verdict: interrupted")
    ok("a drill is aborted from the page")


def open_report(tab):
    drill = conclave("drill list")["drills"][0]
    [file] = Path().glob(f"drill-*-{drill['id']}.json")
    tab.visit("drills")
    tab.page.get_by_role("row").filter(has_text="region").get_by_role("link", name="Open").click()
    tab.see("matches the recorded digest")
    assert "Verdict: succeeded" in tab.text() and tab.find("img", "Latency during the drill").count()
    tab.photograph("drill-report")

    Path("original.json").write_bytes(file.read_bytes())
    file.write_text(file.read_text().replace("succeeded", "failed"))
    tab.visit(f"drills/report?id={drill['id']}")
    assert "does not have the recorded digest" in tab.text() and "Verdict: " not in tab.text()
    file.unlink()
    tab.visit(f"drills/report?id={drill['id']}")
    tab.see("has no report of this drill")
    tab.photograph("drill-without-report")
    tab.page.get_by_label("Open the report from a file").set_input_files("original.json")
    tab.see("matches the recorded digest")
    ok("a drill's report opens from its row or from a chosen file, and a changed report does not")


def open_node(tab):
    link = tab.find("link", "n2")
    link.focus()
    for _ in range(4):
        run("conclave random --bytes 8 --output json")
        tab.page.wait_for_event("response")
    tab.page.keyboard.press("Enter")
    tab.find("region", "State").get_by_text("frankfurt").wait_for()
    commands = tab.find("region", "Only on the command line")
    run(commands.get_by_text("conclave node drain").inner_text())
    tab.find("region", "Findings").get_by_text("n2 is drained").wait_for()
    tab.photograph("drained-node")
    run(commands.get_by_text("conclave node undrain").inner_text())
    tab.find("region", "Findings").get_by_text("n2 is drained").wait_for(state="detached")
    tab.visit("overview")
    ok("a link in the live map keeps the focus, and the commands on the node's page work")


def kill_leader(tab, cluster):
    tab.visit("overview")
    leader = cluster.leader()
    box = f'[aria-label="Node {leader.name}"]'
    tab.page.locator(f"{box} .leader").wait_for()
    began = time.monotonic()
    cluster.kill(leader)
    successor = tab.page.locator(f".regions:has({box}.bad) .node:has(.leader) strong").inner_text()
    seconds = time.monotonic() - began
    assert successor == cluster.leader().name != leader.name
    assert seconds < FAILOVER_SECS_MAX, seconds
    ok(f"the map shows the killed leader and its successor after {seconds:.1f} s")
    events = tab.find("region", "Recent events").get_by_role("listitem")
    for kind, text in [("lost", f"with {leader.name}"), ("elected", successor)]:
        newest = events.filter(has=tab.page.locator(".badge", has_text=kind)).first
        newest.filter(has_text=text).wait_for()
    traffic = tab.find("region", "Traffic")
    assert traffic.get_by_role("img", name=re.compile(r"^Requests: [1-9]")).locator("rect.info").count()
    assert traffic.get_by_role("img", name=re.compile(r"^Latency: .* ms")).count()
    tab.photograph("traffic")
    ok("the overview shows the traffic of the drills, the lost leader and the election")
    cluster.restart(leader)
    tab.see("5 of 5")


def lose_region_and_quorum(tab, cluster):
    for node in cluster.nodes[:2]:
        cluster.kill(node)
    tab.page.locator(".regions:has(.lost) .leader").wait_for()
    tab.see("No further voter may stop")
    run("conclave random --bytes 8 --output json")
    for problem in json.loads(attempt("conclave doctor --output json").stdout)["problems"]:
        tab.see(problem["next_step"].replace("`", ""))
        tab.see(problem["runbook"])
    tab.photograph("lost-region")
    findings = tab.find("region", "Findings").bounding_box()
    tab.page.set_viewport_size({"width": 1280, "height": round(findings["y"] + findings["height"]) + CARD_GAP_PX})
    tab.page.screenshot(path="screens/console.png")
    ok("the overview shows the lost region, with the next steps of doctor")

    run(f"conclave operator seal --endpoints https://{cluster.nodes[2].api}")
    tab.find("group", "Node n3").get_by_text("sealed", exact=True).wait_for()
    tab.see("The cluster has no quorum")
    tab.photograph("no-quorum")
    tab.visit("keys")
    tab.see("The cluster does not answer, or has no quorum")
    tab.photograph("keys-without-quorum")
    ok("the page says that the cluster has no quorum")

    tab.visit("overview")
    for node in cluster.nodes[2:]:
        cluster.kill(node)
    Server("n3", f"conclave server --config {cluster.nodes[2].config}")
    tab.see("No node has proved to be open")
    tab.find("group", "Node n3").get_by_text("sealed", exact=True).wait_for()
    ok("the page marks the status from a sealed node as unproven")
