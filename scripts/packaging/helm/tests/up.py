"""Follows the first part of docs/guides/kubernetes.md in real pods, and then interrupts `conclave cluster up --helm`."""

import base64
import itertools
import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import yaml
from chart import (
    CHART,
    GUIDE,
    KMS_HEADING,
    NAMESPACE,
    NODES,
    REPOSITORY,
    WORK,
    guide_values,
    refusal,
    run,
    split_guide,
    wait_for,
)
from kubernetes import as_stream, complete_cluster, get, is_ready, start_api_server
from long import ZONES, Reader, container, current_pods, print_evidence, wait_for_all
from machines import Machine, shield_real_machine, start_machines
from pods import HOST_ADDRESS, create_folder_in_memory

from lib.harness.client import Json

sys.path.append(str(REPOSITORY / "scripts/docs"))
import bucket
from pages import read_steps

START = "Start a cluster"
COMMANDS_MAX = 5
UP = ["conclave", "cluster", "up", "--helm", "values.yaml"]
TEXT = "Hello, Conclave.\n"
# The test's volumes are much smaller than they claim to be.
SMALL_WINDOW = {"audit: {": "audit: {localGib: 0.01, "}
# The beginning of a step's line, and the seconds from there to the kill.
KILLS = [("- install", 0.7), ("- initialize", 4), ("- give", 0.7), ("- restart", 2), ("- let", 0)]


class UpReader(Reader):
    def skip(self, reason: str) -> None:
        """The script `test` has done what the package would."""

    def add_two_nodes_to_the_values(self) -> None:
        """The machines must then take two nodes each, which also changes the pods of the members."""
        values = yaml.safe_load((WORK / "values.yaml").read_text())
        values["nodes"] |= {"n4": values["nodes"]["n1"], "n5": values["nodes"]["n2"]}
        (WORK / "values.yaml").write_text(json.dumps(values | {"oneNodePerMachine": False}))


def start_bucket(python: str) -> subprocess.Popen[str]:
    """Starts moto with this interpreter, and sets the variables of its clients."""
    with (WORK / "kubernetes/moto.log").open("w") as log:
        command = [python, "-c", bucket.SERVER]
        server = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)
    assert server.stdout and server.stdout.readline() == "ready\n", "moto does not start"
    os.environ.update(bucket.VARIABLES, AWS_ENDPOINT_URL_S3=f"http://{HOST_ADDRESS}:{bucket.PORT}")
    return server


def check_count_of_commands() -> None:
    """To write a file is a command too."""
    section = split_guide()[0].split(f"\n## {START}\n")[1].split("\n## ")[0]
    blocks = re.findall(r"```(\w+)\n(.*?)\n```", section, re.DOTALL)
    count = sum(1 if language == "yaml" else len(re.split(r"\n|;|&&|\|", text)) for language, text in blocks)
    assert 0 < count <= COMMANDS_MAX and "for the test: $" not in section, count
    print(f"ok  the guide needs {count} commands")


def create_directory(name: str, changes: Json) -> Path:
    """A directory with the guide's values, in which `changes` replace whole sections."""
    folder = WORK / name
    folder.mkdir()
    (folder / "values.yaml").write_text(json.dumps(guide_values("values.yaml", SMALL_WINDOW, is_for_up=True) | changes))
    return folder


def check_mistakes_change_nothing() -> None:
    nodes = {node: {"zone": f"other-{node}"} for node in NODES}
    for name, changes, message in [
        ("zone", {"nodes": nodes}, "n1 needs a ready machine"),
        ("class", {"storage": {"className": "fast"}}, "no storage class fast"),
        ("bucket", {"backup": {"to": "s3://missing/backups"}}, "s3://missing/backups"),
        ("setting", {"extraConfig": "[limits]\nunknown = 1"}, "the settings of n1"),
    ]:
        folder = create_directory(f"wrong-{name}", changes)
        error = refusal(*UP, cwd=folder)
        assert message in error and "Nothing was changed" in error, error
        assert [file.name for file in folder.iterdir()] == ["values.yaml"]
    assert NAMESPACE not in [it["metadata"]["name"] for it in get("/api/v1/namespaces")["items"]]
    print("ok  a wrong zone, storage class, bucket or setting is named before anything is changed")


