"""Checks the rendered manifests of each variant, and the refusal of dangerous values. Needs only helm."""

import tomllib

from chart import CHART, NODES, guide_values, refusal, render, run, selects, template_command, value_flags, variants

PLACEHOLDERS = {f"KEY_OF_{node.upper()}": f"key-of-{node}" for node in NODES} | {"ID_OF_THE_SEALING_DOMAIN": "a" * 32}
PEM = "-----BEGIN CERTIFICATE-----\r\nAAAA\r\n-----END CERTIFICATE-----\r\n"
BASE = [guide_values("values.yaml", PLACEHOLDERS), {"tls": {"ca": PEM}, "seal": {"ca": PEM}}]
BACKUP = '[backup]\nto = "s3://store/backups"\n'
SYSLOG = '[[audit.syslog]]\nname = "siem"\n'
ARCHIVE = {"audit": {"archiveTo": "s3://store/backups-audit"}, "extraConfig": BACKUP}


def pods_of(objects):
    return {name: found["spec"]["template"] for (kind, name), found in objects.items() if kind == "StatefulSet"}


def secret_names(value):
    """Yields every Secret that a part of a pod names, whether as a volume, a projection or a variable."""
    if isinstance(value, list):
        for item in value:
            yield from secret_names(item)
    elif isinstance(value, dict):
        for key, item in value.items():
            if key in ("secret", "secretRef", "secretKeyRef"):
                yield item.get("secretName") or item["name"]
            yield from secret_names(item)


def check_isolation(objects):
    """Each pod has only its own credentials, and no rights in Kubernetes."""
    assert not {kind for kind, _ in objects} & {"Secret", "Role", "RoleBinding", "ClusterRoleBinding"}
    keys = set()
    for name, pod in pods_of(objects).items():
        spec = pod["spec"]
        seal = tomllib.loads(objects["ConfigMap", name]["data"]["conclave.toml"])["seal"]
        has_role = "role_arn" in seal.get("kms", {}).get("credentials", {})
        own = {f"{name}-tls"} if has_role else {f"{name}-tls", f"{name}-seal"}
        assert set(secret_names(spec)) - {"backups", "conclave-s3"} == own, name
        assert objects["StatefulSet", name]["spec"]["replicas"] == 1
        assert spec["serviceAccountName"] == name and ("ServiceAccount", name) in objects
        assert spec["automountServiceAccountToken"] is False
        (container,) = spec["containers"]
        assert container["securityContext"]["readOnlyRootFilesystem"] and "command" not in container
        assert not any(key.startswith("subPath") for mount in container["volumeMounts"] for key in mount)
        keys.add(seal["kms"]["key_arn"] if "kms" in seal else f"{name}-seal")
    assert len(keys) == len(pods_of(objects))


def check_availability(objects):
    """No change restarts a pod by itself, the budget covers every pod, and only readiness depends on the seal."""
    pods = pods_of(objects)
    budget = objects["PodDisruptionBudget", "conclave"]["spec"]
    assert budget["minAvailable"] == len(pods) - 1
    for name, pod in pods.items():
        assert objects["StatefulSet", name]["spec"]["updateStrategy"] == {"type": "OnDelete"}
        assert selects(budget["selector"]["matchLabels"], pod)
        assert [other for other in pods if selects(objects["Service", other]["spec"]["selector"], pod)] == [name]
        container = pod["spec"]["containers"][0]
        startup, liveness, readiness = (container[f"{kind}Probe"] for kind in ("startup", "liveness", "readiness"))
        assert [probe["httpGet"]["path"] for probe in (startup, liveness, readiness)] == ["/health"] * 2 + ["/ready"]
        assert startup["periodSeconds"] * startup["failureThreshold"] >= 3600


