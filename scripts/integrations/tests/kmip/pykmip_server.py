"""PyKMIP's server, with the same certificates as the agent."""

import sys
from pathlib import Path

from integrations.harness.processes import Server, listens

PYKMIP_PORT = 5697


def start_pykmip_server(library):
    folder = Path.cwd()
    (folder / "policies").mkdir()
    # Without `enable_tls_client_auth`, the server still requires a certificate, but no extended key usage in it.
    Path("pykmip.conf").write_text(f"""[server]
hostname = 127.0.0.1
port = {PYKMIP_PORT}
certificate_path = {folder}/kmip-server.pem
key_path = {folder}/kmip-server.key
ca_path = {folder}/kmip-client.pem
auth_suite = TLS1.2
enable_tls_client_auth = False
policy_path = {folder}/policies
database_path = {folder}/pykmip.db
""")
    command = f"{sys.executable} -m kmip.services.server.server -f pykmip.conf -l {folder}/pykmip-requests.log"
    Server("pykmip", command, {"PYTHONPATH": library}).wait_until(lambda: listens(PYKMIP_PORT))
