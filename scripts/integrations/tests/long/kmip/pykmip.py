"""PyKMIP's client in all five versions of KMIP, and the same requests to the agent and to PyKMIP's server."""

from integrations.harness.cluster import Cluster
from integrations.harness.processes import ok
from integrations.tests.kmip.agent import PORT, add_library, start_kmip_agent
from integrations.tests.kmip.pykmip_server import PYKMIP_PORT, start_pykmip_server

NEEDS = ["pykmip"]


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
