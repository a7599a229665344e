"""Terraform's AWS provider. scripts/checks/aws-links names the command and the provider's folder."""

import base64
import json
import os
import shutil
import subprocess
from pathlib import Path

SOURCES = Path(__file__).with_name("terraform")


class Terraform:
    """Has two configurations: `keys` with the primary and the replica, and `use` with data sources."""

    def __init__(self, domains):
        self.directory = domains.directory
        self.regions = dict(zip(("home", "away"), domains.names, strict=True))
        for name in ("keys", "use"):
            (self.directory / name).mkdir()
            for source in ("providers.tf", f"{name}.tf"):
                shutil.copy(SOURCES / source, self.directory / name)
            self.run(name, "init", f"-plugin-dir={os.environ['CONCLAVE_TERRAFORM_PLUGINS']}")

    def run(self, name, *words, **variables):
        """Runs a command for a configuration, and returns the outputs."""
        directory = self.directory / name
        (directory / "terraform.tfvars.json").write_text(json.dumps(self.regions | variables))
        command = [os.environ["CONCLAVE_TERRAFORM"], *words, "-input=false", "-no-color"]
        done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
        if done.returncode:
            raise RuntimeError(f"{words}: exit code {done.returncode}\n{done.stdout[-3000:]}{done.stderr}")
        state = directory / "terraform.tfstate"
        outputs = json.loads(state.read_text())["outputs"] if state.exists() else {}
        return {name: output["value"] for name, output in outputs.items()}

    def use(self, key_id, context, plaintext, ciphertexts):
        """Returns, for each domain in `ciphertexts`, a new ciphertext and the plaintexts of the domain's list."""
        encoded = {name: [base64.b64encode(it).decode() for it in blobs] for name, blobs in ciphertexts.items()}
        variables = {"key_id": key_id, "context": context, "plaintext": plaintext, "ciphertexts": encoded}
        results = self.run("use", "apply", "-auto-approve", **variables)["results"]
        return {
            name: (base64.b64decode(blob), [plaintexts[number] for number in sorted(plaintexts, key=int)])
            for name, (blob, plaintexts) in results.items()
            if name in ciphertexts
        }
