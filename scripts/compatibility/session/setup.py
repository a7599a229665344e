"""Steps that set up the machines of a cluster from its description, and check an HSM. No node runs."""

import os
import pwd

from compatibility.session.recorder import Recorder
from lib.harness import hsm, tools

DESCRIPTION = """\
cluster = "example"
domain_name = "eu"
account = "123456789012"
operator = "alice"
clients = { app = ["key-user"] }
regions = ["eu"]
"""
NODES = ["n1", "n2", "n3"]


def machines(session: Recorder) -> None:
    client = session.client
    user = pwd.getpwuid(os.geteuid()).pw_name
    # `cluster install` creates these folders, and their defaults are outside the session's folder.
    folders = {"data_dir": "data", "cache_dir": "cache", "start_code_file": "run/start-code"}
    settings = "".join(f'{name} = "{client.cwd}/machines/{path}"\n' for name, path in folders.items())
    description = f"{DESCRIPTION}[settings]\n{settings}"
    for number, name in enumerate(NODES, 1):
        description += f'[[nodes]]\nname = "{name}"\naddress = "127.0.0.{number}"\nzone = "{name}"\nregion = "eu"\n'
        request = session.step("cluster request", f"{name} --dir machines/{name} --user {user}", name)
        client.write(f"cluster/{name}.csr", request["request_pem"])
    client.write("cluster/cluster.toml", description)
    session.step("cluster configure", "--in cluster --new-ca")
    machine = f"--dir machines/n1 --user {user}"
    session.step("cluster install", f"--in cluster/setup/n1.setup {machine}")
    session.step("cluster set-domain-id", f"{'a' * 32} {machine}")


def hsm_token(session: Recorder) -> None:
    folder = session.client.cwd / "token"
    hsm.create_token(folder)
    token = f"--module {tools.softhsm_module()} --token-label {hsm.LABEL} --pin-file token/hsm/pin"
    session.using(session.client.with_env(**hsm.configure(folder))).step("hsm check", token)
