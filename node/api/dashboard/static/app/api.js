// Calls to the node's HTTP API.

import { ref } from "./vue.js";

const SECRET_KEY = "orca.session";
const READ_TIMEOUT_MS = 15_000;
const WRITE_TIMEOUT_MS = 120_000;
const RETRY_DELAYS_MS = [50, 200, 500];

/** The message of the latest 401 response to this session. */
export const rejection = ref("");

export function storeSecret(secret) {
  if (secret) localStorage.setItem(SECRET_KEY, secret);
  else localStorage.removeItem(SECRET_KEY);
}

// Each tab keeps its own copy. If it read the storage for every request, signing out in another tab would turn its
// requests into anonymous ones, which a node that trusts loopback treats as an admin's.
let secret = localStorage.getItem(SECRET_KEY);

export const hasSecret = () => Boolean(secret);
export const hasSsoSecret = () => hasSecret() && secret.startsWith("orca-session-orca-api-");

export function useSecret(value) {
  secret = value;
  rejection.value = "";
}

/** An error response. `status` is 0 if the node did not respond. */
export class ApiError extends Error {
  constructor(status, { message, hint = "", problems = [] }) {
    super(message);
    Object.assign(this, { status, hint, problems });
  }
}

/** Return `path` with a query string. An array repeats its parameter, and empty values are omitted. */
export function withQuery(path, query) {
  const pairs = Object.entries(query).flatMap(([name, values]) => [values].flat().map((value) => [name, value]));
  const text = new URLSearchParams(pairs.filter(([, value]) => value || value === 0)).toString();
  return text ? `${path}?${text}` : path;
}

export const encodeId = (id) => id.split("/").map(encodeURIComponent).join("/");
export const nodePath = (id, suffix = "") => `/v1/nodes/${encodeURIComponent(id)}${suffix}`;
export const projectPath = (name, suffix = "") => `/v1/projects/${encodeURIComponent(name)}${suffix}`;
export const servicePath = (id, suffix = "") => `/v1/services/${encodeId(id)}${suffix}`;

/** Retry a request that failed without a response. Every request that the dashboard makes is safe to repeat. */
async function fetchWithRetries(path, options) {
  for (const delayMs of RETRY_DELAYS_MS) {
    try {
      return await fetch(path, options);
    } catch (error) {
      if (options.signal.aborted) throw error;
      await new Promise((resolve) => setTimeout(resolve, delayMs));
    }
  }
  return fetch(path, options);
}

async function send(method, path, { body, type, signal, credential = secret }) {
  const headers = {};
  if (credential) headers.authorization = `Bearer ${credential}`;
  if (type) headers["content-type"] = type;
  let response;
  try {
    response = await fetchWithRetries(path, { method, headers, body, signal });
  } catch {
    const hint = method === "GET" ? "" : "the change may have been applied; check before you retry";
    throw new ApiError(0, { message: "the node did not respond", hint });
  }
  if (response.ok) return response;
  const reply = await response.json().catch(() => ({}));
  const error = new ApiError(response.status, reply.error ?? { message: `HTTP status ${response.status}` });
  if (response.status === 401 && credential === secret) rejection.value = error.message;
  throw error;
}

/** Make a request and return its JSON response. Options: `body`, its media `type`, and another `credential`. */
export async function request(method, path, options = {}) {
  const signal = AbortSignal.timeout(method === "GET" ? READ_TIMEOUT_MS : WRITE_TIMEOUT_MS);
  const response = await send(method, path, { signal, ...options });
  return response.status === 204 ? null : response.json();
}

export const get = (path) => request("GET", path);

// A change has a request ID, which makes the node apply it only once, even if it is retried.
export const withRequestId = (fields) => ({
  ...fields,
  request_id: crypto.getRandomValues(new Uint32Array(4)).join("-"),
});
const change = (method, path, fields) =>
  request(method, path, { body: JSON.stringify(withRequestId(fields)), type: "application/json" });

export const post = (path, fields) => change("POST", path, fields);
export const put = (path, fields) => change("PUT", path, fields);
export const remove = (path, query) => request("DELETE", withQuery(path, withRequestId(query)));

/** Let the browser save `blob` as a file. The browser makes `name` a safe one. */
export function saveFile(blob, name) {
  const href = URL.createObjectURL(blob);
  Object.assign(document.createElement("a"), { href, download: name }).click();
  URL.revokeObjectURL(href);
}

/** Save a response as a file, once all of it has arrived. A plain link could not send the session. */
export async function download(path, name) {
  const response = await send("GET", path, { signal: new AbortController().signal });
  const blob = await response.blob().catch(() => {
    throw new ApiError(0, {
      message: "the download was interrupted",
      hint: "for a very large one, use `orca cp --at`",
    });
  });
  saveFile(blob, name);
}

/** Yield the objects of a JSON lines response in batches, until it ends or `signal` aborts it. */
export async function* streamLines(path, signal) {
  const reader = (await send("GET", path, { signal })).body.pipeThrough(new TextDecoderStream()).getReader();
  yield []; // connected
  let partial = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (partial + chunk.value).split("\n");
    partial = lines.pop();
    const records = lines.filter(Boolean).map((line) => JSON.parse(line));
    yield records.filter((record) => !record.error);
    if (records.at(-1)?.error) throw new ApiError(500, records.at(-1).error);
  }
}

/** Open a WebSocket. Browsers cannot set its headers, so the session is sent as a subprotocol. */
export function openSocket(path) {
  const socket = new WebSocket(location.origin.replace(/^http/, "ws") + path, secret ? ["orca", secret] : ["orca"]);
  socket.binaryType = "arraybuffer";
  return socket;
}
