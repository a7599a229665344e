"""OpenSSL, ssh-keygen, jarsigner, pkcs11-tool and GnuTLS with the PKCS#11 library."""

import os
import zipfile
from pathlib import Path

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding
from integrations.harness.cluster import Cluster
from integrations.harness.processes import attempt, ok, refused, run
from integrations.tests.support.pkcs11 import (
    KEYS,
    count_entries,
    create_keys,
    engine_key,
    library_path,
    register_with_p11_kit,
    self_sign,
    serve,
)
from integrations.tests.support.pkcs11_library import LIBRARY

NEEDS = [LIBRARY, "libp11", "ssh-keygen", "jarsigner", "pkcs11-tool", "p11tool"]
AUTHORITIES = ("rsa", "p256", "p384")
MESSAGE = b"release 1.0"


def main() -> None:
    Cluster()
    create_keys(*KEYS)
    # The Ed25519 key is there throughout, and must not hide the others.
    agent = serve(*KEYS)
    os.environ["PKCS11_MODULE_PATH"] = library_path()
    signatures = issue_x509_certificates() + issue_ssh_certificates() + use_pkcs11_tool() + use_p11_kit()

    # jarsigner needs certificates. That of p256 comes from another key, so Java has to follow the chain.
    run(f"openssl req -new {engine_key('p256')} -subj /CN=code -out code.csr")
    issue("rsa", "code")
    Path("chain.pem").write_text(Path("code.pem").read_text() + Path("rsa.pem").read_text())
    agent.stop()
    # The first slot is empty, and the second has both keys.
    agent = serve("missing", "rsa@java=rsa.pem", "p256@java=chain.pem")
    signatures += 2 + sign_jars()

    run("conclave key disable rsa")
    assert attempt(f"openssl req -new {engine_key('rsa', 'java')} -subj /CN=late").returncode != 0
    agent.wait_until(lambda: "cannot use rsa: DisabledException" in agent.output())
    assert (entries := count_entries("Sign")) == signatures, f"{entries} entries for {signatures} signatures"
    ok(f"a disabled key signs nothing, and the {signatures} signatures before have as many audit entries")


def issue(authority: str, name: str) -> None:
    """Turns NAME.csr into NAME.pem."""
    key = f"-engine pkcs11 -CAkeyform engine -CAkey 'pkcs11:token={authority};object={authority}'"
    run(f"openssl x509 -req -in {name}.csr -CA {authority}.pem {key} -days 1 -out {name}.pem")


def issue_x509_certificates() -> int:
    run("openssl req -new -newkey ed25519 -noenc -keyout leaf.key -subj /CN=leaf -out leaf.csr")
    for authority in AUTHORITIES:
        self_sign(authority)
        issue(authority, "leaf")
        run(f"openssl verify -check_ss_sig -CAfile {authority}.pem leaf.pem")
    refused("openssl verify -CAfile rsa.pem leaf.pem", "verification failed")
    ok("OpenSSL makes a CA with RSA, P-256 and P-384, and verifies a leaf of each")
    return 2 * len(AUTHORITIES)


def issue_ssh_certificates() -> int:
    keygen = f"ssh-keygen -D {library_path()}"
    listed = {line.split()[-1]: line for line in run(keygen).splitlines()}
    run("ssh-keygen -q -t ed25519 -N '' -f ada")
    for authority in AUTHORITIES:
        Path("ca.pub").write_text(f"{listed[authority]}\n")
        run(f"{keygen} -s ca.pub -I ada -n ada ada.pub")
        Path("signers").write_text(f"ada cert-authority {listed[authority]}\n")
        Path("note.sig").write_text(run("ssh-keygen -Y sign -n file -f ada-cert.pub", stdin="note"))
        run("ssh-keygen -Y verify -n file -I ada -f signers -s note.sig", stdin="note")
    ok("ssh-keygen signs a user certificate with each of these keys, and accepts it from that authority")
    return len(AUTHORITIES)


def use_pkcs11_tool() -> int:
    tool = f"pkcs11-tool --module {library_path()} --input-file input --output-file output"

    def public_key(alias: str):
        return serialization.load_pem_public_key(run(f"conclave key public-key {alias}").encode())

    Path("input").write_bytes(MESSAGE)
    run(f"{tool} --token-label ed25519 --sign --mechanism EDDSA --login --pin any")
    public_key("ed25519").verify(Path("output").read_bytes(), MESSAGE)
    for name, algorithm in (("SHA-1", hashes.SHA1()), ("SHA256", hashes.SHA256())):
        oaep = padding.OAEP(padding.MGF1(algorithm), algorithm, None)
        Path("input").write_bytes(public_key("oaep").encrypt(name.encode(), oaep))
        run(f"{tool} --token-label oaep --decrypt --mechanism RSA-PKCS-OAEP --hash-algorithm {name}")
        assert Path("output").read_text() == name
    assert count_entries("Decrypt") == 2
    large = os.urandom(100_000)
    Path("input").write_bytes(large)
    run(f"{tool} --token-label rsa --sign --mechanism SHA256-RSA-PKCS")
    public_key("rsa").verify(Path("output").read_bytes(), large, padding.PKCS1v15(), hashes.SHA256())
    ok("pkcs11-tool signs with Ed25519 and with RSA in parts, and decrypts OAEP with SHA-1 and SHA-256")
    return 2


def use_p11_kit() -> int:
    register_with_p11_kit()
    run(f"openssl req -new {engine_key('p521')} -subj /CN=p521 -out p521.csr", {"PKCS11_MODULE_PATH": None})
    assert "verify OK" in attempt("openssl req -verify -noout -in p521.csr").stderr
    run("p11tool --test-sign 'pkcs11:token=p384;object=p384'")
    ok("OpenSSL and GnuTLS find the library through the packages' module file")
    return 2


def sign_jars() -> int:
    provider = "-keystore NONE -storetype PKCS11 -storepass any -addprovider SunPKCS11 -providerArg java.cfg"
    cases = (("rsa", "SHA256withRSA"), ("rsa", "RSASSA-PSS"), ("p256", "SHA256withECDSA"))
    Path("java.cfg").write_text(f"name = conclave\nlibrary = {library_path()}\nslotListIndex = 1\n")
    for alias, algorithm in cases:
        with zipfile.ZipFile("app.jar", "w") as jar:
            jar.writestr("release.txt", MESSAGE)
        run(f"jarsigner {provider} -sigalg {algorithm} app.jar {alias}")
        report = run("jarsigner -verify -verbose -certs app.jar")
        assert "jar verified" in report and algorithm in report and "CN=rsa" in report, report
    ok("jarsigner signs with RSA, PSS and ECDSA, and verifies each archive")
    return len(cases)
