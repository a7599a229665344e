"""boto3 shares a key between two accounts, through a key policy and through a grant."""

from integrations.harness.cluster import Cluster
from integrations.tests.support.accounts import Boto3, SharedKey


def main() -> None:
    SharedKey(Cluster("--accounts a,b"), Boto3(), calls_min=3).check_every_way()
