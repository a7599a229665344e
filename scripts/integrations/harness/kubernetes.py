"""A real kube-apiserver with etcd. There is no kubelet, so no pod runs."""

import secrets
import signal
from pathlib import Path

from integrations.harness.processes import Server, listens, run
from lib.harness.web import Response, send

PROGRAMS = ["etcd", "etcdctl", "kube-apiserver", "kubectl"]
# Also the issuer of the service accounts' tokens.
URL = "https://127.0.0.1:6443"
ETCD = """--listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379
    --listen-peer-urls http://127.0.0.1:2380"""
# The endpoint reconciler refuses a loopback address.
API_SERVER = f"""--etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 127.0.0.1
    --endpoint-reconciler-type none --service-cluster-ip-range 10.96.0.0/24 --authorization-mode RBAC
    --service-account-issuer {URL}"""


class ApiServer:
    """Starts etcd, and points kubectl at the API server, which runs after `start`."""

    def __init__(self) -> None:
        folder = Path("kubernetes").resolve()
        folder.mkdir(exist_ok=True)
        self.ca = f"{folder}/server.pem"
        # An RSA key in PEM, for TLS and for the tokens of service accounts.
        self.key = f"{folder}/server.key"
        self._server: Server | None = None
        self._token = secrets.token_hex(16)
        self._files = f"""--token-auth-file {folder}/tokens --tls-cert-file {self.ca} --tls-private-key-file {self.key}
            --service-account-key-file {self.key} --service-account-signing-key-file {self.key}"""
        (folder / "tokens").write_text(f"{self._token},tester,1,system:masters\n")
        subject = "-subj /CN=test -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        run(f"openssl req -x509 -newkey rsa:2048 -noenc {subject} -keyout {self.key} -out {self.ca}")
        run(f"kubectl config set-cluster test --server {URL} --certificate-authority {self.ca}")
        run(f"kubectl config set-credentials tester --token {self._token}")
        run("kubectl config set-context test --cluster test --user tester")
        run("kubectl config use-context test")
        Server("etcd", f"etcd --data-dir {folder}/etcd {ETCD}").wait_until(lambda: listens(2379))

    def start(self, flags: str = "", probe: str = "/readyz", program: str = "kube-apiserver") -> None:
        """Kills a running API server, starts a new process, and waits until the path `probe` answers with 200."""
        self.kill()
        self._server = Server("kube-apiserver", f"{program} {API_SERVER} {self._files} {flags}")
        self._server.wait_until(lambda: self._answers(probe) and self._answers("/api/v1/namespaces/default"), 0.5)

    def kill(self) -> None:
        if self._server:
            self._server.stop(signal.SIGKILL)
            self._server = None

    def call(self, method: str, path: str, body: object = None) -> Response:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        return send(method, URL + path, body, {"Authorization": f"Bearer {self._token}", "Content-Type": kind}, self.ca)

    def _answers(self, path: str) -> bool:
        try:
            return self.call("GET", path).status == 200
        except OSError:
            return False
