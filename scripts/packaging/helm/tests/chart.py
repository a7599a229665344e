"""Renders the chart with the values that the guide shows. The test's folder is HOME."""

import json
import pathlib
import re
import subprocess

import yaml

from lib.harness import waiting

REPOSITORY = pathlib.Path(__file__).resolve().parents[4]
CHART = REPOSITORY / "scripts/packaging/helm/conclave"
GUIDE = "docs/guides/kubernetes.md"
KMS_HEADING = "Seal with another KMS"
WORK = pathlib.Path.home()
NODES = ("n1", "n2", "n3")
NAMESPACE = "kms"


def run(*command, **options):
    """Returns the output of a command that must succeed."""
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=300, **options)
    assert done.returncode == 0, f"{command} failed:\n{done.stdout}{done.stderr}"
    return done.stdout


def refusal(*command, **options):
    """Returns the error of a command that must fail."""
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=300, **options)
    assert done.returncode != 0, f"{command} succeeded:\n{done.stdout}"
    return done.stderr


def wait_for(what, condition, seconds=180):
    return waiting.wait_for(what, condition, seconds)


def fill(text, placeholders):
    for placeholder, value in placeholders.items():
        text = text.replace(placeholder, value)
    return text


def split_guide() -> tuple[str, str]:
    """The guide's part about `cluster up`, and its part about another KMS."""
    first, second = (REPOSITORY / GUIDE).read_text().split(f"\n## {KMS_HEADING}\n")
    return first, second


def guide_values(file, placeholders, is_for_up=False):
    """The values that the guide saves as `file`."""
    block = re.search(rf"save {file} -->\n```yaml\n(.*?)```", split_guide()[0 if is_for_up else 1], re.DOTALL)
    return yaml.safe_load(fill(block[1], placeholders))


def value_flags(*layers):
    """Helm's flags for these values. A later layer overrides an earlier one."""
    flags = []
    for number, layer in enumerate(layers):
        file = WORK / f"layer-{number}.json"
        file.write_text(json.dumps(layer))
        flags += ["--values", file]
    return flags


def template_command(*layers, namespace=NAMESPACE):
    return ["helm", "template", "conclave", CHART, "--namespace", namespace, *value_flags(*layers)]


def render(*layers, namespace=NAMESPACE):
    """Returns the objects by kind and name."""
    text = run(*template_command(*layers, namespace=namespace))
    objects = [found for found in yaml.load_all(text, yaml.CSafeLoader) if found]
    by_name = {(found["kind"], found["metadata"]["name"]): found for found in objects}
    assert len(by_name) == len(objects), "two objects have the same name"
    return by_name


def selects(selector, pod):
    return selector.items() <= pod["metadata"]["labels"].items()


def variants(placeholders):
    """The layers that each variant adds to the guide's values.yaml."""
    aws = guide_values("aws.yaml", placeholders)
    key = "arn:aws:kms:root:123456789012:key/"
    everything = {
        "image": {"digest": "sha256:" + "0" * 64, "pullSecrets": ["registry"]},
        "nodes": {
            "n1": {"maintenance": True, "dataFolder": "recovered", "serviceAccountAnnotations": {"a": "b"}},
            "n2": {"extraConfig": "# Only this node.\n[log]\nlevel = 'debug'\n"},
            "n4": {"zone": "eu-west-1a", "keyArn": key + "4"},
            "5": {"zone": "eu-west-1b", "keyArn": key + "5"},
        },
        "sigv4": True,
        "proxyProtocolFrom": ["192.0.2.0/24"],
        "service": {"type": "LoadBalancer", "annotations": {"a": "b"}},
        "storage": {"className": "fast"},
        "nodeSelector": {"pool": "kms"},
        "tolerations": [{"key": "kms", "operator": "Exists"}],
        "podAnnotations": {"a": "b"},
        "userId": 1000000000,
        "networkPolicy": {"clients": [{"ipBlock": {"cidr": "192.0.2.0/24"}}]},
        "extraVolumes": [{"name": "audit", "emptyDir": {}}],
        "extraVolumeMounts": [{"name": "audit", "mountPath": "/var/log/conclave"}],
    }
    trial = {
        "nodes": {node: {"zone": "local"} for node in NODES},
        "zoneLabel": "",
        "oneNodePerMachine": False,
        "userId": None,
        "networkPolicy": {"enabled": False},
    }
    return {
        "plain": [],
        "cert-manager": [guide_values("cert-manager.yaml", {}), {"tls": {"certManager": {"region": "eu"}}}],
        "aws-roles": [aws, {"seal": {"ca": ""}}],
        "aws-keys": [{"seal": {"provider": "aws"}}],
        "everything": [guide_values("operations.yaml", {}), everything],
        "trial": [trial],
    }
