"""Checks each variant of the values at the API server, and its configuration with the binary."""

import base64
import copy
import http.server
import urllib.parse

from chart import WORK, refusal, render, run, variants, wait_for
from domains import Client
from kubernetes import as_stream, call
from pods import HOST_ADDRESS, SEALING_HOST
from short import base_values, create_pod, secret, tls_secret

from lib.harness.tls import serve_https

NAMESPACE = "strict"
CREATE = f"kubectl create --namespace {NAMESPACE} --dry-run=server --validate=strict --warnings-as-errors -f -".split()
USAGES = {"digital signature": None, "server auth": "serverAuth", "client auth": "clientAuth"}


def validate_at_api_server(sealing):
    run("kubectl", "create", "namespace", NAMESPACE)
    levels = (f"pod-security.kubernetes.io/{mode}=restricted" for mode in ("enforce", "warn"))
    run("kubectl", "label", "namespace", NAMESPACE, *levels)
    wait_for(
        "the controllers", lambda: call("GET", f"/api/v1/namespaces/{NAMESPACE}/serviceaccounts/default")[0] == 200
    )
    for name, layers in variants(sealing.placeholders).items():
        # The API server does not know cert-manager's kinds.
        objects = [
            it
            for it in render(*base_values(sealing), *layers, namespace=NAMESPACE).values()
            if it["kind"] != "Certificate"
        ]
        stateful_set = next(found for found in objects if found["kind"] == "StatefulSet")
        pod = {"apiVersion": "v1", "kind": "Pod", **copy.deepcopy(stateful_set["spec"]["template"])}
        pod["metadata"]["name"] = "probe"
        pod["spec"]["serviceAccountName"] = "default"
        pod["spec"]["volumes"].append({"name": "data", "persistentVolumeClaim": {"claimName": "data"}})
        run(*CREATE, input=as_stream([*objects, pod]))
        print(f"ok  variant {name} passes strict validation and the restricted level")

    for spec in (pod["spec"], stateful_set["spec"]["template"]["spec"]):
        spec["containers"][0]["securityContext"]["allowPrivilegeEscalation"] = True
    assert 'forbidden: violates PodSecurity "restricted' in refusal(*CREATE, input=as_stream([pod]))
    assert "would violate PodSecurity" in refusal(*CREATE, input=as_stream([stateful_set]))
    stateful_set["spec"]["replica"] = 1
    assert 'unknown field "spec.replica"' in refusal(*CREATE, input=as_stream([stateful_set]))
    print("ok  control: a privileged pod and an unknown field are refused")


def issue_as_requested(certificate):
    """Signs what a cert-manager Certificate asks for, with OpenSSL and the guide's CA."""
    spec = certificate["spec"]
    assert (spec["privateKey"]["algorithm"], spec["privateKey"]["size"]) == ("ECDSA", 256)
    names = [f"URI:{uri}" for uri in spec["uris"]] + [f"DNS:{host}" for host in spec["dnsNames"]]
    extensions = [
        "basicConstraints=critical,CA:FALSE",
        "keyUsage=critical,digitalSignature",
        "extendedKeyUsage=" + ",".join(filter(None, (USAGES[usage] for usage in spec["usages"]))),
        "subjectAltName=" + ",".join(names),
    ]
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -CA pki/ca.pem -CAkey pki/ca.key"
    subject = f"/ST={spec['subject']['provinces'][0]}/CN={spec['commonName']}"
    flags = ["-days", str(int(spec["duration"].removesuffix("h")) // 24), "-subj", subject]
    flags += [word for extension in extensions for word in ("-addext", extension)]
    run(*request.split(), *flags, "-keyout", "requested.key", "-out", "requested.pem", cwd=WORK)
    return tls_secret(WORK / "requested")


def start_mock_sts(access_key):
    """Exchanges only the token of n2's pod, and only for the role of n2."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
            is_n2 = form["WebIdentityToken"] == "token-of-conclave-n2-0" and form["RoleArn"].endswith("/conclave-n2")
            self.send_response(200 if is_n2 else 403)
            body = (
                f"""<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>
                <AccessKeyId>{access_key["access_key_id"]}</AccessKeyId>
                <SecretAccessKey>{access_key["secret_access_key"]}</SecretAccessKey>
                </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"""
                * is_n2
            )
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body.encode())

        def log_message(self, *_):
            pass

    serve_https(http.server.HTTPServer((HOST_ADDRESS, 8443), Handler), WORK / "root/pki/n4")


def check_configurations(sealing, secrets):
    """Runs `server --check --strict` in the pod of n2, which also encrypts and decrypts with the seal's key."""
    # The guide has deleted the local copy of this key.
    key = sealing.folder / "pki/seal-n2.key"
    key.touch(0o600)
    key.write_bytes(base64.b64decode(secrets["Secret", "conclave-n2-seal"]["data"]["tls.key"]))
    access_key = Client(sealing.folder, "seal-n2", SEALING_HOST).json("access-key", "create")
    start_mock_sts(access_key)
    file = "[default]\naws_access_key_id = {access_key_id}\naws_secret_access_key = {secret_access_key}\n"
    base = base_values(sealing)
    # The sealing domain and the mock take the place of AWS.
    endpoints = {"endpoint": f"https://{SEALING_HOST}:7443", "stsEndpoint": f"https://{SEALING_HOST}:8443"}
    local = {
        "domainId": "b" * 32,
        "seal": base[1]["seal"] | {"aws": endpoints},
        "nodes": {"n2": base[0]["nodes"]["n2"]},
    }
    for name, layers in variants(sealing.placeholders).items():
        objects = render(*base, *layers, local, {"userId": 65532}) | secrets
        objects["Secret", "backups"] = secret(id=b"dummy", secret=b"dummy")
        if name == "aws-keys":
            objects["Secret", "conclave-n2-seal"] = secret(credentials=file.format(**access_key).encode())
        if certificate := objects.get(("Certificate", "conclave-n2")):
            objects["Secret", certificate["spec"]["secretName"]] = issue_as_requested(certificate)
        pod = create_pod(objects, "n2")
        run(*pod.exec_prefix(), "conclave", *pod.container["args"], "--check", "--strict")
        print(f"ok  variant {name} gives a configuration without warnings, and a seal that works")
