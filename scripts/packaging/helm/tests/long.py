"""Follows docs/guides/kubernetes.md in real pods, from its part about another KMS on.

The hints `do …` of the guide name methods of Reader.
"""

import base64
import concurrent.futures
import itertools
import json
import os
import re
import subprocess
import sys
import threading
import time

import provider
import variants
from chart import (
    CHART,
    GUIDE,
    KMS_HEADING,
    NAMESPACE,
    NODES,
    REPOSITORY,
    WORK,
    fill,
    guide_values,
    refusal,
    run,
    wait_for,
)
from domains import Application, SealingDomain
from kubernetes import api_server, call, complete_cluster, get, is_ready
from machines import shield_real_machine, start_machines
from pods import create_folder_in_memory
from short import HOSTS, tls_secret

sys.path.append(str(REPOSITORY / "scripts/docs"))
from outputs import OutputError, compare
from pages import read_steps
from terminal import BASHRC, CommandError, Terminal

RESTART_PODS = [CHART.parent / "restart-pods", "conclave"]
SERVICE = f"conclave.{NAMESPACE}.svc"
# The reader's machine is outside the cluster, so it cannot resolve the cluster's names.
SHELL = f"mount --bind /dev/null /etc/resolv.conf && cd && exec bash --rcfile {WORK}/bashrc"
ZONES = {node: values["zone"] for node, values in guide_values("values.yaml", {})["nodes"].items()}


def current_pods():
    """The pods that are not about to end, by node."""
    pods = [pod for pod in get("pods")["items"] if "deletionTimestamp" not in pod["metadata"]]
    return {pod["metadata"]["labels"]["app.kubernetes.io/component"]: pod for pod in pods}


def wait_for_all(what, condition):
    def all_pods():
        pods = current_pods()
        return len(pods) == len(NODES) and all(map(condition, pods.values())) and pods

    return wait_for(what, all_pods)


def container(pod):
    return pod["status"].get("containerStatuses", [{}])[0]


def replaced(pods):
    """Whether each node has got a new pod since `pods`."""
    current = current_pods()
    return [current[node]["metadata"]["uid"] != pods[node]["metadata"]["uid"] for node in NODES]


def log_of(node):
    return run("kubectl", "logs", f"conclave-{node}-0")


