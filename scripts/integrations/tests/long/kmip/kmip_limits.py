"""The limits of the KMIP port: the number of connections, and the time for a message."""

from contextlib import ExitStack
from pathlib import Path

from integrations.harness.cluster import Cluster
from integrations.harness.processes import ok, wait_for
from integrations.tests.kmip.agent import ADDRESS, start_kmip_agent, tls_context

from lib.harness.kmip import encode_get
from lib.harness.tls import connect

CONNECTIONS_MAX = 256
# The agent answers an empty id by itself.
REQUEST = encode_get("")


def main() -> None:
    start_kmip_agent(Cluster("--nodes 1"))
    with ExitStack() as stack:
        streams = [stack.enter_context(connect(ADDRESS, tls_context())) for _ in range(CONNECTIONS_MAX)]
        assert all(map(is_answered, streams))
        assert not is_answered(stack.enter_context(connect(ADDRESS, tls_context())))
        wait_for_warning(f"the clients have {CONNECTIONS_MAX} open connections")
        ok(f"the agent serves {CONNECTIONS_MAX} connections, and refuses a further one with a warning")

        streams[0].sendall(REQUEST[:20])
        assert streams[0].recv(1) == b""
        wait_for_warning("it has stalled within a message")
        wait_for("a free connection", lambda: is_answered(stack.enter_context(connect(ADDRESS, tls_context()))))
        assert is_answered(streams[1])
        ok("half a request loses its connection to another client, and an idle connection stays")


def is_answered(stream) -> bool:
    try:
        stream.sendall(REQUEST)
        return b"the unique identifier is empty" in stream.recv(4096)
    except OSError:
        return False


def wait_for_warning(text: str) -> None:
    wait_for(f"the warning `{text}`", lambda: text in Path("agent.log").read_text())