def check_placement_and_network(objects):
    zones = {pod["spec"]["nodeSelector"]["topology.kubernetes.io/zone"] for pod in pods_of(objects).values()}
    assert len(zones) == 3
    for pod in pods_of(objects).values():
        required = pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
        (term,) = required["nodeSelectorTerms"]
        assert {"key": "kubernetes.io/arch", "operator": "In", "values": ["amd64", "arm64"]} in term["matchExpressions"]
    rules = objects["NetworkPolicy", "conclave"]["spec"]["ingress"]
    ((peers,),) = [rule["from"] for rule in rules if {"port": 7401} in rule["ports"]]
    assert peers == {"podSelector": objects["PodDisruptionBudget", "conclave"]["spec"]["selector"]}
    assert all(rule["from"] for rule in rules if {"port": 7402} in rule["ports"])


def check_address_families():
    """The kubelet must reach the probe port in maintenance too. Values of older releases have no `ipv6`."""
    for ipv6, address in [(None, "0.0.0.0"), (False, "0.0.0.0"), (True, "[::]")]:
        files = render(*BASE, {"ipv6": ipv6, "sigv4": True})["ConfigMap", "conclave-n1"]["data"]
        node = tomllib.loads(files["conclave.toml"])
        maintenance = tomllib.loads(files["maintenance.toml"])
        listeners = [node["api"], node["peer"], node["sigv4"], node["probe"], maintenance["probe"]]
        assert {listener["listen"].rpartition(":")[0] for listener in listeners} == {address}


def audit_section(*layers):
    return tomllib.loads(render(*BASE, *layers)["ConfigMap", "conclave-n1"]["data"]["conclave.toml"]).get("audit")


def check_archive():
    """The window fits the volume. Values of older releases have no `audit`."""
    assert audit_section() is None and audit_section({"audit": None}) is None
    default = {"archive_to": ARCHIVE["audit"]["archiveTo"], "local_gib": 8}
    mount = {"name": "audit", "mountPath": "/audit"}
    for values, differences in [
        ({}, {}),
        ({"storage": {"size": "3000M"}}, {"local_gib": 0.39}),
        ({"storage": {"size": "1Ti"}}, {"local_gib": 50}),
        ({"audit": {"localGib": 9}}, {"local_gib": 9}),
        # `--set` passes a fraction as a string.
        ({"audit": {"localGib": "0.5"}}, {"local_gib": 0.5}),
        ({"audit": {"localGib": "0.01"}}, {"local_gib": 0.01}),
        ({"audit": {"localGib": 99}, "storage": {"grownTo": "200Gi"}}, {"local_gib": 99}),
        ({"audit": {"archiveTo": "/audit/eu"}, "extraVolumeMounts": [mount]}, {"archive_to": "/audit/eu"}),
        ({"nodes": {"n1": {"extraConfig": "[audit] # n1\nretention_days_min = 1"}}}, {"retention_days_min": 1}),
        (
            {"extraConfig": BACKUP + SYSLOG + "permits_archiving = true"},
            {"syslog": [{"name": "siem", "permits_archiving": True}]},
        ),
    ]:
        assert audit_section(ARCHIVE, values) == default | differences, values
    for values, message in [
        ({"audit": {"localGib": 9.01}}, "fits at most 9;"),
        ({"audit": {"localGib": "9.01"}}, "fits at most 9;"),
        ({"audit": {"localGib": 0}}, "localGib"),
        ({"audit": {"localGib": "0.009"}}, "localGib"),
        ({"audit": {"localGib": "8Gi"}}, "localGib"),
        ({"audit": {"archiveTo": "", "localGib": 1}}, "needs audit.archiveTo"),
        ({"audit": {"archiveTo": "audit"}}, "archiveTo"),
        ({"audit": {"archiveTo": "/var/lib/conclave/audit"}}, "no writable volume"),
        ({"audit": {"archiveTo": "s3://store/"}}, "overlaps the backups"),
        ({"audit": {"archiveTo": "s3://store/backups/audit"}}, "overlaps the backups"),
        ({"storage": {"size": "2Gi"}}, "too small"),
        ({"extraConfig": "# [backup]\n"}, "needs scheduled backups"),
        ({"extraConfig": BACKUP + SYSLOG}, "needs permits_archiving"),
        ({"extraConfig": BACKUP + "[audit]\nlocal_gib = 1"}, "remove archive_to and local_gib"),
    ]:
        error = refusal(*template_command(*BASE, ARCHIVE, values))
        assert message in error, f"{values}: {error}"


