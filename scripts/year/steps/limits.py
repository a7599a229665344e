"""A stolen credential meets a limit, as in docs/guides/limits.md."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial

from lib.harness.client import policy
from year.clients.load import wait_for_verdict
from year.clients.protocol import Answer, ask
from year.clients.rights import MESSAGE
from year.deployment.setup import limit_uses
from year.history import Verdict
from year.judge.promises import Promise, require
from year.steps.context import Context

USES_MAX = 12
REFUSAL = "allows no further use"


def exhaust_limit(context: Context) -> str:
    """A new principal encrypts at all serving nodes at once, until each refuses. Returns the principal."""
    eu = context.eu
    name = context.rights.new_name("limited")
    allow = {"Effect": "Allow", "Action": "kms:Encrypt"}
    eu.admin.write(f"{name}.json", policy(allow, limit_uses("Bulk", "Deny", USES_MAX)))
    eu.admin.call(f"role create {name} --policy {name}.json")
    eu.create_principal(name, name)

    def count_successes(node: str) -> int:
        successes = 0
        while successes <= USES_MAX and _encrypt(context, name, node).verdict == Verdict.OK:
            successes += 1
        return successes

    with ThreadPoolExecutor(len(eu.serving)) as pool:
        successes = sum(pool.map(count_successes, eu.serving))
    # A use whose answer is lost counts too, so the callers may see fewer.
    if successes > USES_MAX:
        require(Promise.LIMITS, [f"{name} has {successes} uses under a limit of {USES_MAX}"])
    check_exhausted(context, name)
    context.note(f"{name} is refused after {successes} uses")
    return name


def check_exhausted(context: Context, name: str) -> None:
    """The count is at the limit, and each serving node refuses for that reason."""
    counts = [it["uses"] for it in context.eu.admin.call(f"principal list --limits-of {name}")["limits"]]
    if counts != [USES_MAX]:
        require(Promise.LIMITS, [f"{name} has the counts {counts} under a limit of {USES_MAX}"])
    for node in context.eu.serving:
        answer = _encrypt(context, name, node)
        if answer.verdict != Verdict.REFUSED or REFUSAL not in answer.value:
            require(Promise.LIMITS, [f"{node} does not refuse {name} for its limit: {answer.value}"])


def _encrypt(context: Context, name: str, node: str) -> Answer:
    use = context.rights.running(name, f"encrypt {context.deployment.keys['invoices']} --in {MESSAGE}")
    attempt = partial(ask, partial(use, node))
    return wait_for_verdict(f"an answer of {node} for {name}", attempt, Verdict.OK, Verdict.REFUSED)
