"""The guide to PKCS#11 with Debian 13's programs: OpenSSL with its provider, SSH, nginx and Knot."""

import os
import re
import shutil
from pathlib import Path

from integrations.debian_root import DEBIAN_13
from integrations.harness.cluster import Cluster
from integrations.harness.guide import Guide
from integrations.harness.processes import Server, attempt, listens, ok, run
from integrations.tests.long.pkcs11.pkcs11_nginx import check_nginx
from integrations.tests.support.pkcs11 import INSTALLED_LIBRARY, count_entries, create_keys, enter_debian_13, serve
from integrations.tests.support.pkcs11_library import LIBRARY

NEEDS = [LIBRARY, DEBIAN_13]
PROVIDER = "-provider default -provider pkcs11"
SIGNING_KEYS = ("rsa", "p256", "ed25519")
PORT = 8444
ZONE = """\
$TTL 3600
@ SOA ns admin 1 3600 600 86400 600
@ NS ns
ns A 127.0.0.1
"""


def main() -> None:
    enter_debian_13()
    cluster = Cluster()
    with Guide("docs/integrations/pkcs11.md") as guide:
        guide.leave_to("scripts/integrations/tests/long/pkcs11/pkcs11_nginx.py", "Java")
        guide.follow("Start the agent", "OpenSSL", "OpenSSL's engine", "SSH", "nginx")
        guide.follow("Knot, with two keys in one token")
    sign_zone()
    use_provider()
    check_nginx(cluster)

    Path("/etc/systemd/system/nginx.service.d").mkdir()
    shutil.copy("override.conf", "/etc/systemd/system/nginx.service.d")
    verdict = attempt("systemd-analyze verify --man=no nginx.service")
    assert (verdict.returncode, verdict.stderr) == (0, ""), verdict
    ok("systemd accepts the guide's change of nginx's unit")


def sign_zone() -> None:
    zone = Path("/var/lib/knot/example.test.zone")
    zone.write_text(ZONE)
    Path("/run/knot").mkdir(exist_ok=True)
    for path in ("/run/knot", zone.parent):
        shutil.chown(path, "root")
    knot = Server("knot", "knotd -c knot.conf", {"CONCLAVE_PKCS11_SOCKET": "pkcs11.sock"})
    knot.wait_until(lambda: "RRSIG" in zone.read_text() or "error" in knot.output())
    assert knot.stop() == 0 and "error" not in knot.output()
    run(f"kzonecheck --dnssec on --origin example.test {zone}")
    key_tags = dict(re.findall(r"RRSIG\s+(\w+) 13 (?:\d+ ){4}(\d+)", zone.read_text()))
    assert key_tags["DNSKEY"] != key_tags["SOA"] == key_tags["A"], key_tags
    ok("Knot signs a valid zone, with a KSK and a ZSK from one token")


def use_provider() -> None:
    keys = create_keys(*SIGNING_KEYS, "oaep", "ecdh256")
    agent = serve(*keys)
    os.environ["PKCS11_PROVIDER_MODULE"] = INSTALLED_LIBRARY
    for label in keys:
        Path(f"{label}.pub").write_text(run(f"conclave key public-key {label}"))
    for label in SIGNING_KEYS:
        serve_tls(label)
    ok("the provider makes certificates and serves TLS 1.2 and 1.3, with RSA, ECDSA and Ed25519")

    Path("large").write_bytes(os.urandom(1_000_000))
    for options in ("-sha256", "-sha384 -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest"):
        run(f"openssl dgst {PROVIDER} {options} -sign {uri('rsa')} -out signature large")
        run(f"openssl dgst {options} -verify rsa.pub -signature signature large")

    oaep = "-pkeyopt rsa_padding_mode:oaep -pkeyopt rsa_oaep_md:sha256 -pkeyopt rsa_mgf1_md:sha256"
    run(f"openssl pkeyutl -encrypt -pubin -inkey oaep.pub {oaep} -out ciphertext", stdin="secret")
    assert run(f"openssl pkeyutl {PROVIDER} -decrypt -inkey {uri('oaep')} {oaep} -in ciphertext") == "secret"

    run("openssl genpkey -algorithm EC -pkeyopt group:P-256 -out peer.key -outpubkey peer.pub")
    ours = run(f"openssl pkeyutl {PROVIDER} -derive -inkey {uri('ecdh256')} -peerkey peer.pub -hexdump")
    assert ours == run("openssl pkeyutl -derive -inkey peer.key -peerkey ecdh256.pub -hexdump")
    ok("it also signs a large file with both paddings, decrypts OAEP and derives a secret")
    assert agent.stop() == 0


def serve_tls(label: str) -> None:
    before = count_entries("Sign")
    run(f"openssl req -x509 -new {PROVIDER} -key {uri(label)} -subj /CN=localhost -out {label}.pem")
    run(f"openssl verify -check_ss_sig -CAfile {label}.pem {label}.pem")
    options = f"-key {uri(label)} -cert {label}.pem -accept 127.0.0.1:{PORT} -www"
    server = Server("s_server", f"openssl s_server {PROVIDER} {options}")
    server.wait_until(lambda: listens(PORT))
    for version in ("--tlsv1.3", "--tls-max 1.2"):
        run(f"curl --silent --show-error --fail --cacert {label}.pem {version} https://localhost:{PORT}/")
    server.stop()
    assert count_entries("Sign") - before == 3


def uri(label: str) -> str:
    return f"pkcs11:token={label};object={label}"
