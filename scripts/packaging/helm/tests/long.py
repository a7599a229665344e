"""Follows docs/guides/kubernetes.md at a real control plane. The hints `do …` of the guide name methods of Reader."""

import base64
import concurrent.futures
import os
import re
import sys
import threading
import time

import variants
from chart import CHART, GUIDE, NAMESPACE, NODES, REPOSITORY, WORK, fill, refusal, run, wait_for
from domains import Application, SealingDomain
from kubernetes import Kubelet, call, get, start_control_plane
from pods import create_machine, print_logs
from short import HOSTS, tls_secret

sys.path.append(str(REPOSITORY / "scripts/docs"))
from outputs import OutputError, compare
from pages import read_steps
from terminal import BASHRC, CommandError, Terminal

RESTART_PODS = [CHART.parent / "restart-pods", "conclave"]
# `kubectl exec` needs a real kubelet.
KUBECTL = """kubectl() {
  [ "$1" = exec ] || { command kubectl "$@"; return; }
  [ "$2" != -it ] || shift
  sh "$HOME/exec-$2" "${@:4}"
}
cd
"""


class Reader:
    def __init__(self, sealing):
        self.sealing, self.application = sealing, None
        (WORK / "helm").symlink_to(CHART.parent)
        (WORK / "bashrc").write_text(BASHRC + KUBECTL)
        self.terminal = Terminal(["bash", "--rcfile", str(WORK / "bashrc")])
        self.kubelet = Kubelet()

    def follow(self, step):
        began = time.monotonic()
        if step.action:
            getattr(self, step.action[0])(*step.action[1:])
        else:
            self.type(step)
        assert not self.kubelet.errors, self.kubelet.errors[0]
        print(f"ok  {time.monotonic() - began:5.1f} s  {(step.command or ' '.join(step.action)).splitlines()[0][:100]}")

    def type(self, step):
        shares = [file.read_text().strip() for file in sorted(WORK.glob("shares/operator-share-*"))]
        answers = shares[: step.shown.count("(not shown)")] + re.findall(r"to continue: (.*)", step.shown)
        deadline = time.monotonic() + 120 * step.repeat
        while True:
            output = ""
            try:
                output = self.terminal.run(fill(step.command, self.sealing.placeholders), 600, answers)
                return compare(step.shown, output)
            except (CommandError, OutputError) as error:
                assert time.monotonic() < deadline, f"{step.place}: {error}\n{output}"
                time.sleep(0.5)

    def skip(self, _reason):
        pass

    def wait_for_pods(self):
        def runs(pod):
            return pod and pod not in self.kubelet.stopping and pod.passes("startup")

        wait_for("the pods", lambda: all(runs(self.kubelet.pod(node)) for node in NODES))

    def check_serving(self):
        def is_ready(pod):
            return pod and pod.was_ready and pod.passes("readiness")

        wait_for("ready pods", lambda: all(is_ready(self.kubelet.pod(node)) for node in NODES))
        for host in [*HOSTS.values(), f"conclave.{NAMESPACE}.svc"]:
            self.application.decrypt_at(host)

    def check_running_cluster(self):
        self.application = Application("localhost")
        self.check_serving()
        print("ok  every node and the Service decrypt")
        self._check_no_share_is_stored()
        self._check_kill()
        self._check_rolling_restart()
        self._check_sealed_pod_stops_the_restart()
        self._check_new_certificate()
        found = get("secrets")["items"]
        variants.check_configurations(self.sealing, {("Secret", item["metadata"]["name"]): item for item in found})

    def _check_no_share_is_stored(self):
        stored = [base64.b64decode(text) for item in get("secrets")["items"] for text in item["data"].values()]
        stored.append(run("kubectl", "get", "configmaps,statefulsets,pods", "--output", "json").encode())
        stored.append(run("helm", "get", "all", "conclave").encode())
        files = [*WORK.glob("pods/*/volumes/**/*"), *WORK.glob("pods/*/log"), *WORK.glob("disks/**/*")]
        stored += [file.read_bytes() for file in files if file.is_file()]
        shares = [file.read_bytes().strip() for file in WORK.glob("shares/operator-share-*")]
        assert len(shares) == 5 and not any(share in content for share in shares for content in stored)
        print("ok  no object, volume or log has an operator share")

    def _check_kill(self):
        for node in NODES:
            self.kubelet.pod(node).kill()
        self.check_serving()
        print("ok  after a kill of all processes, the nodes open without people")

    def _outdate_pods(self):
        self.terminal.run(f"deploy --set-string podAnnotations.restart={time.time_ns()}")
        return [self.kubelet.pod(node) for node in NODES]

    def _replaced(self, pods):
        return [self.kubelet.pod(node) is not pod for node, pod in zip(NODES, pods, strict=True)]

    def _check_rolling_restart(self):
        def decrypt_until(done):
            calls = 0
            while not done.wait(0.05):
                self.application.decrypt_at(f"conclave.{NAMESPACE}.svc")
                calls += 1
            return calls

        pods, done = self._outdate_pods(), threading.Event()
        self.kubelet.ready_min = len(NODES)
        with concurrent.futures.ThreadPoolExecutor() as pool:
            load = pool.submit(decrypt_until, done)
            try:
                run(*RESTART_PODS)
            finally:
                done.set()
        assert all(self._replaced(pods)) and self.kubelet.ready_min == 2 and load.result() > 0
        pods = [self.kubelet.pod(node) for node in NODES]
        run(*RESTART_PODS)
        assert not any(self._replaced(pods)), "the script restarts pods that are up to date"
        print(f"ok  a rolling restart keeps two nodes ready, and all {load.result()} calls to the Service succeed")

    def _check_sealed_pod_stops_the_restart(self):
        self.sealing.allow("n1", ["kms:Encrypt"])
        pods = self._outdate_pods()
        assert "conclave-n1-0 to be ready" in refusal(*RESTART_PODS, env=os.environ | {"WAIT_SECONDS": "30"})
        self.wait_for_pods()
        sealed = self.kubelet.pod("n1")
        assert self._replaced(pods) == [True, False, False]
        assert sealed.passes("liveness") and not sealed.passes("readiness")
        status, text = call(
            "POST",
            "pods/conclave-n2-0/eviction",
            {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "conclave-n2-0"}},
        )
        assert status == 429 and "disruption budget" in text, text
        self.application.decrypt_at(f"conclave.{NAMESPACE}.svc")
        self.sealing.allow("n1")
        run(*RESTART_PODS)
        assert all(self._replaced(pods)) and self.kubelet.pod("n1") is sealed
        print("ok  a sealed pod stays alive, and stops the restart and every eviction until it opens")

    def _check_new_certificate(self):
        hosts = [f"--host={host}" for host in (HOSTS["n2"], f"conclave.{NAMESPACE}.svc")]
        run("conclave", "pki", "issue", "node", "n2", *hosts, "--dir", WORK / "pki", "--out", WORK / "renewed")
        assert call("PATCH", "secrets/conclave-n2-tls", tls_secret(WORK / "renewed/n2"))[0] == 200
        wait_for("the new certificate", lambda: "TLS files replaced" in self.kubelet.pod("n2").log.read_text())
        self.check_serving()
        print("ok  a node loads a changed Secret without a restart")


def main():
    create_machine()
    start_control_plane()
    sealing = SealingDomain()
    reader = Reader(sealing)
    for step in read_steps(REPOSITORY, GUIDE):
        reader.follow(step)
    variants.validate_at_api_server(sealing)


if __name__ == "__main__":
    try:
        main()
    except BaseException:
        print_logs()
        raise
