"""Throw-away Linux machines for scripts/docs/newcomer: four servers with systemd and sshd, and an operator's machine.

Each machine has a network namespace from `ip netns`, and an overlay over / as its disk. All mounts, namespaces and processes
belong to one private mount and PID namespace, so the kernel removes them when the script ends in any way.
Only SIGKILL leaves something behind: a temporary folder and empty cgroups, both named conclave-newcomer-*.
"""
import os
import pathlib
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile

SERVERS = ("n1", "n2", "n3", "n4")
OPERATOR = "laptop"
USER = "newcomer"
HOME = f"/home/{USER}"
ADDRESSES = {name: f"192.0.2.{number}" for number, name in enumerate((*SERVERS, OPERATOR), 1)}
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
PACKAGES = {"/lib/systemd/systemd": "systemd", "/usr/sbin/sshd": "openssh-server", "/usr/bin/ssh": "openssh-client", "/usr/bin/sudo": "sudo",
            "/bin/kill": "procps", "/bin/ip": "iproute2", "/usr/bin/make": "make", "/usr/bin/softhsm2-util": "softhsm2",
            "/usr/bin/pkcs11-tool": "opensc", "/usr/bin/prometheus": "prometheus", "/usr/bin/age": "age", "/usr/bin/curl": "curl", "/usr/bin/oathtool": "oathtool",
            "/usr/sbin/rsyslogd": "rsyslog", "/usr/share/doc/rsyslog-openssl": "rsyslog-openssl",
            "/usr/bin/faketime": "faketime", "/usr/bin/bindfs": "bindfs", "/usr/bin/swtpm": "swtpm", "/usr/bin/tpm2_getcap": "tpm2-tools", "/usr/share/doc/libtpm2-pkcs11-1": "libtpm2-pkcs11-1",
            "/usr/bin/aws": "awscli", "/usr/lib/python3/dist-packages/boto3": "python3-boto3", "/usr/lib/python3/dist-packages/pytest": "python3-pytest"}
# The machines share the kernel with the real machine, and must not change the kernel's clock, modules, log or devices.
DROPPED_CAPABILITIES = "-sys_time,-sys_module,-sys_boot,-sys_rawio,-syslog,-audit_control,-audit_read,-mknod"


def shell(script, **variables):
    """Runs a bash script with `variables` in the environment. Shows the output only after a failure."""
    environment = {**os.environ, **{name: str(value) for name, value in variables.items()}}
    result = subprocess.run(["bash", "-euo", "pipefail", "-c", script], env=environment, text=True,
                            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    if result.returncode:
        sys.exit(f"cannot prepare the machines:\n{script}\n{result.stdout}")
    return result.stdout


def own_cgroup():
    mounts = shell("findmnt --noheadings --list --types cgroup2 --output TARGET || true").split()
    if not mounts:
        sys.exit("systemd needs cgroup v2: mount a file system of the type cgroup2")
    return pathlib.Path(mounts[0] + pathlib.Path("/proc/self/cgroup").read_text().split("0::")[1].strip())


def run_isolated(main):
    """Starts the script again in private namespaces, calls `main(machines)` there, and deletes the folder and the cgroups."""
    if os.getpid() == 1 and "NEWCOMER_FOLDER" in os.environ:
        return main(Machines(pathlib.Path(os.environ["NEWCOMER_FOLDER"]), pathlib.Path(os.environ["NEWCOMER_CGROUP"])))
    if os.geteuid() != 0:
        sys.exit("the script makes namespaces and mounts, and needs root")
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: sys.exit("interrupted"))
    parent = own_cgroup()
    folder = pathlib.Path(tempfile.mkdtemp(prefix="conclave-newcomer-"))
    cgroup = parent / folder.name
    child = None
    try:
        cgroup.mkdir()
        child = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", "unshare", "--mount", "--pid", "--kill-child", "--mount-proc", sys.executable, "-u", *sys.argv],
            env={**os.environ, "NEWCOMER_FOLDER": str(folder), "NEWCOMER_CGROUP": str(cgroup)}, start_new_session=True)
        sys.exit(child.wait())
    finally:
        if child:
            child.kill()
            child.wait()
        # A cgroup stays busy until the kernel has ended its last process.
        subprocess.run(["bash", "-c", 'for _ in {1..300}; do [ -d "$0" ] || break; find "$0" -depth -type d -delete 2>/dev/null || sleep 0.1; done', cgroup],
                       start_new_session=True)
        shutil.rmtree(folder)


