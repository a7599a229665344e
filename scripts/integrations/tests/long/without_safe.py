"""Like the short lane, with a real API server, the console, renewed node certificates and a restart of all nodes."""

import json
from pathlib import Path

from integrations.harness import kubernetes
from integrations.harness.cluster import conclave
from integrations.harness.processes import ok, refused, run, wait_for
from integrations.tests.console import browser
from integrations.tests.console.service import in_shell
from integrations.tests.console.session import start_console
from integrations.tests.support.without_safe import (
    HOSTS,
    PLATFORM,
    SIGV4,
    at,
    decrypts,
    do_daily_work,
    list_problems,
    restart_nodes,
    start_cluster,
    start_pod,
)

NEEDS = [*kubernetes.PROGRAMS, *browser.PROGRAMS]
WIDE_FONT = """() => { document.documentElement.style.letterSpacing = "2px"; }"""


def main():
    api = kubernetes.ApiServer()
    api.start()
    role = "--clusterrole system:service-account-issuer-discovery --group system:unauthenticated"
    run(f"kubectl create clusterrolebinding public-keys {role}")
    run("kubectl create namespace pay")
    run("kubectl create serviceaccount web -n pay")
    keys = f'keys_url = "{kubernetes.URL}/openid/v1/jwks"\nkeys_ca = "{api.ca}"'
    servers = start_cluster(f'url = "{kubernetes.URL}"\naudience = "conclave-eu"\n{keys}', "2m")
    pod_decrypts = do_daily_work(run("kubectl create token web -n pay --audience conclave-eu"))
    with browser.chromium() as open_tab:
        lead, second = (open_tab(start_console(at(name))) for name in ("cy", "ben"))
        trust_pod(lead, second)
        check_overview(lead)

    wait_for("two renewals", lambda: all(it.output().count("renewed this node's certificate") > 1 for it in servers))
    restart_nodes(servers)
    assert pod_decrypts() == b"4111" and decrypts("m1")
    metrics = run(
        f"curl -s --cacert pki/ca.pem --cert pki/alice.pem --key pki/alice.key https://{HOSTS['n1']}:7400/metrics"
    )
    account = conclave("whoami", at("cy"))["account"]
    assert all(
        f'conclave_quota_{it}_records{{account="{account}",quota="keys"}} 1\n' in metrics for it in ("used", "max")
    )
    run("conclave account update pay --keys-max 10")
    run("conclave backup create --to backups")
    assert list_problems(at("cy")) == set()
    # Nobody has proved a share, on which the way back from the loss of the HSMs rests.
    # The guide's steps leave the key journal off.
    problems = list_problems(PLATFORM["alice"])
    assert problems <= {"share-not-proved", "too-few-operators", "journal-off"}, problems
    ok("all nodes renew their certificates and restart without people")


def trust_pod(lead, second):
    arn = conclave("key describe cards", at("cy"))["arn"]
    lead.visit(f"access/give?key={arn}")
    for name, problem in [("jobs", "names begin with “pay.”"), ("pay.Jobs", "pay.Jobs"), ("pay.jobs", None)]:
        lead.fill("Name of the service", name)
        lead.page.locator(f"[aria-invalid={json.dumps(bool(problem))}]").wait_for()
        if problem:
            lead.see(problem)
    for step in ("Show the effect", "Continue", "Create the role"):
        lead.press(step)
    lead.fill("Subject", "system:serviceaccount:pay:jobs")
    lead.press("Prepare the trust")
    lead.press("Trust this subject")
    lead.confirm()
    lead.see("This step waits for another person")
    lead.page.keyboard.press("Escape")

    second.visit("overview")
    second.find("region", "Waiting approvals").get_by_text("Account pay (").wait_for()
    second.see("Only auditors see the denials.")
    second.press("Review")
    second.page.evaluate(WIDE_FONT)
    second.photograph("approve-trust")
    second.confirm()
    second.see("Approved.")
    lead.visit("overview")
    lead.find("link", "Continue").click()
    lead.press("Trust this subject")
    lead.confirm()
    lead.fill("Image", "registry.example.test/jobs")
    lead.fill("SigV4 listener", SIGV4)
    lead.press("Write the manifest")
    run(in_shell(lead.page.get_by_role("group", name="Start the pod").locator("pre").inner_text()))
    lead.photograph("pod")
    pod = start_pod(mount_volume(json.loads(run("kubectl get pod jobs -n pay -o json"))["spec"]))
    assert pod.encrypt(KeyId=arn, Plaintext=b"x")["KeyId"] == arn
    ok("the console's flow ends with a pod whose variables and files let boto3 encrypt")


def mount_volume(spec):
    """Does the kubelet's part, and returns the variables of the container."""
    [container] = spec["containers"]
    folder = Path(container["volumeMounts"][0]["mountPath"])
    folder.mkdir()
    token, files = (next(iter(source.values())) for source in spec["volumes"][0]["projected"]["sources"])
    create = f"kubectl create token {spec['serviceAccountName']} -n pay --audience {token['audience']}"
    (folder / token["path"]).write_text(run(create))
    for name, text in json.loads(run(f"kubectl get configmap {files['name']} -n pay -o json"))["data"].items():
        (folder / name).write_text(text)
    return {it["name"]: it["value"] for it in container["env"]}


def check_overview(lead):
    refused("conclave decrypt --in card.enc", "AccessDenied", at("ben"))
    lead.visit("overview")
    for service in ("pay.api", "pay:web", "pay:jobs"):
        lead.find("region", "Services").get_by_text(service).wait_for()
    lead.find("region", "Recent denials").get_by_role("row").filter(has_text="pay.ben").get_by_text("cards").wait_for()
    lead.see("1 of 1")
    lead.photograph("team-overview")
    lead.page.evaluate(WIDE_FONT)
    lead.find("region", "Recent denials").get_by_role("row").get_by_role("link").first.click()
    lead.settle()
    lead.photograph("denial-in-a-wide-font")
    ok("the team's overview has its quota, its services and its denials")
