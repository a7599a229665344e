"""Runs a pod's container as a plain process, as the manifest describes it. Needs root, in namespaces of the test's own.

A pod gets a new address in its own network namespace, and a read-only root with only the binary, its libraries, the
public CAs and the pod's volumes. The process has the pod's user, and no capability.
"""

import base64
import itertools
import os
import pathlib
import re
import shutil
import subprocess
import urllib.request

from chart import NAMESPACE, WORK, run, selects

BRIDGE = "pods"
NETWORK = "10.77.0"
HOST_ADDRESS = f"{NETWORK}.1"
SERVICE_NETWORK = "10.96.0.0/24"
SEALING_HOST = "n4.example.test"
HOSTS = WORK / "hosts"
BINARY = pathlib.Path(shutil.which("conclave")).resolve()
NUMBERS = itertools.count(2)


def create_folder_in_memory(name):
    """A busy disk would delay heartbeats, and cause elections."""
    (WORK / name).mkdir()
    run("mount", "-t", "tmpfs", "-o", "size=2g,mode=755", name, WORK / name)


def create_machine():
    """Creates the folders and the bridge of all pods, and a hosts file in place of the cluster's DNS."""
    for name in ("pods", "disks"):
        create_folder_in_memory(name)
    run("mount", "-t", "tmpfs", "run", "/run")
    commands = f"""link set lo up
        link add {BRIDGE} address 02:00:00:00:00:01 type bridge
        address add {HOST_ADDRESS}/24 dev {BRIDGE}
        link set {BRIDGE} up"""
    run("ip", "-batch", "-", input=commands)
    HOSTS.touch()
    HOSTS.chmod(0o644)
    publish_names([], [])
    run("mount", "--bind", HOSTS, "/etc/hosts")


def publish_names(services, pods):
    lines = ["127.0.0.1 localhost", f"{HOST_ADDRESS} {SEALING_HOST}"]
    for service, pod in itertools.product(services, pods):
        spec = service["spec"]
        if selects(spec["selector"], pod.manifest) and spec.get("publishNotReadyAddresses"):
            lines.append(f"{pod.address} {service['metadata']['name']}.{NAMESPACE}.svc")
    # A single write of a fixed length, so that no reader sees an empty file.
    with HOSTS.open("r+") as file:
        file.write("\n".join([*lines, ""]).ljust(2047) + "\n")


