// Runs npm's oidc-provider with a login page that asks only for the account. The arguments are the directory of its
// installation and a settings file, which is read again for every request.

import { createPrivateKey, generateKeyPairSync, randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { createRequire } from "node:module";

const [installation, settingsFile] = process.argv.slice(2);
const load = (name) => import(createRequire(`${installation}/`).resolve(name));
const { default: Provider } = await load("oidc-provider");
const jose = await load("jose");

const settings = () => JSON.parse(readFileSync(settingsFile));
const initial = settings();

function newKey(type = "rsa") {
  const encoding = { privateKeyEncoding: { type: "pkcs8", format: "pem" }, publicKeyEncoding: { type: "spki", format: "pem" } };
  return generateKeyPairSync(type, { modulusLength: 2048, ...encoding });
}

// Every start has a new signing key.
const key = newKey();
const kid = randomUUID();
const toJwk = ({ privateKey }) => createPrivateKey(privateKey).export({ format: "jwk" });

const provider = new Provider(initial.issuer, {
  clients: initial.clients,
  jwks: { keys: [{ ...toJwk(key), kid }, toJwk(newKey("ed25519"))] },
  cookies: { keys: [randomUUID()] },
  pkce: { required: () => true },
  claims: { email: ["email", "email_verified"], profile: ["preferred_username"], groups: ["groups"] },
  features: { devInteractions: { enabled: false } },
  findAccount: (_context, sub) => ({ accountId: sub, claims: () => ({ sub, ...settings().accounts[sub] }) }),
});

async function logIn(context) {
  const { params } = await provider.interactionDetails(context.req, context.res);
  const accountId = context.query.account;
  if (!accountId) {
    context.body = '<!doctype html><main><form><input name="account"><button>Log in</button></form></main>';
    return;
  }

  let result = { error: "access_denied", error_description: "no such account" };
  if (accountId in settings().accounts) {
    const grant = new provider.Grant({ accountId, clientId: params.client_id });
    grant.addOIDCScope(params.scope);
    result = { login: { accountId }, consent: { grantId: await grant.save() } };
  }
  context.redirect(await provider.interactionResult(context.req, context.res, result));
}

/** Return the ID token with other claims or another signature. */
function reissue(token, { claims = {}, signature = "valid" }) {
  const payload = { ...jose.decodeJwt(token), ...claims };
  const sign = (alg, secret) => new jose.SignJWT(payload).setProtectedHeader({ alg, kid }).sign(secret);

  if (signature === "none") return new jose.UnsecuredJWT(payload).encode();
  if (signature === "hmac") return sign("HS256", Buffer.from(key.publicKey));
  return sign("RS256", createPrivateKey((signature === "valid" ? key : newKey()).privateKey));
}

provider.use(async (context, next) => {
  if (context.path.startsWith("/interaction/")) return logIn(context);
  // Forget the last login, so that one browser can sign in to several accounts.
  context.req.headers.cookie = context.get("cookie").replace(/_session[^;]*;?/g, "");
  await next();

  const { fault } = settings();
  if (context.oidc?.route === "discovery") {
    const authorization_endpoint = `http://127.0.0.1:${initial.browser_port}/auth`;
    Object.assign(context.body, { authorization_endpoint }, fault.metadata);
  }
  if (context.body?.id_token && (fault.claims || fault.signature)) {
    context.body.id_token = await reissue(context.body.id_token, fault);
  }
});

const { hostname, port } = new URL(initial.issuer);
https.createServer({ key: initial.tls, cert: initial.tls }, provider.callback()).listen(port, hostname, () => {
  http.createServer(provider.callback()).listen(initial.browser_port, "127.0.0.1");
});