class Reader:
    def __init__(self, sealing, machines):
        self.sealing = sealing
        self.machines = machines
        self.placeholders = dict(sealing.placeholders) if sealing else {}
        self.application = None
        self.watch = None
        (WORK / "helm").symlink_to(CHART.parent)
        (WORK / "bashrc").write_text(f"{BASHRC}\n. '{REPOSITORY}/scripts/docs/reader.sh'\n")
        self.terminal = Terminal(["unshare", "--mount", "sh", "-c", SHELL])

    def follow(self, step):
        began = time.monotonic()
        if step.action:
            getattr(self, step.action[0])(*step.action[1:])
        else:
            self.type(step)
        print(f"ok  {time.monotonic() - began:5.1f} s  {(step.command or ' '.join(step.action)).splitlines()[0][:100]}")

    def type(self, step):
        shares = [file.read_text().strip() for file in sorted(WORK.glob("shares/operator-share-*"))]
        answers = shares[: step.shown.count("(not shown)")] + re.findall(r"to continue: (.*)", step.shown)
        deadline = time.monotonic() + 120 * step.repeat
        while True:
            output = ""
            try:
                output = self.terminal.run(fill(step.command, self.placeholders), 300, answers)
                assert not any(share in output for share in shares), f"{step.place} shows an operator share"
                # A slow step shows a spinner. A real terminal erases its frames, but the record keeps them.
                output = re.sub(r"[\u2801-\u28ff] [a-z ]+? {2,}", "", output)
                # The terminal records a visible answer, and the pod's terminal echoes it once more.
                return compare(step.shown, re.sub(r"(to continue: (.*)\n)\2\n", r"\1", output))
            except (CommandError, OutputError) as error:
                assert time.monotonic() < deadline, f"{step.place}: {error}\n{output}"
                time.sleep(0.5)

    def replace(self, placeholder, value):
        self.placeholders[placeholder] = value

    def wait_for_pods(self):
        return wait_for_all("the startup probes", lambda pod: container(pod).get("started"))

    def check_serving(self):
        wait_for_all("ready pods", is_ready)
        for host in [*HOSTS.values(), SERVICE]:
            self.application.decrypt_at(host)

    def check_running_cluster(self):
        self.application = Application("localhost")
        self.check_serving()
        print("ok  every node and the Service decrypt")
        zones = {node: self.machines[pod["spec"]["nodeName"]].zone for node, pod in current_pods().items()}
        assert zones == ZONES, zones
        print("ok  each pod runs on the machine in its zone")
        self.check_no_share_is_stored()
        self._check_kill()
        self._check_sealed_pod_stops_the_restart()
        self._check_new_certificate()

    def check_no_share_is_stored(self):
        stored = [base64.b64decode(text) for item in get("secrets")["items"] for text in item["data"].values()]
        stored.append(run("kubectl", "get", "configmaps,statefulsets,pods", "--output", "json").encode())
        stored.append(run("helm", "get", "all", "conclave").encode())
        files = [file for machine in self.machines.values() for file in machine.pod_files()]
        assert {"tls.key", "start-code", "0.log"} <= {file.name for file in files}
        stored += [file.read_bytes() for file in [*files, *WORK.glob("disks/**/*")] if file.is_file()]
        shares = [file.read_bytes().strip() for file in WORK.glob("shares/operator-share-*")]
        assert len(shares) == 5 and not any(share in content for share in shares for content in stored)
        provider.check_encrypted(f"{NAMESPACE}/conclave-n1-tls", b"PRIVATE KEY")
        print("ok  no object, volume or log has an operator share, and etcd has no clear TLS key")

    def _check_kill(self):
        for pod in current_pods().values():
            assert container(pod)["restartCount"] == 0, pod["status"]
            self.machines[pod["spec"]["nodeName"]].kill(pod)
        wait_for_all("new processes", lambda pod: container(pod)["restartCount"] == 1)
        self.check_serving()
        print("ok  after a kill of all processes, the nodes open without people")

    def _check_sealed_pod_stops_the_restart(self):
        self.sealing.allow("n1", ["kms:Encrypt"])
        self.terminal.run("deploy --set-string podAnnotations.restart=1")
        pods = current_pods()
        assert "conclave-n1-0 to be ready" in refusal(*RESTART_PODS, env=os.environ | {"WAIT_SECONDS": "15"})
        self.wait_for_pods()
        wait_for("the refusal of the KMS", lambda: "AccessDenied" in log_of("n1"))
        sealed = current_pods()["n1"]
        assert replaced(pods) == [True, False, False] and not is_ready(sealed)
        assert call("GET", "pods/conclave-n1-0:7402/proxy/health")[0] == 200
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "conclave-n2-0"}}
        status, text = call("POST", "pods/conclave-n2-0/eviction", eviction)
        assert status == 429 and "disruption budget" in text, text
        self.application.decrypt_at(SERVICE)
        self.sealing.allow("n1")
        run(*RESTART_PODS)
        assert all(replaced(pods))
        assert container(current_pods()["n1"])["containerID"] == container(sealed)["containerID"]
        print("ok  a sealed pod stays alive, and stops the restart and every eviction until it opens")

    def _check_new_certificate(self):
        hosts = [f"--host={host}" for host in (HOSTS["n2"], SERVICE, "localhost")]
        run("conclave", "pki", "issue", "node", "n2", *hosts, "--dir", WORK / "pki", "--out", WORK / "renewed")
        before = container(current_pods()["n2"])["containerID"]
        assert call("PATCH", "secrets/conclave-n2-tls", tls_secret(WORK / "renewed/n2"))[0] == 200
        wait_for("the new certificate", lambda: "TLS files replaced" in log_of("n2"))
        self.check_serving()
        assert container(current_pods()["n2"])["containerID"] == before
        print("ok  a node loads a changed Secret without a restart")

    def watch_upgrade(self):
        self.watch = Watch(self.application)

    def check_upgrade(self):
        ready_counts = self.watch.stop()
        assert all(replaced(self.watch.pods)) and min(ready_counts) == 2, ready_counts
        pods = current_pods()
        assert all(pod["spec"]["containers"][0]["image"].endswith(":next") for pod in pods.values())
        run(*RESTART_PODS)
        assert not any(replaced(pods)), "the script restarts pods that are up to date"
        self.check_serving()
        print(f"ok  a rolling restart keeps two nodes ready, and all {len(ready_counts)} calls to the Service succeed")

    def check_drills(self):
        reports = {it["kind"]: it for it in (json.loads(file.read_text()) for file in WORK.glob("reports/*.json"))}
        assert {kind: it["verdict"] for kind, it in reports.items()} == {"leader": "succeeded", "restore": "succeeded"}
        (target,) = reports["leader"]["targets"]
        assert target["fault"] == "stop" and "drill: this node starts again" in log_of(target["name"])
        assert reports["leader"]["lost_writes"] == 0 < reports["leader"]["acknowledged_writes"]
        assert all(container(pod)["restartCount"] == 0 for pod in current_pods().values())
        self.check_serving()


class Watch:
    """Decrypts at the Service again and again, and counts the ready pods after each call."""

    def __init__(self, application):
        self.pods = current_pods()
        self.done = threading.Event()
        self.counts = concurrent.futures.ThreadPoolExecutor().submit(self._run, application)

    def stop(self):
        self.done.set()
        return self.counts.result()

    def _run(self, application):
        counts = []
        while threading.main_thread().is_alive() and not self.done.wait(0.2):
            application.decrypt_at(SERVICE)
            counts.append(sum(map(is_ready, current_pods().values())))
        return counts


def main(machines):
    shield_real_machine()
    create_folder_in_memory("kubernetes")
    os.chdir(WORK / "kubernetes")
    api_server()
    sealing = SealingDomain()
    machines |= start_machines(ZONES.values())
    provider.start_encrypting_api_server(sealing, next(iter(machines.values())))
    complete_cluster(machines)
    reader = Reader(sealing, machines)
    for step in itertools.dropwhile(lambda step: step.heading != KMS_HEADING, read_steps(REPOSITORY, GUIDE)):
        reader.follow(step)
    secrets = {("Secret", item["metadata"]["name"]): item for item in get("secrets")["items"]}
    variants.check_configurations(sealing, secrets)
    variants.validate_at_api_server(sealing)


def print_evidence(machines):
    logs = [*WORK.glob("kubernetes/*.log"), *WORK.glob("forward.log")]
    logs += [log for machine in machines.values() for log in machine.root.glob("var/log/pods/*/*/*.log")]
    for log in logs:
        print(f"--- {log}", *(line[:300] for line in log.read_text(errors="replace").splitlines()[-8:]), sep="\n")
    for kinds in ("pods,pvc", "events --field-selector type=Warning"):
        subprocess.run(["kubectl", "get", "--all-namespaces", "--request-timeout=5s", *kinds.split()], check=False)


if __name__ == "__main__":
    started = {}
    try:
        main(started)
    except BaseException:
        print_evidence(started)
        raise
