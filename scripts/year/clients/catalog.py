"""Gives each client its credentials and its key."""

from collections.abc import Callable, Iterable
from pathlib import Path

from lib.harness.client import Client
from lib.harness.web import AccessKey, tls_context
from year.clients.command_line import CommandLine
from year.clients.protocol import Cipher
from year.clients.sockets import Kmip, Kubernetes, Pkcs11
from year.clients.web import Aws, Servers, Transit, Workload, Xks
from year.deployment import agent
from year.deployment.domain import SIGV4_PORT, XKS_PORT, Domain
from year.deployment.network import Host
from year.deployment.setup import SHOP, SHOP_ID, SHOP_KEY, SHOP_PEOPLE, Deployment

# A key user in both domains, with a certificate of the offline root.
USER = "billing"
# The region of the AWS KMS that calls the external key store.
XKS_REGION = "eu-west-1"
# The clients that a suspension of the shop stops.
SHOP_CLIENTS = ["shop", "shop-sts"]


def create_clients(deployment: Deployment, library: Path, newest_key: Callable[[], str]) -> dict[str, Cipher]:
    eu = deployment.eu
    us = deployment.us
    keys = deployment.keys
    hosts = eu.hosts.values()
    user = eu.create_principal(USER, "key-user")
    us.create_principal(USER, "key-user")
    aws_kms = eu.create_principal("aws-kms", "key-user")
    eu.create_principal(f"{SHOP}.app", "key-user", SHOP_PEOPLE)
    deployment.trust("workload")
    deployment.trust("checkout", SHOP_PEOPLE)
    token = (eu.folder / agent.TOKEN_FILE).read_text().strip()

    def app() -> Client:
        return deployment.app

    def shop() -> Client:
        return eu.application(f"{SHOP}.app")

    def in_eu() -> Client:
        return eu.application(USER)

    def in_us() -> Client:
        return us.application(USER)

    return {
        "grpc": CommandLine("grpc", newest_key, app, app),
        "shop": CommandLine("shop", lambda: keys[SHOP_KEY], shop, shop),
        "hsm": CommandLine("hsm", lambda: keys["ledger"], in_eu, in_eu),
        "eu-to-us": CommandLine("eu-to-us", lambda: keys["orders"], in_eu, in_us),
        "us-to-eu": CommandLine("us-to-eu", lambda: keys["orders"], in_us, in_eu),
        "aws": Aws(connect(eu, hosts), keys["invoices"], create_access_key(user, eu.name)),
        "sts": Workload(deployment.issuer, "workload", eu.name, connect(eu, hosts), keys["invoices"]),
        "shop-sts": Workload(deployment.issuer, "checkout", eu.name, connect(eu, hosts), keys[SHOP_KEY], SHOP_ID),
        "xks": Xks(connect(eu, hosts, XKS_PORT), keys["xks"], create_access_key(aws_kms, XKS_REGION, "--xks")),
        "aws-agent": Aws(Servers([agent.AWS_ADDRESS]), keys["invoices"], _read_agent_key(eu)),
        "transit": Transit(Servers([agent.TRANSIT_ADDRESS]), keys["transit/app"], token),
        "kubernetes": Kubernetes(keys["kubernetes"]),
        "pkcs11": Pkcs11(eu.folder, library, keys["oaep"]),
        "kmip": Kmip(eu.folder),
    }


def connect(domain: Domain, hosts: Iterable[Host], port: int = SIGV4_PORT) -> Servers:
    return Servers([f"{host.address}:{port}" for host in hosts], tls_context(domain.operator, with_certificate=False))


def create_access_key(client: Client, region: str, flags: str = "") -> AccessKey:
    created = client.call(f"access-key create {flags}")
    return AccessKey(created["access_key_id"], created["secret_access_key"], region)


def _read_agent_key(domain: Domain) -> AccessKey:
    lines = (domain.folder / agent.CREDENTIALS_FILE).read_text().splitlines()
    settings = {name.strip(): value.strip() for name, _, value in (line.partition("=") for line in lines)}
    return AccessKey(settings["aws_access_key_id"], settings["aws_secret_access_key"], domain.name)
