"""Steps for a further account."""

from compatibility.session.recorder import Recorder


def life_cycle(session: Recorder) -> None:
    session.step("whoami")
    session.step("account create", "team --id 402817755310 --operator team.ada --operator team.ben")
    session.step("account update", "team --keys-max 5")
    session.step("account add-operator", "team --operator team.cy")
    session.step("account list")
    session.step("account suspend", "team --yes")
    session.step("account resume", "team")
    session.step("principal mark", "auditor --remove")
    session.client.call("pki issue client team.ada --dir dev/pki --days 1")
    operator = session.as_principal("team.ada")
    operator.step("whoami", "", "further account")
    for name in ("team.ben", "team.cy", "team.ada"):
        operator.client.call(f"principal remove {name}")
    session.step("account remove", "team")
