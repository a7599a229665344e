"""A team's daily work needs neither the shares nor the CA's key."""

from integrations.tests.support.web_identity import Issuer
from integrations.tests.support.without_safe import SUBJECT, do_daily_work, start_cluster

from lib.harness.issuer import AUDIENCE, URL


def main():
    issuer = Issuer()
    start_cluster(f'url = "{URL}"\naudience = "{AUDIENCE}"\nkeys = "jwks.json"', "90d")
    do_daily_work(issuer.token(sub=SUBJECT))