def check_pod_decrypts(name: str) -> None:
    wait_for(
        f"the pod {name}", lambda: get(f"/api/v1/namespaces/default/pods/{name}")["status"]["phase"] == "Succeeded"
    )
    log = run("kubectl", "logs", "--namespace=default", name, "--container=decrypt")
    assert TEXT in log, log


def run_application(name: str, encrypts: bool = False) -> None:
    """Runs the example's pod with a volume that outlasts the pod, and so keeps the first ciphertext."""
    *_, pod = yaml.safe_load_all((WORK / "setup/app.yaml").read_text())
    folder = WORK / "disks/application"
    folder.mkdir(exist_ok=True)
    folder.chmod(0o777)
    spec = pod["spec"]
    pod["metadata"]["name"] = name
    spec["volumes"] = [it for it in spec["volumes"] if it["name"] != "data"]
    spec["volumes"].append({"name": "data", "hostPath": {"path": str(folder)}})
    spec["initContainers"] = [it for it in spec["initContainers"] if encrypts or it["name"] != "encrypt"]
    run("kubectl", "create", "--filename=-", input=as_stream([pod]))
    check_pod_decrypts(name)


def read_secrets(namespace: str) -> dict[str, Json]:
    """Without helm's own records."""
    secrets = get(f"/api/v1/namespaces/{namespace}/secrets")["items"]
    return {it["metadata"]["name"]: it["data"] for it in secrets if not it["type"].startswith("helm.sh/")}


def check_secrets_stay_in_their_place() -> None:
    secrets = read_secrets(NAMESPACE)
    keys = {base64.b64decode(secrets[f"conclave-{node}-seal"]["seal.key"]).strip() for node in NODES}
    assert len(keys) == len(NODES)
    keys |= {base64.b64decode(secrets[f"conclave-{node}-tls"]["tls.key"]).strip() for node in NODES}
    outside = [file.read_bytes() for name in ("pki", "setup", "usb/safe") for file in (WORK / name).iterdir()]
    release = run("helm", "get", "all", "conclave", "--namespace", NAMESPACE).encode()
    assert not any(key in content for key in keys for content in [*outside, release])
    inside = [release, *(base64.b64decode(text) for data in secrets.values() for text in data.values())]
    inside += [file.read_bytes() for file in WORK.glob("disks/**/*") if file.is_file()]
    (share,) = WORK.glob("usb/safe/operator-share-*")
    for file in (share, WORK / "usb/safe/ca.key"):
        assert not any(file.read_bytes().strip() in content for content in inside), file
    print("ok  the keys of the nodes are only in their Secrets, and Kubernetes has neither the share nor the CA's key")


def check_power_cut(machines: dict[str, Machine]) -> None:
    run_application("before-the-cut", encrypts=True)
    pods = wait_for_all("ready pods", is_ready)
    restarts = {pod["metadata"]["name"]: container(pod)["restartCount"] for pod in pods.values()}
    for pod in pods.values():
        machines[pod["spec"]["nodeName"]].kill(pod)
    wait_for_all("new processes", lambda pod: container(pod)["restartCount"] > restarts[pod["metadata"]["name"]])
    run_application("after-the-cut")
    wait_for_all("ready pods", is_ready)
    print("ok  after a kill of all nodes at once, the application decrypts unaided")


def check_plain_upgrade() -> None:
    before = get("configmaps/conclave-n1")["data"]
    run("helm", "upgrade", "conclave", CHART, "--namespace", NAMESPACE, "--values", WORK / "values.yaml")
    assert get("configmaps/conclave-n1")["data"] == before and "domain_id" in before["conclave.toml"]
    steps = json.loads(run(*UP, "--output=json", cwd=WORK))["steps"]
    assert steps == [], steps
    print("ok  `helm upgrade` keeps the domain id and the CA, and leaves nothing to do for `up`")


def check_growth(secrets: dict[str, Json]) -> None:
    wait_for("five ready pods", lambda: sum(map(is_ready, current_pods().values())) == 5)
    assert not any("podAntiAffinity" in pod["spec"]["affinity"] for pod in current_pods().values())
    run_application("after-the-growth")
    run("helm", "uninstall", "conclave", "--namespace", NAMESPACE)
    run("kubectl", "delete", "pods", "--all", "--namespace", NAMESPACE)
    assert secrets.items() <= read_secrets(NAMESPACE).items()
    print("ok  five nodes decrypt the first ciphertext, and neither `up` nor `helm uninstall` has touched a Secret")


