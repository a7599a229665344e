"""A bounded load from boto3, without retries, through both ports of the balancer."""

import threading

import boto3
import botocore.config
import urllib3.util.connection

from lib.harness.waiting import wait_for

# For each port, the pause between the calls of each client. The last client is idle during a whole grace.
PAUSES_SECS = (0.05, 0.05, 0.3, 7)


def connect_from(address):
    """Gives all connections of boto3 this source address. botocore has no setting for the address."""
    connect = urllib3.util.connection.create_connection
    urllib3.util.connection.create_connection = lambda *args, **options: connect(
        *args, **options | {"source_address": (address, 0)}
    )


def kms_client(site, port, access_key):
    """The API port takes a certificate, and ignores the signature."""
    certificate = (str(site.folder / "pki/app.pem"), str(site.folder / "pki/app.key")) if port == 7400 else None
    return boto3.client(
        "kms",
        endpoint_url=f"https://{site.balancer}:{port}",
        region_name="local",
        aws_access_key_id=access_key["access_key_id"],
        aws_secret_access_key=access_key["secret_access_key"],
        verify=str(site.folder / "pki/ca.pem"),
        config=botocore.config.Config(retries={"total_max_attempts": 1}, client_cert=certificate, proxies={}),
    )


class Load:
    """Encrypts and decrypts within a `with` block."""

    def __init__(self, site, access_key, key_id):
        self.successes, self.failures = [], []
        self._key_id, self._stopped = key_id, threading.Event()
        self._threads = [
            threading.Thread(target=self._run, args=(kms_client(site, port, access_key), pause))
            for port in (7400, 7443)
            for pause in PAUSES_SECS
        ]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self._stopped.set()
        for thread in self._threads:
            thread.join()

    def wait_for_calls(self):
        wanted = len(self.successes) + len(self.failures) + 20
        wait_for("further calls", lambda: len(self.successes) + len(self.failures) >= wanted)

    def _run(self, kms, pause):
        while not self._stopped.is_set():
            try:
                blob = kms.encrypt(KeyId=self._key_id, Plaintext=b"hello")["CiphertextBlob"]
                self.successes.append("Encrypt")
                assert kms.decrypt(CiphertextBlob=blob)["Plaintext"] == b"hello"
                self.successes.append("Decrypt")
            except Exception as error:  # noqa: BLE001 - any error of a call must fail the check
                self.failures.append(repr(error))
            self._stopped.wait(pause)
