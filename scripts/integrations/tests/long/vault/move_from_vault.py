"""The move of transit keys out of Vault, from the guide."""

from integrations.tests.support.move import check_move

NEEDS = ["vault"]


def main():
    check_move("vault")
