"""The quick lane of the PKCS#11 library, with more signatures and forks."""

from integrations.tests.short import pkcs11

NEEDS = pkcs11.NEEDS


def main() -> None:
    pkcs11.check(rounds=200)
