"""Kubernetes machines, each with its own containerd and kubelet. Needs root, in namespaces of the test's own.

The machines share the kernel, the process ids and one bridge. They pull no image, and set no resource limit.
"""

import hashlib
import io
import json
import os
import pathlib
import resource
import shutil
import tarfile

import yaml
from chart import CHART, WORK, run
from integrations.harness.processes import Server, listens
from pods import BRIDGE, HOST_ADDRESS, NETWORK, SERVICE_NETWORK, create_folder_in_memory, create_machine

# The Debian packages that the script `test` has unpacked.
DEBIAN = pathlib.Path(shutil.which("containerd")).parents[1]
FOLDER = WORK / "machines"
KUBECONFIG = WORK / ".kube/config"
STATIC_PODS = pathlib.Path("/etc/kubernetes/manifests")
SOCKET = "/run/containerd/containerd.sock"
OOM_SCORE = int(pathlib.Path("/proc/self/oom_score_adj").read_text())
# A kubelet overwrites these settings, which belong to the whole kernel.
KERNEL_SETTINGS = [
    "vm/overcommit_memory",
    "vm/panic_on_oom",
    "kernel/panic",
    "kernel/panic_on_oops",
    "kernel/keys/root_maxkeys",
    "kernel/keys/root_maxbytes",
]
PRIVATE_FOLDERS = ("/run", "/var/lib", "/var/log")
PAUSE_IMAGE = "localhost/pause:1"
PAUSE_SOURCE = "#include <unistd.h>\nint main(void) { for (;;) pause(); }"
VERSION = yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"]
# The names that the guide's values and the static pod ask for, before and after the guide's upgrade.
IMAGE_NAMES = [
    f"registry.example.test/conclave:{VERSION}",
    "registry.example.test/conclave:next",
    f"docker.io/library/conclave:{VERSION}",
]


def shield_real_machine():
    """Covers everything that containerd and the kubelet write outside their own folders, and creates the bridge."""
    create_folder_in_memory(FOLDER.name)
    for name in ("etc", "etc-work"):
        (FOLDER / name).mkdir()
    layers = f"lowerdir=/etc,upperdir={FOLDER}/etc,workdir={FOLDER}/etc-work"
    run("mount", "-t", "overlay", "-o", layers, "etc", "/etc")
    create_machine()
    run("mount", "-t", "sysfs", "-o", "ro", "sysfs", "/sys")
    run("mount", "-t", "cgroup2", "cgroup2", "/sys/fs/cgroup")
    for setting in KERNEL_SETTINGS:
        real = pathlib.Path("/proc/sys", setting)
        copy = FOLDER / real.name
        copy.write_text(real.read_text())
        run("mount", "--bind", copy, real)
    os.mkfifo(FOLDER / "kmsg")
    # Without a writer, the kubelet's reader would block in `open`.
    os.open(FOLDER / "kmsg", os.O_RDWR)
    run("mount", "--bind", FOLDER / "kmsg", "/dev/kmsg")


def start_machines(zones):
    """Returns a machine in each zone, by name. The first one shares the test's files, and runs the static pods."""
    (package,) = WORK.glob("packages/*-image.tar")
    pause = build_pause_image()
    STATIC_PODS.mkdir(parents=True, exist_ok=True)
    # The first machine comes last, so that the others inherit none of its mounts.
    machines = [Machine(number, zone) for number, zone in reversed(list(enumerate(zones)))]
    for machine in machines:
        machine.start_containerd()
        machine.ctr("images", "import", pause)
        machine.load_image(package)
        machine.start_kubelet()
    return {machine.name: machine for machine in reversed(machines)}


