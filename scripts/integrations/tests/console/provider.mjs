// A strict OpenID provider that signs in any name. It demands PKCE, and the secret of the client.

import { generateKeyPairSync } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { createRequire } from "node:module";
import { resolve } from "node:path";

const { default: Provider } = await import(createRequire(resolve("bin/oidc-provider/x")).resolve("oidc-provider"));
const [issuer, redirect] = process.argv.slice(2);
// Node.js can deadlock if it collects garbage while `export` encodes a generated key.
const key = generateKeyPairSync("rsa", { modulusLength: 2048, privateKeyEncoding: { format: "jwk" } }).privateKey;
const secret = readFileSync("client-secret", "utf8").trim();
const provider = new Provider(issuer, {
  clients: [{ client_id: "console", client_secret: secret, redirect_uris: [redirect] }],
  jwks: { keys: [key] },
  pkce: { required: () => true },
});
const tls = { cert: readFileSync("web.pem"), key: readFileSync("web.key") };
createServer(tls, provider.callback()).listen(new URL(issuer).port, "127.0.0.1");
