"""A real kube-apiserver keeps its Secrets under a Conclave key, from the guide. Most of the time is waiting."""

import itertools
import os
import shlex
import shutil
import time
from base64 import b64decode
from pathlib import Path

import yaml
from integrations.harness import kubernetes
from integrations.harness.cluster import Cluster, audit, conclave
from integrations.harness.guide import Guide
from integrations.harness.processes import REPOSITORY, Server, listens, ok, run, wait_for

from lib.harness.client import encode

TOO_OLD = "kube-apiserver@1.31"
NEEDS = [*kubernetes.PROGRAMS, TOO_OLD]
# The oldest version that the guide allows.
AGAIN_WITH = ["kube-apiserver@1.32"]
ENCRYPTION = "--encryption-provider-config encryption.yaml"
SECRETS = "/api/v1/namespaces/default/secrets"
PASSWORD = "hunter2"
CHECK_INTERVAL_SECS = 60
PAUSE_SECS = 3


class Secrets:
    def __init__(self, api):
        self.api, self.numbers = api, itertools.count()

    def try_create(self):
        body = {"metadata": {"name": f"s{next(self.numbers)}"}, "stringData": {"password": PASSWORD}}
        return self.api.call("POST", SECRETS, body)

    def create(self):
        response = self.try_create()
        assert response.status == 201, response.body
        return response.json()["metadata"]["name"]

    def are_readable(self, *names):
        responses = [self.api.call("GET", f"{SECRETS}/{name}") for name in names]
        return all(r.status == 200 and b64decode(r.json()["data"]["password"]).decode() == PASSWORD for r in responses)


def stored(name):
    return run(f"etcdctl get /registry/secrets/default/{name} --print-value-only")


def last_log_line():
    """The log also has lines about Conclave's nodes."""
    return [line for line in Path("agent.log").read_text().splitlines() if "kubernetes" in line][-1]


def main():
    cluster, api = Cluster(), kubernetes.ApiServer()
    secrets = Secrets(api)
    with Guide("docs/integrations/kubernetes-secrets.md") as guide:
        guide.leave_to("scripts/packaging/tests/lifecycle", "Run the provider as a service")
        began = time.monotonic()
        names = check_encryption(guide, api, secrets)
        names += check_rotation(guide, api, secrets, names)
        check_audit_volume(began)

        cluster.kill(cluster.leader())
        api.start(ENCRYPTION)
        assert secrets.are_readable(*names, secrets.create())
        ok("after the loss of Conclave's leader, a restarted API server reads and writes")

        guide.shell("kill $AGENT; wait $AGENT")
        start_static_pod(guide, cluster)
    check_disabled_key(api, secrets, names)


def check_encryption(guide, api, secrets):
    api.start(program=TOO_OLD)
    names = [secrets.create(), "database"]
    assert PASSWORD in stored(names[0])
    guide.follow("Create the key and the principal", "Start the provider", "Configure the API server")
    api.start(ENCRYPTION, probe="/livez/ping", program=TOO_OLD)
    wait_for("the cause in the log", lambda: "kube-apiserver before 1.32" in last_log_line())
    assert secrets.try_create().status == 500
    ok(f"with 1.31, no Secret is written, and the log ends with: {last_log_line()}")

    api.start(ENCRYPTION)
    assert "healthy" in last_log_line()
    ok(f"after an upgrade to {api.call('GET', '/version').json()['gitVersion']}, the log says healthy")
    guide.follow("Encrypt the existing Secrets")
    for value in map(stored, names):
        assert value.startswith("k8s:enc:kms:v2:conclave:")
        assert PASSWORD not in value and encode(PASSWORD.encode()) not in value
    ok("a new Secret and a formerly clear Secret are unreadable in etcd")

    run("sed -i /identity/d encryption.yaml")
    api.start(ENCRYPTION)
    assert secrets.are_readable(*names)
    ok("a restarted API server reads both")
    return names


