"""Whatever a running agent survives, its next start survives too, and `--check` refuses."""

import shutil
from pathlib import Path

from integrations.harness.processes import attempt, ok, run, wait_for
from integrations.tests.support.whole_agent import TRANSIT_PORT, WholeAgent, await_lines


def main() -> None:
    agent = WholeAgent()
    run(f"{agent.command} --check")
    assert not any(Path(name).exists() for name in ("token", "credentials", "pkcs11.sock"))
    agent.start()
    agent.hand_out_secrets()
    assert agent.refused_clients() == set()
    run(f"{agent.command} --check")
    ok("the check creates nothing and passes beside a running agent, which serves once it reports readiness")

    Path("pins/retired.pem").unlink()
    Path("token").write_text("")
    Path("transit.key").rename("transit.key.away")
    Path("credentials").chmod(0o644)
    Path("sockets").rename("sockets.away")
    run("conclave alias delete alias/signer")
    causes = ("pins/retired.pem", "token must have", "transit.key", "open to other users", "listen on sockets/kms")
    await_lines(*causes)
    assert agent.refused_clients() == {"retired", "transit", "kubernetes"}
    check = attempt(f"{agent.command} --check")
    names = (*causes[:-1], "sockets/kms", "signer has no token")
    assert check.returncode == 1 and all(name in check.stderr for name in names), check
    ok("the running agent and the check name each damaged item")

    agent.stop()
    agent.start()
    await_lines(*causes, "signer has no token")
    assert agent.refused_clients() == {"retired", "transit", "kubernetes", "aws"}
    assert attempt(f"curl http://127.0.0.1:{TRANSIT_PORT}/v1/sys/health").returncode != 0
    ok("after a restart each item disables only itself, and a port without its certificate speaks no plain HTTP")

    shutil.copy("retired.pem", "pins")
    Path("token").write_text("a-new-token-" * 3)
    Path("transit.key.away").rename("transit.key")
    Path("credentials").chmod(0o600)
    Path("sockets.away").rename("sockets")
    agent.hand_out_secrets()
    wait_for("all clients", lambda: not agent.refused_clients())
    ok("each repair takes effect without a restart")

    Path("token").unlink()
    Path("credentials").unlink()
    agent.stop()
    agent.start()
    assert agent.refused_clients() == {"aws", "transit"}
    agent.hand_out_secrets()
    assert agent.refused_clients() == set()
    ok("a start replaces deleted secrets, and the old ones stay revoked")
