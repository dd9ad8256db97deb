// An OpenID Connect provider for the tests, built on the certified package oidc-provider.
// It runs in a folder that holds "certificate" and "key". Its arguments are the redirect URIs.
// It listens on the loopback interface, and on the Unix socket "socket" for the browser's machine.
import { generateKeyPairSync } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import Provider from "/usr/local/lib/node_modules/oidc-provider/lib/index.js";

const GROUPS = { lena: ["staff", "operators"], guest: ["visitors"] };
const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
const provider = new Provider("https://127.0.0.1:9443", {
  clients: [{ client_id: "havre", client_secret: "s3cret +:%", redirect_uris: process.argv.slice(2) }],
  jwks: { keys: [key] },
  pkce: { required: () => true },
  claims: { profile: ["preferred_username", "groups"] },
  features: { devInteractions: { enabled: false } },
  renderError: (context, error) => context.body = JSON.stringify(error),
  findAccount: (_, id) => ({
    accountId: id,
    claims: () => ({ sub: id, preferred_username: `${id}@site.example`, groups: GROUPS[id] }),
  }),
});

// The sign-in page has a link for each user.
async function interact(request, response) {
  const { params } = await provider.interactionDetails(request, response);
  const accountId = request.url.split("?user=")[1];
  if (!accountId) {
    const links = Object.keys(GROUPS).map(user => `<a id="${user}" href="?user=${user}">${user}</a>`);
    return response.setHeader("content-type", "text/html").end(links.join(" "));
  }
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  const result = { login: { accountId }, consent: { grantId: await grant.save() } };
  await provider.interactionFinished(request, response, result);
}

const usual = provider.callback();
const serve = (request, response) =>
  (request.url.startsWith("/interaction/") ? interact : usual)(request, response);
const tls = { cert: readFileSync("certificate"), key: readFileSync("key") };
createServer(tls, serve).listen(9443, "127.0.0.1", () => createServer(tls, serve).listen("socket"));