class Pod:
    """`find(kind, name)` returns the ConfigMaps, Secrets and PersistentVolumeClaims of the manifest."""

    def __init__(self, name, manifest, find):
        self.name, self.manifest, self.find = name, manifest, find
        (self.container,) = manifest["spec"]["containers"]
        security = manifest["spec"]["securityContext"]
        self.user, self.group, self.volume_group = (security[key] for key in ("runAsUser", "runAsGroup", "fsGroup"))
        number = next(NUMBERS)
        self.address, self.network = f"{NETWORK}.{number}", f"pod{number}"
        self.folder = WORK / "pods" / f"{name}.{number}"
        self.log = self.folder / "log"
        self.process = None
        self._create_network()
        self._create_root()

    def exec_prefix(self):
        """The words before a command that runs in the container."""
        variables = [f"{item['name']}={self._value_of(item)}" for item in self.container.get("env", [])]
        return [
            *("env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "AWS_EC2_METADATA_DISABLED=true", *variables),
            *("nsenter", f"--net=/run/netns/{self.network}", "setpriv", "--no-new-privs", "--bounding-set=-ipc_lock"),
            *("chroot", f"--userspec={self.user}:{self.group}", f"--groups={self.volume_group}"),
            str(self.folder / "root"),
        ]

    def start(self):
        with self.log.open("a") as log:
            command = [*self.exec_prefix(), "/usr/bin/conclave", *self.container["args"]]
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self):
        process = self.process
        process.kill()
        process.wait()

    def passes(self, kind):
        """Whether the probe `kind` succeeds."""
        probe = self.container[f"{kind}Probe"]
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        url = f"http://{self.address}:{ports[probe['httpGet']['port']]}{probe['httpGet']['path']}"
        try:
            with urllib.request.urlopen(url, timeout=probe["timeoutSeconds"]):
                return True
        except OSError:
            return False

    def _fill_volumes(self):
        """Writes ConfigMaps and Secrets as the kubelet does: into a new folder, behind the link `..data`."""
        for volume in self.manifest["spec"]["volumes"]:
            files, mode = self._files_of(volume)
            if not files:
                continue
            folder = self.folder / "volumes" / volume["name"]
            version = folder / f"..{os.urandom(4).hex()}"
            version.mkdir()
            version.chmod(0o755)
            for name, content in files.items():
                (version / name).write_bytes(content)
                (version / name).chmod(mode)
                os.chown(version / name, 0, self.volume_group)
                (folder / name).symlink_to(f"..data/{name}")
            (folder / "..data").symlink_to(version.name)

    def _files_of(self, volume):
        if source := volume.get("configMap"):
            data = self.find("ConfigMap", source["name"])["data"]
            return {name: text.encode() for name, text in data.items()}, source.get("defaultMode", 0o644)
        if (source := volume.get("secret")) and not source.get("optional"):
            data = self.find("Secret", source["secretName"])["data"]
            return {name: base64.b64decode(text) for name, text in data.items()}, source.get("defaultMode", 0o644)
        if source := volume.get("projected"):
            paths = [item["serviceAccountToken"]["path"] for item in source["sources"]]
            return dict.fromkeys(paths, f"token-of-{self.name}".encode()), source["defaultMode"]
        return None, None

    def _value_of(self, variable):
        if "value" in variable:
            return variable["value"]
        source = variable["valueFrom"]["secretKeyRef"]
        return base64.b64decode(self.find("Secret", source["name"])["data"][source["key"]]).decode()

    def _create_network(self):
        name = self.network
        outside = f"netns add {name}\nlink add {name} up master {BRIDGE} type veth peer eth0 netns {name}"
        run("ip", "-batch", "-", input=outside)
        inside = f"link set lo up\naddress add {self.address}/24 dev eth0\nlink set eth0 up"
        run("ip", "-netns", name, "-batch", "-", input=inside)

    def _create_root(self):
        libraries = re.findall(r"(/\S+) \(0x", run("ldd", BINARY))
        mounts = [(BINARY, "/usr/bin/conclave", True), (HOSTS, "/etc/hosts", True), ("/proc", "/proc", False)]
        mounts += [(path, path, True) for path in [*libraries, "/etc/ssl/certs/ca-certificates.crt"]]
        mounts += [(path, path, False) for path in ("/dev/null", "/dev/tty", "/dev/urandom")]
        volumes = {volume["name"]: self._create_volume(volume) for volume in self.manifest["spec"]["volumes"]}
        for mount in self.container["volumeMounts"]:
            mounts.append((volumes[mount["name"]], mount["mountPath"], mount.get("readOnly", False)))
        self._fill_volumes()

        root = self.folder / "root"
        table = [f"{root} {root} none bind,ro"]
        for source, path, is_read_only in mounts:
            target = root / path.lstrip("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            target.mkdir() if os.path.isdir(source) else target.touch()
            table.append(f"{source} {target} none bind{',ro' * is_read_only}")
        (root / "etc/nsswitch.conf").write_text("hosts: files\n")
        (self.folder / "fstab").write_text("\n".join([*table, ""]))
        run("mount", "--all", "--fstab", self.folder / "fstab")

    def _create_volume(self, volume):
        if claim := volume.get("persistentVolumeClaim"):
            folder = WORK / "disks" / self.find("PersistentVolumeClaim", claim["claimName"])["metadata"]["uid"]
            (folder / "lost+found").mkdir(mode=0o700, parents=True, exist_ok=True)
        else:
            folder = self.folder / "volumes" / volume["name"]
            folder.mkdir(parents=True)
        if "secret" in volume or "projected" in volume or volume.get("emptyDir", {}).get("medium") == "Memory":
            run("mount", "-t", "tmpfs", "volume", folder)
        os.chown(folder, 0, self.volume_group)
        folder.chmod(0o2775)
        return folder


def print_logs():
    for log in sorted(WORK.glob("pods/*/log"), key=os.path.getmtime)[-4:]:
        print(f"--- {log.parent.name}", *log.read_text().splitlines()[-15:], sep="\n")
