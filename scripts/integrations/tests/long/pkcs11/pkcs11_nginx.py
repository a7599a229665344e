"""The guide to PKCS#11, and its nginx through a reload, a restart of the agent and the loss of the leader."""

import os
import shutil
import signal
from pathlib import Path

from integrations.harness.cluster import Cluster
from integrations.harness.guide import Guide
from integrations.harness.processes import Server, attempt, listens, ok, run
from integrations.tests.support.pkcs11 import (
    INSTALLED_LIBRARY,
    SOCKET,
    count_entries,
    library_path,
    register_with_p11_kit,
    self_sign,
    serve,
)
from integrations.tests.support.pkcs11_library import LIBRARY

NEEDS = [LIBRARY, "libp11", "ssh-keygen", "jarsigner", "nginx"]
PORT = 8443
CURL = f"curl --silent --show-error --fail --cacert www.pem https://localhost:{PORT}/"
HANDSHAKES_MAX = 200
# Debian's nginx would write below /var. With `reuseport`, the kernel spreads the connections over the workers.
LANE_SETTINGS = {
    "http {": "http { access_log off; "
    + "".join(f"{name}_temp_path /run/{name}; " for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")),
    f"listen {PORT} ssl;": f"listen 127.0.0.1:{PORT} ssl reuseport; return 200 $pid;",
}


def main() -> None:
    cluster = Cluster()
    with Guide("docs/integrations/pkcs11.md") as guide:
        guide.replace(INSTALLED_LIBRARY, library_path())
        for heading in ("OpenSSL", "Knot, with two keys in one token"):
            guide.leave_to("scripts/integrations/tests/long/pkcs11/pkcs11_debian_13.py", heading)
        guide.follow("Start the agent", "OpenSSL's engine", "SSH", "Java", "nginx")
    check_nginx(cluster)


def check_nginx(cluster: Cluster) -> None:
    """Needs the files from the guide."""
    config = Path("nginx.conf").read_text()
    for old, new in LANE_SETTINGS.items():
        assert old in config, f"the guide's nginx.conf lacks `{old}`"
        config = config.replace(old, new)
    Path("nginx.conf").write_text(config)

    # The socket inherits the workers' group from its folder.
    folder = Path(SOCKET).parent
    folder.mkdir(exist_ok=True)
    shutil.chown(folder, group="www-data")
    folder.chmod(0o2755)
    run("conclave key create --alias www --spec RSA_2048 --usage SIGN_VERIFY")
    agent = serve("www", flags="--allow-group")
    os.environ["PKCS11_MODULE_PATH"] = library_path()
    self_sign("www", "-addext subjectAltName=DNS:localhost")
    nginx = start_nginx()

    before = count_entries("Sign")
    answers = ask_both_workers("--tlsv1.3") + ask_both_workers("--tls-max 1.2")
    assert count_entries("Sign") - before == len(answers)
    ok("two workers serve TLS 1.3 and 1.2 as another user, with one audit entry for each handshake")

    nginx.process.send_signal(signal.SIGHUP)
    nginx.wait_until(lambda: not any(Path("/proc", pid).exists() for pid in answers))
    workers = set(ask_both_workers())
    ok("after a reload, two new workers serve")

    agent.stop(signal.SIGKILL)
    assert attempt(CURL).returncode != 0
    serve("www", flags="--allow-group")
    assert set(ask_both_workers()) == workers
    ok("a handshake fails without the agent, and the same workers serve after its restart")

    cluster.kill(cluster.leader())
    assert set(ask_both_workers()) == workers
    ok("no handshake fails after the loss of the leader")

    assert nginx.stop() == 0
    register_with_p11_kit()
    del os.environ["PKCS11_MODULE_PATH"]
    start_nginx()
    ask_both_workers()
    ok("nginx also finds the library through p11-kit, as a service does")


def start_nginx() -> Server:
    command = f"nginx -e stderr -p {Path.cwd()} -c nginx.conf -g 'daemon off; pid /run/nginx.pid;'"
    nginx = Server("nginx", command, {"OPENSSL_CONF": str(Path("openssl.cnf").resolve())})
    nginx.wait_until(lambda: listens(PORT))
    return nginx


def ask_both_workers(options: str = "") -> list[str]:
    """Connects until both workers have answered. Returns the process id in each answer."""
    answers: list[str] = []
    while len(set(answers)) < 2:
        assert len(answers) < HANDSHAKES_MAX, "only one worker answers"
        answers.append(run(f"{CURL} {options}"))
    return answers