def build_pause_image():
    """The image of the process that holds a pod's namespaces, in the format of `docker save`."""
    run("gcc", "-static", "-x", "c", "-o", FOLDER / "pause", "-", input=PAUSE_SOURCE)
    layer = pack({"pause": (FOLDER / "pause").read_bytes()})
    config = {
        "architecture": "amd64",
        "os": "linux",
        "config": {"Entrypoint": ["/pause"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config", "RepoTags": [PAUSE_IMAGE], "Layers": ["layer"]}]
    files = {"layer": layer, "config": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    (FOLDER / "pause.tar").write_bytes(pack(files))
    return FOLDER / "pause.tar"


def pack(files):
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            member.mode = 0o755
            archive.addfile(member, io.BytesIO(content))
    return packed.getvalue()


class Machine:
    def __init__(self, number, zone):
        self.number = number
        self.zone = zone
        self.name = f"machine-{number}"
        self.address = f"{NETWORK}.{100 + number}"
        self.folder = FOLDER / self.name
        self.folder.mkdir()
        run("ip", "address", "add", f"{self.address}/24", "dev", BRIDGE)
        pid = os.getpid()
        if number > 0:
            holder = Server(self.name, "unshare --mount sh -c 'echo ready; exec sleep infinity'")
            holder.wait_until(holder.output)
            pid = holder.process.pid
        self.root = pathlib.Path(f"/proc/{pid}/root")
        self.enter = f"nsenter --target {pid} --mount"
        for folder in PRIVATE_FOLDERS:
            self.run("mount", "-t", "tmpfs", "-o", "mode=755", self.name, folder)
        # The kubelet demands a shared mount. This one has no peer outside the machine.
        self.run("mount", "--make-shared", "/var/lib")

    def run(self, *command):
        return run(*self.enter.split(), *command)

    def ctr(self, *words):
        return self.run("ctr", "--namespace", "k8s.io", *words)

    def kill(self, pod):
        """Ends the pod's process as in a crash."""
        (container,) = pod["status"]["containerStatuses"]
        self.ctr("tasks", "kill", "--signal", "SIGKILL", container["containerID"].removeprefix("containerd://"))

    def pod_files(self):
        """The logs of the pods, and their volumes apart from the persistent ones."""
        files = [*self.root.glob("var/log/pods/**/*"), *self.root.glob("var/lib/kubelet/pods/*/volumes/**/*")]
        return [file for file in files if file.is_file() and "kubernetes.io~local-volume" not in file.parts]

    def load_image(self, package):
        with tarfile.open(package) as archive:
            (image,) = json.load(archive.extractfile("index.json"))["manifests"]
        loaded = image["annotations"]["io.containerd.image.name"]
        self.ctr("images", "import", package)
        self.ctr("images", "tag", loaded, *(name for name in IMAGE_NAMES if name != loaded))

    def start_containerd(self):
        first = 110 + 40 * self.number
        addresses = {"rangeStart": f"{NETWORK}.{first}", "rangeEnd": f"{NETWORK}.{first + 39}"}
        ipam = {"type": "host-local", "ranges": [[{"subnet": f"{NETWORK}.0/24"} | addresses]]}
        ipam["routes"] = [{"dst": SERVICE_NETWORK, "gw": HOST_ADDRESS}]
        network = {"cniVersion": "0.4.0", "name": "pods", "type": "bridge", "bridge": BRIDGE, "ipam": ipam}
        (self.folder / "cni").mkdir()
        (self.folder / "cni/pods.conf").write_text(json.dumps(network))
        (self.folder / "containerd.toml").write_text(f"""version = 2
            [plugins."io.containerd.internal.v1.opt"]
            path = "{self.folder}/opt"
            [plugins."io.containerd.grpc.v1.cri"]
            sandbox_image = "{PAUSE_IMAGE}"
            disable_cgroup = true
            disable_apparmor = true
            restrict_oom_score_adj = true
            cni = {{ bin_dir = "{DEBIAN}/lib/cni", conf_dir = "{self.folder}/cni" }}
            """)
        containerd = Server(f"{self.name}-containerd", f"{self.enter} containerd -c {self.folder}/containerd.toml")
        containerd.wait_until(lambda: listens(f"{self.root}{SOCKET}"))

    def start_kubelet(self):
        config = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "address": self.address,
            "healthzPort": 0,
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"},
            "containerRuntimeEndpoint": f"unix://{SOCKET}",
            "staticPodPath": str(STATIC_PODS) if self.number == 0 else "",
            "clusterDNS": [HOST_ADDRESS],
            "clusterDomain": "cluster.local",
            "resolvConf": "",
            "volumePluginDir": f"{self.folder}/volume-plugins",
            # A changed Secret reaches the pod sooner than with the default of a minute.
            "syncFrequency": "5s",
            # The kubelet leaves the real machine's limits and priorities alone, and ignores its swap and its disk.
            "cgroupsPerQOS": False,
            "enforceNodeAllocatable": [],
            "makeIPTablesUtilChains": False,
            "oomScoreAdj": OOM_SCORE,
            "maxOpenFiles": resource.getrlimit(resource.RLIMIT_NOFILE)[0],
            "failSwapOn": False,
            "localStorageCapacityIsolation": False,
            "evictionHard": {"memory.available": "1Mi"},
            "imageGCHighThresholdPercent": 100,
        }
        (self.folder / "kubelet.json").write_text(json.dumps(config))
        flags = f"""--config {self.folder}/kubelet.json --kubeconfig {KUBECONFIG} --hostname-override {self.name}
            --node-ip {self.address} --node-labels topology.kubernetes.io/zone={self.zone}"""
        Server(f"{self.name}-kubelet", f"{self.enter} kubelet {flags}")
