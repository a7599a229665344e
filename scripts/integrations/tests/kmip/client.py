"""PyKMIP's client, with shorthands. Call `add_library("pykmip")` before the import."""

import os

from integrations.harness.processes import DEADLINE_SECS
from integrations.tests.kmip.agent import PORT
from kmip.core import enums, exceptions
from kmip.core.factories.attributes import AttributeFactory
from kmip.core.objects import TemplateAttribute
from kmip.pie import objects
from kmip.pie.client import ProxyKmipClient
from kmip.pie.exceptions import KmipOperationFailure

AES = enums.CryptographicAlgorithm.AES
ENCRYPT = enums.CryptographicUsageMask.ENCRYPT
DECRYPT = enums.CryptographicUsageMask.DECRYPT
CBC = {
    "cryptographic_algorithm": AES,
    "block_cipher_mode": enums.BlockCipherMode.CBC,
    "padding_method": enums.PaddingMethod.PKCS5,
}
SUCCESS = "SUCCESS"


class Client(ProxyKmipClient):
    """Connects at the start of a `with` block."""

    def __init__(self, port=PORT, version="1.2", **options):
        version = enums.KMIPVersion[f"KMIP_{version.replace('.', '_')}"]
        files = {"cert": "kmip-client.pem", "key": "kmip-client.key", "ca": "kmip-server.pem"}
        super().__init__("127.0.0.1", port, kmip_version=version, config_file=os.devnull, **files, **options)
        self.port = port
        self.proxy.timeout = DEADLINE_SECS

    def create_key(self, *attributes):
        """Creates a key of AES-256 with these further attributes."""
        template = TemplateAttribute(attributes=[*self._build_key_attributes(AES, 256), *attributes])
        result = self.proxy.create(enums.ObjectType.SYMMETRIC_KEY, template)
        status = result.result_status.value
        if status != enums.ResultStatus.SUCCESS:
            raise KmipOperationFailure(status, result.result_reason.value, result.result_message.value)
        return result.uuid

    def register_key(self, value, name, masks=(ENCRYPT, DECRYPT)):
        return self.register(objects.SymmetricKey(AES, 8 * len(value), value, list(masks), name))

    def register_secret(self, value, name):
        return self.register(objects.SecretData(value, enums.SecretDataType.PASSWORD, name=name))

    def register_opaque(self, value, name):
        return self.register(objects.OpaqueObject(value, enums.OpaqueDataType.NONE, name))

    def deactivate(self, uid):
        self.revoke(enums.RevocationReasonCode.CESSATION_OF_OPERATION, uid)

    def compromise(self, uid):
        self.revoke(enums.RevocationReasonCode.KEY_COMPROMISE, uid)

    def find(self, name):
        return self.locate(attributes=[attribute("Name", name)])

    def modify(self, uid, name, value):
        self.modify_attribute(uid, attribute=attribute(name, value))

    def delete(self, uid, name):
        self.delete_attribute(uid, attribute_name=name)

    def attributes(self, uid, *names):
        """The value of each attribute, or of those with `names`. An enumeration appears by its name."""
        found = {}
        for each in self.get_attributes(uid, list(names) or None)[1]:
            value = getattr(each.attribute_value, "name_value", each.attribute_value).value
            found[each.attribute_name.value] = getattr(value, "name", value)
        return found

    def state(self, uid):
        return self.attributes(uid, "State")["State"]

    def versions(self):
        return [str(version) for version in self.proxy.discover_versions().protocol_versions]


def attribute(name, value, index=None):
    known_name = name if name.startswith("x-") else enums.AttributeType(name)
    return AttributeFactory().create_attribute(known_name, value, index)


def reason_of(call, *arguments, **options):
    """The name of the result reason of a call, or SUCCESS."""
    try:
        call(*arguments, **options)
    except (KmipOperationFailure, exceptions.OperationFailure) as failure:
        return failure.reason.name
    return SUCCESS
