import { KMS } from "@aws-sdk/client-kms";

const ALGORITHMS = {
  ES256: "ECDSA_SHA_256",
  RS256: "RSASSA_PKCS1_V1_5_SHA_256",
  PS256: "RSASSA_PSS_SHA_256",
  EdDSA: "ED25519_SHA_512",
};
const kms = new KMS({ endpoint: new URL(process.env.AWS_ENDPOINT_URL_KMS).origin });
const encode = (data) => Buffer.from(data).toString("base64url");

// Sign returns DER, but a JWT has r and s with 32 bytes each.
export function convertEs256(der) {
  const r = der.subarray(4, 4 + der[3]);
  const s = der.subarray(6 + der[3]);
  return Buffer.concat([r, s].map((number) => Buffer.concat([Buffer.alloc(32), number]).subarray(-32)));
}

export async function signToken(alias, alg, claims) {
  // Sign with the id, because the alias may move between the two calls.
  const kid = (await kms.describeKey({ KeyId: alias })).KeyMetadata.KeyId;
  const message = [{ alg, kid }, claims].map((part) => encode(JSON.stringify(part))).join(".");
  const { Signature } = await kms.sign({ KeyId: kid, Message: Buffer.from(message), SigningAlgorithm: ALGORITHMS[alg] });
  return `${message}.${encode(alg === "ES256" ? convertEs256(Signature) : Signature)}`;
}

const [alias, alg] = process.argv.slice(2);
console.log(await signToken(alias, alg, { sub: "ada", aud: "shop", exp: Math.floor(Date.now() / 1000) + 900 }));
