// An OpenID provider for the console and for the workload `job`. At SIGUSR2 it signs with a new key at once, as Dex
// does, and publishes that key with the one before. It prints a line for each request for its keys.

import { generateKeyPairSync } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { createRequire } from "node:module";
import { resolve } from "node:path";

const { default: Provider } = await import(createRequire(resolve("bin/oidc-provider/x")).resolve("oidc-provider"));
const [issuer, redirect] = process.argv.slice(2);
const secret = readFileSync("client-secret", "utf8").trim();
const clients = [
  { client_id: "console", client_secret: secret, redirect_uris: [redirect] },
  {
    client_id: "job",
    client_secret: secret,
    token_endpoint_auth_method: "client_secret_post",
    grant_types: ["client_credentials"],
    redirect_uris: [],
    response_types: [],
  },
];
const features = {
  clientCredentials: { enabled: true },
  resourceIndicators: {
    enabled: true,
    getResourceServerInfo: () => ({ scope: "", audience: "console", accessTokenFormat: "jwt" }),
  },
};
const keys = [];
let handle;

function rotate() {
  // Node.js can deadlock if it collects garbage while `export` encodes a generated key.
  const key = generateKeyPairSync("rsa", { modulusLength: 2048, privateKeyEncoding: { format: "jwk" } }).privateKey;
  keys.unshift({ ...key, kid: `key-${keys.length}` });
  const jwks = { keys: structuredClone(keys.slice(0, 2)) };
  handle = new Provider(issuer, { clients, features, jwks, pkce: { required: () => true } }).callback();
  console.log(`signs with ${keys[0].kid}`);
}

rotate();
process.on("SIGUSR2", rotate);
const tls = { cert: readFileSync("web.pem"), key: readFileSync("web.key") };
createServer(tls, (request, response) => {
  if (request.url === "/jwks") console.log(`fetch ${Object.keys(request.headers).sort().join(",")}`);
  handle(request, response);
}).listen(new URL(issuer).port, "127.0.0.1");
