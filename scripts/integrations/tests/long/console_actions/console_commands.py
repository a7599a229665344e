"""Compares the console with the commands that it shows."""

from integrations.harness.cluster import Cluster
from integrations.tests.console.actions import check_commands_without_right
from integrations.tests.console.keys import check_changes, check_changes_by_command
from integrations.tests.console.monitoring import check_named_commands, check_own_reads
from integrations.tests.console.service import enable_issuing_ca
from integrations.tests.console.session import Session, start_console


def main():
    cluster = Cluster("--nodes 1")
    dev = Session(start_console())
    key = dev.call("keys/create", alias="payments")
    check_changes(dev)
    check_changes_by_command(dev)
    check_own_reads(dev)
    enable_issuing_ca(cluster)
    check_commands_without_right(cluster, dev, key)
    check_named_commands()