def check_rotation(guide, api, secrets, names):
    key = conclave("key describe alias/kubernetes")["key_id"]
    guide.follow("Rotate the key")
    began = time.monotonic()
    wait_for("a seed under version 2", lambda: f"{key}/v2" in stored(secrets.create()), PAUSE_SECS)
    ok(f"the running API server notices the rotation after {time.monotonic() - began:.0f} s")

    run("kubectl replace -f -", stdin=run(f"kubectl get secret {names[0]} -o json"))
    assert f"{key}/v2" in stored(names[0]) and f"{key}/v1" in stored(names[1])
    new = secrets.create()
    api.start(ENCRYPTION)
    assert secrets.are_readable(*names, new)
    ok("`kubectl replace` moves a Secret to version 2, and a restarted API server reads both versions")
    return [new]


def check_audit_volume(began):
    entries = audit("--principal kubernetes --action Encrypt")
    checks = sum("health-check" in str(entry["encryption_context"]) for entry in entries)
    elapsed_secs = time.monotonic() - began
    assert 1 <= checks <= 1 + elapsed_secs / CHECK_INTERVAL_SECS, checks
    ok(f"the audit log has {checks} health checks for {elapsed_secs:.0f} s")


def start_static_pod(guide, cluster):
    """Runs the pod's command without capabilities, with a folder of the lane in place of /etc/kubernetes."""
    folder = os.path.abspath("etc")
    os.makedirs(f"{folder}/manifests")
    shutil.copy(cluster.ca, ".")
    shutil.copy(REPOSITORY / "scripts/packaging/files/conclave-kubernetes.yaml", ".")
    guide.replace("/etc/kubernetes", folder)
    guide.follow("Run the provider as a static pod")
    text = Path(f"{folder}/manifests/conclave-kubernetes.yaml").read_text()

    # The kubelet registers a static pod as a mirror pod, which must not refer to any other object.
    mirror = yaml.safe_load(text)
    mirror["metadata"]["annotations"] = {"kubernetes.io/config.mirror": "test"}
    mirror["spec"]["nodeName"] = "control-plane"
    run("kubectl create --validate=strict --warnings-as-errors -f -", stdin=yaml.safe_dump(mirror))

    spec = yaml.safe_load(text.replace("/etc/kubernetes", folder))["spec"]
    (container,) = spec["containers"]
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    assert mounts == {volume["name"]: volume["hostPath"]["path"] for volume in spec["volumes"]}
    variables = [f"{variable['name']}={variable['value']}" for variable in container["env"]]
    command = shlex.join(["env", "-i", *variables, "bin/conclave", *container["args"]])
    pod = Server("pod", f"setpriv --no-new-privs --bounding-set -all {command}")
    pod.wait_until(lambda: listens(f"{mounts['socket']}/kms.sock"))
    ok("the API server accepts the static pod, whose command is the provider from now on")


def check_disabled_key(api, secrets, names):
    run("conclave key disable alias/kubernetes")
    began = time.monotonic()
    wait_for("a failed /readyz", lambda: api.call("GET", "/readyz").status == 500, PAUSE_SECS)
    wait_for("a failed write", lambda: secrets.try_create().status == 500, PAUSE_SECS)
    probes = ("/healthz", "/livez", "/readyz?exclude=kms-providers")
    assert [api.call("GET", probe).status for probe in probes] == [500, 200, 200]
    assert secrets.are_readable(*names)
    assert "disabled" in Path("pod.log").read_text()
    ok(
        f"with the key disabled, the running API server reads on, and stops writing after {time.monotonic() - began:.0f} s"
    )

    api.start(ENCRYPTION, probe="/livez/ping")
    for name in names:
        response = api.call("GET", f"{SECRETS}/{name}")
        assert response.status == 500 and b"got unexpected nil transformer" in response.body, response.body
    assert b"DisabledException" in api.call("GET", "/readyz/kms-providers").body
    ok("with the key disabled, a restarted API server reads no Secret, and its probe names the cause")

    run("conclave key enable alias/kubernetes")
    wait_for("reads", lambda: secrets.are_readable(*names), PAUSE_SECS)
    wait_for("writes", lambda: secrets.try_create().status == 201, PAUSE_SECS)
    ok("with the key enabled, the same API server reads and writes again")