class Machines:
    def __init__(self, folder, cgroup):
        self.folder, self.cgroup = folder, cgroup
        # An overlay's upper layer must not be inside the lower layer, which is the whole root file system.
        self.layers = folder / "layers"
        # The size is only a limit, but `conclave doctor` compares it with the window of the audit log.
        shell('mkdir "$layers"; mount -t tmpfs -o size=24g tmpfs "$layers"', layers=self.layers)

    def root(self, name):
        return self.layers / name / "root"

    def home(self, name):
        """The user's home is on the real disk, because a build needs several GB."""
        path = self.folder / name / USER
        path.mkdir(parents=True, exist_ok=True)
        return path

    def create(self, bashrc):
        """Creates all machines and starts the servers. Each interactive shell reads `bashrc`."""
        self._create_image(bashrc)
        # `ip netns` keeps the names of the namespaces in /run. The program `ip` may exist only in the image.
        shell('mount -t tmpfs tmpfs /run; mount --bind /run "$image/run"', image=self.root("image"))
        network = ["netns add switch", "-n switch link add bridge0 up type bridge"]
        for name, address in ADDRESSES.items():
            network += [f"netns add {name}", f"-n switch link add {name} up master bridge0 type veth peer name eth0 netns {name}",
                        f"-n {name} address add {address}/24 dev eth0", f"-n {name} link set eth0 up", f"-n {name} link set lo up"]
        shell("\n".join(f'chroot "$image" ip {command}' for command in network), image=self.root("image"), PATH=PATH)
        for name in ADDRESSES:
            self._mount_disk(name, f"{self.layers}/image/upper:/")
            shell("""
                echo "$name" > "$root/etc/hostname"
                cp -a "$image/etc/newcomer/home/." "$home"
                mount --bind "$home/.." "$root/home"
                chroot "$root" chown -R "$user:" "/home/$user"
                mount -t tmpfs -o mode=700 tmpfs "$root/root"
                cp "$home/.bashrc" "$root/root/"
            """, name=name, root=self.root(name), image=self.root("image"), home=self.home(name), user=USER)
        for name in SERVERS:
            # Stands in for a network file system.
            shell('mkdir -p "$shared" "$root/srv/shared"; mount --bind "$shared" "$root/srv/shared"', shared=self.layers / "shared", root=self.root(name))
            (self.cgroup / name).mkdir()
            self._boot(name)

    def cut_power(self, *names: str) -> None:
        """Kills every process of these servers at once, and boots them again. Their disks lose no write."""
        for name in names:
            (self.cgroup / name / "cgroup.kill").write_text("1")
        for name in names:
            shell("""
                until grep -q 'populated 0' "$cgroup/cgroup.events"; do sleep 0.05; done
                find "$cgroup" -depth -type d -delete
                mkdir "$cgroup"
                find "$root/run" "$root/tmp" "$root/dev/shm" -mindepth 1 -delete
            """, cgroup=self.cgroup / name, root=self.root(name))
            self._boot(name)

    def _boot(self, name: str) -> None:
        subprocess.Popen(self._enter(name, ["env", "-i", "container=newcomer", "/lib/systemd/systemd", "--unit=multi-user.target"], self.cgroup / name),
                         stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, start_new_session=True)

    def share(self, source, target):
        """Shows a file or folder of the real machine on the operator's machine, read-only."""
        shell("""
            mkdir -p "$(dirname "$target")"
            if [ -d "$source" ]; then mkdir -p "$target"; else touch "$target"; fi
            mount --bind -o ro "$source" "$target"
        """, source=source, target=f"{self.root(OPERATOR)}{target}")

    def network(self, name: str) -> pathlib.Path:
        """The file of the machine's network namespace."""
        return self.root("image") / "run/netns" / name

    def login_command(self, environment, *arguments: str):
        """The command for a shell of the unprivileged user on the operator's machine. Without arguments, it is interactive."""
        variables = {"HOME": HOME, "USER": USER, "PATH": PATH, "TERM": "dumb", "LANG": "C.UTF-8", **environment}
        return self._enter(OPERATOR, ["setpriv", "--reuid", USER, "--regid", USER, "--init-groups", "env", "-i", "--chdir", HOME,
                                      *(f"{name}={value}" for name, value in variables.items()), "bash", *arguments])

    def _enter(self, name, command, cgroup=None):
        inside = f"""
            export PATH={PATH}
            cd {shlex.quote(str(self.root(name)))}
            mount -t proc proc proc
            echo {name} > proc/sys/kernel/hostname
            mount --bind -o ro proc/sys proc/sys
            mount -t sysfs -o ro sysfs sys
            {"mount -t cgroup2 cgroup2 sys/fs/cgroup" if cgroup else ""}
            pivot_root . mnt
            umount --lazy /mnt
            # systemd hands credentials to a service through a propagated mount.
            mount --make-rshared /
            exec setpriv --bounding-set {DROPPED_CAPABILITIES} --inh-caps -all {shlex.join(command)}
        """
        namespaces = ["nsenter", f"--net={self.network(name)}", "unshare", "--mount", "--uts", "--ipc"]
        if not cgroup:
            return [*namespaces, "sh", "-ec", inside]
        return ["sh", "-ec", 'echo $$ > "$0/cgroup.procs"; exec "$@"', cgroup, *namespaces, "--cgroup", "--pid", "--fork", "sh", "-ec", inside]

    def _mount_disk(self, name, lower):
        shell("""
            mkdir -p "$layer"/{upper,work,root}
            mount -t overlay overlay -o "lowerdir=$lower,upperdir=$layer/upper,workdir=$layer/work" "$layer/root"
            cd "$layer/root"
            mkdir -p mnt home
            mount -t tmpfs -o mode=755 tmpfs run
            mount -t tmpfs tmpfs tmp
            mount -t tmpfs -o mode=755 tmpfs dev
            cp -a /dev/{null,zero,full,random,urandom,tty} dev/
            mkdir -m 1777 dev/pts dev/shm
            mount -t devpts -o newinstance,ptmxmode=666,mode=620,gid=5 devpts dev/pts
            ln -s pts/ptmx dev/ptmx
            ln -s /proc/self/fd dev/fd
            ln -s fd/0 dev/stdin; ln -s fd/1 dev/stdout; ln -s fd/2 dev/stderr
        """, layer=self.layers / name, lower=lower)

    def _create_image(self, bashrc):
        """Prepares the layer that all machines have in common: packages, the user, names and ssh keys."""
        self._mount_disk("image", "/")
        root = self.root("image")
        shell("""
            cp --remove-destination /etc/resolv.conf "$root/etc/" || true
            mount -t proc proc "$root/proc"
            mount -t sysfs -o ro sysfs "$root/sys"
            chroot "$root" bash -euo pipefail -c "$setup"
        """, root=root, PATH=PATH, TMPDIR="/tmp", DEBIAN_FRONTEND="noninteractive", user=USER, bashrc=bashrc,
              packages=" ".join(package for file, package in PACKAGES.items() if not os.path.exists(file)),
              hosts="\n".join(f"{address} {name}.example.test {name}" for name, address in ADDRESSES.items()), setup=r"""
            if [ -n "$packages" ]; then
              rm -f /usr/sbin/policy-rc.d
              printf '#!/bin/sh\nexit 101\n' > /usr/sbin/policy-rc.d
              chmod +x /usr/sbin/policy-rc.d
              install_packages() { apt-get install -y --no-install-recommends -o Dpkg::Options::=--force-unsafe-io $packages; }
              install_packages || { apt-get update && install_packages; }
            fi

            # The machines cannot reach a mirror, and apt is faster without its lists. A server's disk is in memory, and needs no fsync.
            rm -rf /var/lib/apt/lists/*
            echo force-unsafe-io > /etc/dpkg/dpkg.cfg.d/newcomer

            # The servers start only the journal and sshd, and have no trace of a Conclave on the real machine.
            rm -rf /etc/systemd/system /lib/systemd/system/*.wants /lib/systemd/system-generators /etc/fstab /var/log/journal \
              /etc/conclave /var/lib/conclave /var/cache/conclave /usr/local/bin/conclave /etc/ssh /etc/hosts /etc/hostname /etc/resolv.conf
            sed -i "/^\(conclave\|$user\):/d" /etc/{passwd,group,shadow,gshadow}
            mkdir -p /etc/systemd/system/multi-user.target.wants /etc/ssh /etc/newcomer/home/.ssh
            ln -s /lib/systemd/system/{ssh,systemd-journald}.service /etc/systemd/system/multi-user.target.wants/
            printf '127.0.0.1 localhost\n%s\n' "$hosts" > /etc/hosts

            useradd --no-create-home --no-log-init --user-group --home-dir "/home/$user" --shell /bin/bash --password '*' "$user"
            printf 'Defaults secure_path="%s"\nroot,%s ALL=(ALL) NOPASSWD: ALL\n' "$PATH" "$user" > /etc/sudoers
            ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
            printf 'HostKey /etc/ssh/ssh_host_ed25519_key\nSubsystem sftp internal-sftp\n' > /etc/ssh/sshd_config
            echo "*.example.test $(cat /etc/ssh/ssh_host_ed25519_key.pub)" > /etc/ssh/ssh_known_hosts
            printf 'BatchMode yes\nConnectionAttempts 30\n' > /etc/ssh/ssh_config
            cd /etc/newcomer/home
            ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519
            cp .ssh/id_ed25519.pub .ssh/authorized_keys
            echo "$bashrc" > .bashrc
            echo '. ~/.bashrc' > .profile
        """)
