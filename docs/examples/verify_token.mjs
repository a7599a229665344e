import { text } from "node:stream/consumers";
import { createRemoteJWKSet, jwtVerify } from "jose";

const [url, alg] = process.argv.slice(2);
const keys = createRemoteJWKSet(new URL(url)); // caches the set, so create it once
const token = (await text(process.stdin)).trim();
const { payload } = await jwtVerify(token, keys, { algorithms: [alg], audience: "shop" });
console.log(payload.sub);
