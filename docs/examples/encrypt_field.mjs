import { buildClient, KmsKeyringNode } from "@aws-crypto/client-node";
import { KMS } from "@aws-sdk/client-kms";

const kms = new KMS({ endpoint: new URL(process.env.AWS_ENDPOINT_URL_KMS).origin });
const sdk = buildClient();

export async function makeKeyring(customer) {
  const { KeyMetadata } = await kms.describeKey({ KeyId: `alias/customer-${customer}` });
  return new KmsKeyringNode({ generatorKeyId: KeyMetadata.Arn, clientProvider: () => kms });
}

export async function decrypt(keyring, field, context) {
  const { plaintext, messageHeader } = await sdk.decrypt(keyring, field);
  // This SDK takes the context from the ciphertext, so compare it yourself.
  for (const [name, value] of Object.entries(context)) {
    if (messageHeader.encryptionContext[name] !== value) throw new Error(`the field belongs to another ${name}`);
  }
  return plaintext;
}

const keyring = await makeKeyring("17");
const encryptionContext = { column: "email", row: "1" };
const { result: field } = await sdk.encrypt(keyring, "ada@example.com", { encryptionContext });
console.log(String(await decrypt(keyring, field, encryptionContext)));