def kill_at(folder: Path, step: str, delay_secs: float) -> None:
    """Kills the command together with its kubectl and helm."""
    options: Json = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen([*UP, "--yes"], cwd=folder, text=True, start_new_session=True, **options) as process:
        for line in process.stdout or []:
            print(f"    {line}", end="")
            if line.startswith(step):
                time.sleep(delay_secs)
                os.killpg(process.pid, signal.SIGKILL)
                return
    raise AssertionError(f"`up` has ended before the step `{step}`")


def check_interruptions() -> None:
    namespace = "interrupted"
    locations = {"backup": {"to": "s3://example/second"}, "audit": {}}
    folder = create_directory(namespace, locations | {"up": {"namespace": namespace}})
    secrets: dict[str, Json] = {}
    for step, delay_secs in KILLS:
        kill_at(folder, step, delay_secs)
        # The first kill may come before the step has created the bucket's Secret.
        earlier, secrets = secrets, read_secrets(namespace)
        assert not (changed := [name for name, data in earlier.items() if secrets.get(name) != data]), changed
        print(f"ok  killed during `{step}`")
    result = json.loads(run(*UP, "--yes", "--output=json", cwd=folder))
    assert result["domain_id"] == (folder / "safe/domain-id").read_text().strip() and result["key_arn"], result
    assert "prove the operator shares" in result["steps"] and read_secrets(namespace) == secrets, result
    print("ok  the repeated command ends with one domain, a proved share, and the first Secrets")

    run("kubectl", "delete", "pvc", "--all", "--wait=false", "--namespace", namespace)
    run("kubectl", "delete", "pods", "--all", "--namespace", namespace)

    def has_new_pods() -> bool:
        pods = get(f"/api/v1/namespaces/{namespace}/pods")["items"]
        return sum(bool(container(pod).get("started")) for pod in pods) == len(NODES)

    wait_for("pods with empty volumes", has_new_pods)
    error = refusal(*UP, cwd=folder)
    assert "conclave backup restore" in error and "Nothing was changed" in error, error
    print("ok  with empty volumes, the command refuses, and names the restore")


def main(machines: dict[str, Machine]) -> None:
    check_count_of_commands()
    shield_real_machine()
    create_folder_in_memory("kubernetes")
    os.chdir(WORK / "kubernetes")
    start_api_server("")
    machines |= start_machines(ZONES.values())
    complete_cluster(machines)
    moto = start_bucket(sys.argv[1])
    check_mistakes_change_nothing()

    (WORK / "usb").mkdir()
    reader = UpReader(None, machines)
    reader.placeholders |= SMALL_WINDOW | {"/media/usb/": f"{WORK}/usb/"}
    # The log keeps the command's output, also if the terminal gives up on it.
    reader.terminal.run(f'conclave() {{ command conclave "$@" 2>&1 | tee -a {WORK}/up.log; }}')
    steps = list(itertools.takewhile(lambda step: step.heading != KMS_HEADING, read_steps(REPOSITORY, GUIDE)))
    for step in (step for step in steps if step.heading == START):
        reader.follow(step)
    print((WORK / "up.log").read_text())
    check_pod_decrypts("app")
    print("ok  the example's pod encrypts and decrypts")
    check_secrets_stay_in_their_place()
    check_power_cut(machines)
    check_plain_upgrade()
    secrets = read_secrets(NAMESPACE)
    for step in (step for step in steps if step.heading != START):
        reader.follow(step)
    check_growth(secrets)
    check_interruptions()
    moto.kill()


def print_state() -> None:
    for log in WORK.glob("up.log"):
        print(f"--- {log}", log.read_text(), sep="\n")
    sys.stdout.flush()
    subprocess.run(["helm", "list", "--all-namespaces"], check=False, timeout=20)


if __name__ == "__main__":
    started: dict[str, Machine] = {}
    try:
        main(started)
    except BaseException:
        print_evidence(started)
        print_state()
        raise
