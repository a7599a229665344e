"""The control plane, the cluster's DNS, the Service addresses and the volumes. All are the real programs."""

import functools
import json
import pathlib

from chart import NAMESPACE, WORK, run, wait_for
from integrations.harness.kubernetes import ApiServer
from integrations.harness.processes import Server
from machines import DEBIAN, KUBECONFIG, OOM_SCORE
from pods import BRIDGE, HOST_ADDRESS, SEALING_HOST, SERVICE_NETWORK

# A deleted claim never frees its volume. up.py has two nodes on a machine, and then empties a second cluster.
DISKS_PER_MACHINE = 4
CLIENT_FLAGS = f"--kubeconfig {KUBECONFIG} --leader-elect=false --secure-port 0"
CONTROLLERS = [
    "statefulset",
    "disruption",
    "serviceaccount",
    "root-ca-cert-publisher",
    "nodelifecycle",
    "endpointslice",
    "persistentvolume-binder",
    "pvc-protection",
]
# The zeros keep kube-proxy from changing the kernel's settings for connection tracking.
# Without masquerading, the reply of a Service would cross the bridge directly, and so keep the pod's address.
PROXY_FLAGS = f"""--kubeconfig {KUBECONFIG} --proxy-mode nftables --oom-score-adj {OOM_SCORE} --conntrack-max-per-core 0
    --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 --masquerade-all"""
COREFILE = f""". {{
    bind {HOST_ADDRESS}
    hosts /dev/null {SEALING_HOST} {{
        {HOST_ADDRESS} {SEALING_HOST}
    }}
    kubernetes cluster.local {{
        kubeconfig {KUBECONFIG} test
    }}
}}
"""


@functools.cache
def api_server():
    return ApiServer()


def start_api_server(flags):
    """Kills a running API server first."""
    api_server().start(f"--kubelet-preferred-address-types InternalIP {flags}")


def call(method, path, body=None):
    """Returns the status and the body of the API server's response. A relative path begins in the namespace."""
    response = api_server().call(
        method, path if path.startswith("/") else f"/api/v1/namespaces/{NAMESPACE}/{path}", body
    )
    return response.status, response.body.decode()


def get(path):
    status, text = call("GET", path)
    assert status == 200, text
    return json.loads(text)


def as_stream(objects):
    return "\n".join(map(json.dumps, objects))


def is_ready(found):
    """Whether a pod or a machine is ready, and not about to end."""
    conditions = {it["type"]: it["status"] for it in found["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in found["metadata"]


def complete_cluster(machines):
    """Starts everything but the API server and the machines. The test then resolves names as a pod does."""
    Server("controllers", f"kube-controller-manager {CLIENT_FLAGS} --controllers {','.join(CONTROLLERS)}")
    Server("scheduler", f"kube-scheduler {CLIENT_FLAGS}")
    (WORK / "Corefile").write_text(COREFILE)
    Server("coredns", f"coredns -conf {WORK}/Corefile")
    resolver = pathlib.Path("/etc/resolv.conf")
    resolver.unlink(missing_ok=True)
    resolver.write_text(f"nameserver {HOST_ADDRESS}\nsearch cluster.local\noptions ndots:5\n")

    wait_for("the machines", lambda: sum(map(is_ready, get("/api/v1/nodes")["items"])) == len(machines))
    # The machines share a network namespace, so one proxy serves all of them.
    run("ip", "route", "add", SERVICE_NETWORK, "dev", BRIDGE)
    # This setting belongs to the test's own network namespace.
    pathlib.Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    libraries = {"LD_LIBRARY_PATH": f"{DEBIAN}/lib/x86_64-linux-gnu"}
    Server("proxy", f"kube-proxy {PROXY_FLAGS} --hostname-override {next(iter(machines))}", libraries)
    create_volumes(machines)


def create_volumes(machines):
    """Creates the default storage class, with a few local volumes on each machine."""
    storage_class = {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer",
    }
    volumes = [describe_volume(machine, number) for machine in machines for number in range(DISKS_PER_MACHINE)]
    for volume in volumes:
        pathlib.Path(volume["spec"]["local"]["path"], "lost+found").mkdir(mode=0o700, parents=True)
    run("kubectl", "create", "--filename", "-", input=as_stream([storage_class, *volumes]))


def describe_volume(machine, number):
    name = f"{machine}-{number}"
    place = {"key": "kubernetes.io/hostname", "operator": "In", "values": [machine]}
    spec = {
        "storageClassName": "local",
        "capacity": {"storage": "20Gi"},
        "accessModes": ["ReadWriteOnce"],
        "local": {"path": f"{WORK}/disks/{name}"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [place]}]}},
    }
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec}
