"""The move of transit keys out of OpenBao, from the guide."""

from integrations.tests.support.move import check_move

NEEDS = ["bao"]


def main():
    check_move("bao")
