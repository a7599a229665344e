"""Starts three processes from the rendered manifests, without Kubernetes. They open, serve, and reopen after a kill."""

import base64
import copy
import subprocess

from chart import NAMESPACE, NODES, WORK, guide_values, render, run, wait_for
from domains import Application, Client, SealingDomain
from pods import Pod, create_machine, print_logs, publish_names

HOSTS = {node: f"conclave-{node}.{NAMESPACE}.svc" for node in NODES}


def secret(**files):
    return {"data": {name: base64.b64encode(content).decode() for name, content in files.items()}}


def tls_secret(stem):
    return secret(
        **{f"tls.{end}": stem.with_suffix(ours).read_bytes() for end, ours in (("crt", ".pem"), ("key", ".key"))}
    )


def base_values(sealing):
    """The guide's values, with the two CAs."""
    cas = {"tls": WORK / "pki/ca.pem", "seal": WORK / "root/pki/ca.pem"}
    return [guide_values("values.yaml", sealing.placeholders), {key: {"ca": ca.read_text()} for key, ca in cas.items()}]


def create_pod(objects, node):
    """The pod that the StatefulSet of `node` would get."""
    name = f"conclave-{node}"
    spec = objects["StatefulSet", name]["spec"]
    manifest = copy.deepcopy(spec["template"])
    for claim in spec["volumeClaimTemplates"]:
        claim_name = f"{claim['metadata']['name']}-{name}-0"
        objects["PersistentVolumeClaim", claim_name] = {"metadata": {"uid": claim_name}}
        volume = {"name": claim["metadata"]["name"], "persistentVolumeClaim": {"claimName": claim_name}}
        manifest["spec"]["volumes"].append(volume)
    return Pod(f"{name}-0", manifest, lambda *key: objects[key])


def start_pods(objects):
    pods = [create_pod(objects, node) for node in NODES]
    publish_names([found for (kind, _), found in objects.items() if kind == "Service"], pods)
    for pod in pods:
        pod.start()
    wait_for("the startup probes", lambda: all(pod.passes("startup") for pod in pods), 60)
    return pods


def wait_until_ready(pods):
    wait_for("the readiness probes", lambda: all(pod.passes("readiness") for pod in pods), 60)


def main():
    create_machine()
    sealing = SealingDomain()
    run("conclave", "pki", "init", "--cluster", "example", "--dir", WORK / "pki")
    run("conclave", "pki", "issue", "client", "alice", "--dir", WORK / "pki")
    secrets = {}
    for node, host in HOSTS.items():
        run("conclave", "pki", "issue", "node", node, "--host", host, "--dir", WORK / "pki")
        run("conclave", "pki", "issue", "client", f"seal-{node}", "--dir", WORK / "root/pki")
        secrets["Secret", f"conclave-{node}-tls"] = tls_secret(WORK / "pki" / node)
        secrets["Secret", f"conclave-{node}-seal"] = tls_secret(WORK / f"root/pki/seal-{node}")

    pods = start_pods(render(*base_values(sealing)) | secrets)
    assert all(pod.passes("liveness") and not pod.passes("readiness") for pod in pods)
    codes = [run(*pod.exec_prefix(), "conclave", "node", "start-code", stdin=subprocess.DEVNULL) for pod in pods]
    (WORK / "start-code").write_text("".join(codes))
    domain_id = Client(WORK, "alice", HOSTS["n1"]).initialize("eu", HOSTS)
    wait_until_ready(pods)
    application = Application(HOSTS["n1"])
    print("ok  three processes from the manifests open and serve")

    for pod in pods:
        pod.kill()
    wait_until_ready(start_pods(render(*base_values(sealing), {"domainId": domain_id}) | secrets))
    for host in HOSTS.values():
        application.decrypt_at(host)
    print("ok  new pods at new addresses open without people")


if __name__ == "__main__":
    try:
        main()
    except BaseException:
        print_logs()
        raise
