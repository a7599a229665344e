"""The SoftHSM token of a node. The token and its PIN are in the folder `hsm` beside the node's configuration."""

from pathlib import Path

from lib.harness import processes, tools

# Released fixtures contain the label and the names of the files.
LABEL = "compat"
PIN = "123456"


def create_token(node_folder: Path) -> None:
    (node_folder / "hsm/tokens").mkdir(parents=True)
    (node_folder / "hsm/pin").touch(0o600)
    (node_folder / "hsm/pin").write_text(PIN)
    add_token(node_folder, LABEL)


def add_token(node_folder: Path, label: str) -> None:
    """All tokens have the same PIN."""
    flags = f"--init-token --free --label {label} --pin {PIN} --so-pin {PIN} --module".split()
    processes.check_output([tools.softhsm_util(), *flags, tools.softhsm_module()], node_folder, configure(node_folder))


def configure(node_folder: Path) -> dict[str, str]:
    """Writes SoftHSM's configuration, and returns the variable that names it."""
    path = node_folder / "softhsm2.conf"
    path.write_text(f"directories.tokendir = {node_folder / 'hsm/tokens'}\nobjectstore.backend = file\n")
    return {"SOFTHSM2_CONF": str(path)}


def seal_section() -> str:
    token = f'module = "{tools.softhsm_module()}"\ntoken_label = "{LABEL}"\npin_file = "hsm/pin"\n'
    return f'[seal]\ntype = "pkcs11"\n[seal.pkcs11]\n{token}'


def key_store_section(name: str) -> str:
    return f'[key_stores.{name}]\nmodule = "{tools.softhsm_module()}"\ntoken_label = "{LABEL}"\n'
