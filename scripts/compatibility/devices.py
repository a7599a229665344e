"""Gives a node the seal `file`, or a key store in SoftHSM. Released fixtures contain the names in this module."""

import os
from pathlib import Path

from lib.harness import hsm, tools
from lib.harness.client import Client, encode
from lib.harness.cluster import Node

KEY_STORE = "main"
# The folder with the store's token, below the folder of a cluster. A restore gets a copy of it.
TOKEN_FOLDER = "files"
PIN_FILE = f"{TOKEN_FOLDER}/hsm/pin"
SEAL_KEY_FILE = "seal.key"


def create_seal_key(node: Node) -> None:
    path = node.folder / SEAL_KEY_FILE
    path.touch(0o600)
    path.write_text(encode(os.urandom(32)))


def has_seal_key(node: Node) -> bool:
    return (node.folder / SEAL_KEY_FILE).exists()


def add_file_seal(node: Node) -> None:
    node.sections += f'[seal]\ntype = "file"\n[seal.file]\nkey_file = "{SEAL_KEY_FILE}"\n'
    node.configure()


def create_token(cluster_folder: Path) -> None:
    hsm.create_token(cluster_folder / TOKEN_FOLDER)


def add_key_store(node: Node) -> None:
    variables = hsm.configure(node.folder.parent / TOKEN_FOLDER)
    node.launcher = ["env", *(f"{name}={value}" for name, value in variables.items())]
    node.sections += hsm.key_store_section(KEY_STORE)
    node.configure()


def with_token(client: Client) -> Client:
    """The client for commands that open the token themselves."""
    return client.with_env(**hsm.configure(client.cwd / TOKEN_FOLDER))


def format_object_flags(name: str) -> str:
    """The flags of `hsm create-key` for an object of the store."""
    token = f"--module {tools.softhsm_module()} --token-label {hsm.LABEL} --pin-file {PIN_FILE}"
    return f"{token} --label {KEY_STORE}.{name}"