def check_seal_file() -> None:
    """Each node reads its key from its own Secret, and the release keeps what `cluster up` has added to the values."""
    base = [guide_values("values.yaml", {}, is_for_up=True), {"tls": {"ca": PEM}, "domainId": "b" * 32}]
    run("helm", "lint", "--strict", CHART, *value_flags(*base))
    objects = render(*base, {"extraConfig": "[backup]\nkeep = 3"})
    for check in (check_isolation, check_availability, check_placement_and_network):
        check(objects)
    config = tomllib.loads(objects["ConfigMap", "conclave-n1"]["data"]["conclave.toml"])
    assert config["seal"] == {"type": "file", "file": {"key_file": "/run/secrets/seal/seal.key"}}
    assert config["backup"] == base[0]["backup"] | {"keep": 3}
    assert objects["ConfigMap", "conclave"]["data"] == {"domain-id": "b" * 32, "ca.pem": PEM}
    for values, message in [
        ({"nodes": {"n1": BASE[0]["nodes"]["n1"]}}, "n1.keyArn has no use"),
        ({"seal": {"provider": "aws"}}, "n1 has no keyArn"),
        ({"tls": {"ca": ""}}, "conclave cluster up --helm"),
        ({"extraConfig": BACKUP}, "it comes from backup.to"),
        ({"backup": {"to": "/backups"}}, "backup.to is on no writable volume"),
        ({"backup": {"to": "s3://example/conclave"}}, "overlaps the backups"),
        ({"up": {"namespace": "K M S"}}, "namespace"),
    ]:
        error = refusal(*template_command(*base, values))
        assert message in error, f"{values}: {error}"


def check_refusals():
    first_key = BASE[0]["nodes"]["n1"]["keyArn"]
    role = {"roleArn": "arn:aws:iam::111122223333:role/all"}
    for values, message in [
        ({"nodes": {"n2": {"keyArn": first_key}}}, "n1 and n2 share"),
        ({"seal": {"provider": "aws"}, "nodes": {"n1": role, "n3": role}}, "n1 and n3 share"),
        ({"nodes": {"n1": role}}, "needs seal.provider aws"),
        ({"nodes": {"n2": {"zone": "eu-west-1a"}}}, "no majority survives"),
        ({"nodes": {"n4": {"keyArn": first_key + "4"}}}, "n4 has no zone"),
        ({"nodes": {"n1": {"keyArn": "alias/seal"}}}, "keyArn"),
        ({"tls": {"ca": ""}}, "tls.ca has no PEM certificate"),
        ({"tls": {"ca": PEM + "-----BEGIN PRIVATE KEY-----"}}, "has a private key"),
        ({"tls": {"certManager": {"enabled": True}}}, "needs cluster"),
        ({"domainId": "a" * 32}, "is the id of the sealing domain"),
        ({"domainId": "eu"}, "domainId"),
        ({"domainID": "b" * 32}, "domainID"),
        ({"extraConfig": "worker_threads = 2"}, "extraConfig"),
        ({"extraEnv": [{"name": "SHARE", "value": "conclave-operator-share-1:AAAA:0"}]}, "never store a share"),
    ]:
        error = refusal(*template_command(*BASE, values))
        assert message in error, f"{values}: {error}"


def main():
    run("helm", "lint", "--strict", CHART, *value_flags(*BASE))
    for name, layers in variants(PLACEHOLDERS).items():
        objects = render(*BASE, *layers)
        check_isolation(objects)
        check_availability(objects)
        if name != "trial":
            check_placement_and_network(objects)
        print(f"ok  variant {name}: {len(objects)} objects")
    check_address_families()
    print("ok  every listener follows the value ipv6")
    check_archive()
    print("ok  the audit archive fits the volume and the other sections")
    check_seal_file()
    print("ok  under the seal file, each node has its key in its own Secret")
    check_refusals()
    print("ok  dangerous values are refused")


if __name__ == "__main__":
    main()
