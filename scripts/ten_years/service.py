"""The programs that nobody looks after: an application behind an agent, and a scraper."""

from contextlib import ExitStack
from datetime import datetime
from http import HTTPStatus

from lib.harness import ports, web
from lib.harness.client import Client, encode
from lib.harness.serving import start_serving
from lib.harness.transit import Transit
from lib.harness.waiting import HarnessError, wait_for
from ten_years.site import DAY_SECS, Site

SERVICE = "pay.api"
# The alias under which the transit API finds the key `cards`.
KEY = "alias/transit/cards"
AGENT_DIR = "agent"
SCRAPER = "prometheus"
# Half of a client's lifetime, less the time of a run.
AGENT_DAYS_LEFT_MIN = 198


def read_validity(client: Client, file: str) -> tuple[float, float]:
    """The start and the end of the first certificate in a file, as Unix time."""
    certificate = client.call(f"pki inspect --in {file}")["certificates"][0]
    start, end = (datetime.fromisoformat(certificate[name]).timestamp() for name in ("not_before", "not_after"))
    return start, end


class Application:
    """Encrypts a record at each date, and must be able to read all earlier ones."""

    def __init__(self, stack: ExitStack, site: Site) -> None:
        self._site = site
        self._agent = stack.enter_context(ExitStack())
        self._address = ports.claim_address(stack)
        # The plaintext of each ciphertext.
        self._records: dict[str, str] = {}

    def start_agent(self) -> None:
        flags = f"--transit-listen {self._address} --transit-token-file {AGENT_DIR}/transit.token"
        start_serving(self._agent, self._site.client(f"{AGENT_DIR}/client"), "agent", f"agent {flags}")

    def stop_agent(self) -> None:
        self._agent.close()

    def work(self, record: str) -> None:
        token = (self._site.folder / AGENT_DIR / "transit.token").read_text().strip()
        transit = Transit(f"http://{self._address}", token)
        plaintext = encode(record.encode())
        self._records[transit.write("encrypt/cards", plaintext=plaintext)["ciphertext"]] = plaintext
        results = transit.write("decrypt/cards", batch_input=[{"ciphertext": it} for it in self._records])
        if [it.get("plaintext") for it in results["batch_results"]] != list(self._records.values()):
            raise HarnessError(f"the application cannot read its old records: {results}")

    def wait_for_renewal(self) -> None:
        """Gives the agent the moment that it needs, if its certificate is past half of its life."""

        def is_fresh() -> bool:
            _, end = read_validity(self._site.client(), f"{AGENT_DIR}/client.pem")
            return end > self._site.clock.now() + AGENT_DAYS_LEFT_MIN * DAY_SECS

        wait_for("the agent to renew its certificate", is_fresh)


def scrape(site: Site) -> str:
    """The metrics of all nodes, read with the certificate that the scraper got at the setup."""
    context = web.tls_context(site.client(f"pki/{SCRAPER}"))
    pages = []
    for machine in site.machines:
        try:
            response = web.send("GET", f"https://{machine.address}/metrics", ca=context)
        except OSError as error:
            raise HarnessError(f"the scraper cannot reach {machine.name}: {error}") from None
        if response.status != HTTPStatus.OK:
            raise HarnessError(f"{machine.name} answers the scraper with {response.status}: {response.body!r}")
        pages.append(response.body.decode())
    return "".join(pages)
