"""Shows that an upgrade changes no renewal of an existing cluster.

The release sets up two clusters from the same description, whose lifetimes are the defaults. One is upgraded on the
first day. The same renewals must then happen in both, on the same days and with the same lifetimes.
"""

from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from year.deployment.commands import agree

from lib.harness.waiting import HarnessError, wait_for
from ten_years.remedies import find_command
from ten_years.service import read_validity
from ten_years.site import DAY_SECS, FOUNDER, Site, clock_of, type_command

FIELDS = """\
clients = { bob = ["operator"] }
issuing_ca.node_lifetime = "90d"
"""
SERVICE = "app"
# Just before and after the middle of 30 days, several times, and of 90 days.
DAYS = (0, 14, 16, 30, 32, 44, 46, 48, 64)
NODE_DAYS_LEFT_MIN = 44.5


def compare_renewals(release: Path, binary: Path, folder: Path) -> None:
    before = _observe(release, release, folder / "kept/eu")
    after = _observe(release, binary, folder / "upgraded/eu")
    print("\n".join(after))
    if differences := [f"{old}\nbut now {new}" for old, new in zip(before, after, strict=True) if old != new]:
        raise HarnessError("the release has " + "\n".join(differences))


def _observe(release: Path, binary: Path, folder: Path) -> list[str]:
    """A line for each day, with the terms and the days on which each certificate begins and ends."""
    with ExitStack() as stack:
        site = Site(stack, release, folder, FIELDS, Counter())
        site.initialize(nodes=1)
        agree(site.client(), site.client("pki/bob"), f"certificate token {SERVICE} --role key-user")
        site.client().call(f"certificate enrol --in {SERVICE}.token --dir {SERVICE}")
        site.client().call("certificate renew")
        _wait_for_node(site)
        site.binary = binary
        lines = []
        for day in DAYS:
            site.restart_at(clock_of(day))
            site.client("pki/bob").call(f"operator unseal --all {' '.join(site.convene('a restart'))}")
            site.wait_until_open(site.client())
            if day == 0 and binary != release:
                _finish_upgrade(site)
            lines.append(f"day {day:2}: {_renew(site, day)}")
        return lines


def _finish_upgrade(site: Site) -> None:
    """Raises the feature level if there is a newer one, and installs what the new version makes of the description."""
    status = type_command(site.client(), "upgrade status")
    if "upgrade finalize" in status:
        site.client().call(find_command(status, "upgrade finalize"))
    site.configure()
    site.install(site.machines[0], "--replace")


def _renew(site: Site, day: int) -> str:
    stems = {FOUNDER: f"pki/{FOUNDER}", "bob": "pki/bob", SERVICE: f"{SERVICE}/client"}
    for stem in stems.values():
        site.client(stem).call("certificate renew --if-due")
    files = {name: f"{stem}.pem" for name, stem in stems.items()} | {"n1": _wait_for_node(site)}
    facts = []
    for name, file in files.items():
        start, end = (day + round((it - site.clock.now()) / DAY_SECS) for it in read_validity(site.client(), file))
        facts.append(f"{name} {start} to {end}")
    terms = site.client().call("certificate ca status")
    facts += [f"{name} {terms[name]}" for name in ("client_lifetime_seconds", "node_lifetime_seconds")]
    return ", ".join(facts)


def _wait_for_node(site: Site) -> str:
    """Returns the file of the node's renewed certificate, once no renewal is due."""
    file = f"{site.machines[0].folder.name}/data/renewed-tls.pem"

    def is_fresh() -> bool:
        limit = site.clock.now() + NODE_DAYS_LEFT_MIN * DAY_SECS
        return (site.folder / file).exists() and read_validity(site.client(), file)[1] > limit

    wait_for("the node to renew its certificate", is_fresh)
    return file
