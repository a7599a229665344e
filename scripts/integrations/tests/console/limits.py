"""A principal's page with its limits, its latest alerts and its suspension."""

import re

from integrations.harness.cluster import Cluster, conclave
from integrations.harness.processes import ok, run
from integrations.tests.console.browser import Tab
from integrations.tests.short.limits import limit


def check_limits(tab: Tab, cluster: Cluster) -> None:
    conclave("key create --alias limited")
    allow = {"Effect": "Allow", "Action": "kms:*", "Resource": "*"}
    reader = cluster.create_principal("reader", statements=[allow, limit("Busy", "Alert", 2), limit("Bulk", "Deny", 9)])
    for _ in range(3):
        conclave("data-key limited", reader)
    run("conclave principal suspend reader")

    tab.visit("access/principal?name=reader")
    tab.see("Suspended since")
    tab.settle()
    tab.photograph("principal-limits")
    limits = tab.find("region", "Limits").inner_text()
    assert re.search(r"#Busy\s+Alert\s+3 of 2\s+reached", limits), limits
    assert re.search(r"#Bulk\s+Deny\s+3 of 9", limits), limits
    assert tab.find("region", "Latest alerts").locator("tbody tr").count() == 1
    ok("a principal's page shows its use against each limit, its alerts and its suspension")
