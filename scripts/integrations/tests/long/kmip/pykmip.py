"""PyKMIP's client in all five versions of KMIP, and the same requests to the agent and to PyKMIP's server."""

import sys
from pathlib import Path

from integrations.harness.cluster import Cluster
from integrations.harness.processes import Server, listens, ok
from integrations.tests.kmip.agent import PORT, add_library, start_kmip_agent

NEEDS = ["pykmip"]
PYKMIP_PORT = 5697


def main():
    library = add_library("pykmip")
    from integrations.tests.kmip import differences, life_cycle

    start_kmip_agent(Cluster("--nodes 1"))
    for version in life_cycle.VERSIONS:
        life_cycle.check_version(version)
        ok(f"the life cycle of keys, secret data and opaque objects in KMIP {version}")

    start_pykmip_server(library)
    surprises = differences.find_surprises(PYKMIP_PORT, PORT)
    assert not surprises, "\n".join([f"{differences.__file__} lists other results:", *surprises])
    for case in differences.DIFFERENCES:
        print(f"      {case.name}: {case.agent} in place of {case.pykmip}, because {case.why}")
    ok(f"{len(differences.AGREEMENTS)} cases agree with PyKMIP's server, and {len(differences.DIFFERENCES)} differ")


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
