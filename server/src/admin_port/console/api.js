// Requests to the admin port. All URLs are relative, so that the page works under a path prefix.

/** Longer than the node waits for a leader, so that its more precise answer comes first. */
const REQUEST_TIMEOUT_MS = 30000;
/** A stream sends a keep-alive comment every two seconds. */
const STREAM_SILENCE_MS = 10000;

/** The pause before a denied read is first repeated. */
const DENIAL_PAUSE_MS = 3000;

/** The token exists only here, so it is in no URL and no storage, and other pages cannot use it. */
let token = "";
/** The token of the node, which shows keys and sessions without the key API. */
let keyToken = "";

/** `code` is null if the answer did not come from the node, but from a proxy, or not at all. */
class ApiError extends Error {
  constructor(message, status = 0, code = null) {
    super(message);
    this.status = status;
    this.code = code;
  }

  get isApiOff() { return this.code === "disabled"; }
  get isMissingKey() { return this.code === "key_not_found"; }
  get isDenied() { return this.code === "permission_denied" || this.code === "forbidden"; }
  get needsNodeToken() { return this.isApiOff || this.code === "forbidden"; }
  get isConflict() { return this.status === 412; }
  /** True if a write with this result may have taken effect. */
  get isOutcomeUnknown() {
    const isRefused = (this.status >= 400 && this.status < 500) || (this.status === 503 && this.code !== null);
    return !isRefused;
  }
}

/** Keeps the digits of integers that a number cannot hold, such as the ids of ZooKeeper's sessions. */
function parseJson(text) {
  const isRounded = value => Number.isInteger(value) && !Number.isSafeInteger(value);
  return JSON.parse(text, (_, value, context) => isRounded(value) && context ? context.source : value);
}

function errorOfReply(status, text) {
  try {
    const { error, code } = JSON.parse(text);
    if (error && code) return new ApiError(error, status, code);
  } catch {
    // A proxy has answered with its own page.
  }
  return new ApiError(`HTTP status ${status}`, status);
}

async function send(path, { headers, ...options }) {
  // The browser would resolve these names, and so address another key.
  if (path.split("?")[0].split("/").some(name => name === "." || name === "..")) {
    throw new ApiError("no part of a key may be '.' or '..'", 400, "invalid");
  }
  const bearer = (/^v1\/(kv|sessions)/.test(path) && keyToken) || token;
  const authorization = bearer ? { Authorization: `Bearer ${bearer}` } : {};
  // The second header keeps the console's reads out of the charts, and adds the user's permissions to metadata.
  const reply = await fetch(path, { ...options, headers: { ...authorization, "Zabkeeper-Console": "1", ...headers } });
  if (!reply.ok) throw errorOfReply(reply.status, await reply.text());
  return reply;
}

/** Returns the JSON of the reply, or throws an `ApiError`. */
async function request(path, options = {}) {
  try {
    const reply = await send(path, { signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS), ...options });
    return parseJson(await reply.text() || "null");
  } catch (error) {
    if (error instanceof ApiError) throw error;
    throw new ApiError(error.name === "TimeoutError" ? "no answer in time" : "the connection failed");
  }
}

/** Like `request`, but returns `{ value }` or `{ error }`. */
const attempt = (path, options) => request(path, options).then(value => ({ value }), error => ({ error }));

/**
 * Returns a function like `attempt` for the reads of one view. A permission may be granted at any time, but denials
 * fill the audit log, so it repeats a denied read only after a pause that doubles each time.
 */
function viewReader(signal, denied = new Map()) {
  const read = url => attempt(url, { signal: AbortSignal.any([signal, AbortSignal.timeout(REQUEST_TIMEOUT_MS)]) });
  return async (url, send = read) => {
    const last = denied.get(url);
    if (performance.now() < last?.until) return last.result;
    const result = await send(url);
    const pause = last ? 2 * last.pause : DENIAL_PAUSE_MS;
    if (result.error?.isDenied) denied.set(url, { result, pause, until: performance.now() + pause });
    else denied.delete(url);
    return result;
  };
}

const keyUrl = key => `v1/kv/${encodeKey(key)}`;

/**
 * Opens an event stream. Returns like `attempt`, once the node has accepted or refused the watch.
 * The promise `value.ended` resolves at the first change, or when the stream breaks, and `value.progressed` once the
 * ensemble has reached a later revision.
 */
async function watchOnce(url, signal) {
  const stream = new AbortController();
  const stop = () => stream.abort();
  let silence = setTimeout(stop, STREAM_SILENCE_MS);
  const onData = () => {
    clearTimeout(silence);
    silence = setTimeout(stop, STREAM_SILENCE_MS);
  };
  const close = () => {
    clearTimeout(silence);
    signal.removeEventListener("abort", stop);
    stop();
  };
  signal.addEventListener("abort", stop);
  try {
    // `EventSource` cannot send a token.
    const reply = await send(url, { signal: stream.signal });
    let onProgress;
    const progressed = new Promise(resolve => { onProgress = resolve; });
    return { value: { ended: readUntilChange(reply.body, onData, onProgress).then(close, close), progressed, close } };
  } catch (error) {
    close();
    return { error };
  }
}

async function readUntilChange(body, onData, onProgress) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let partialLine = "";
  let uptoCount = 0;
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    onData();
    const lines = (partialLine + chunk.value).split("\n");
    partialLine = lines.pop();
    if (lines.some(line => line.startsWith("event: ") && line !== "event: upto")) return;
    uptoCount += lines.filter(line => line === "event: upto").length;
    // The first one only confirms the watch.
    if (uptoCount > 1) onProgress();
  }
}

const sleep = millis => new Promise(resolve => setTimeout(resolve, millis));

/** Empties a field, and returns its token. A header cannot contain other characters, and no token does. */
function takeToken(id) {
  const text = byId(id).value.trim().replace(/[^ -~]/g, "?");
  byId(id).value = "";
  return text;
}

/** Explains why keys or sessions cannot be shown. `advice` is for a user whose roles do not suffice. */
function readFailureNotice(error, subject, advice) {
  if (error.isApiOff) {
    return notice(keyToken ? "warn" : "neutral", keyToken ? "The token was refused" : "Keys and sessions need a token",
      "The key API is off, so only an admin can read them here. Enter the token in the file ", code("undelete-token"),
      " of the node's data directory, which is ", code("DATADIR/zabkeeper"), " if the node runs from zoo.cfg. That ",
      "token changes at each start, and works only at 127.0.0.1, such as through an SSH tunnel. If the node has an ",
      code("AdminTokenFile"), ", requires TLS or has access control on, enter an admin's token instead.");
  }
  if (error.code === "permission_denied") {
    return notice("warn", `No permission to read ${subject}`, advice ?? sentence(error.message),
      choices({ "Try again": showView }));
  }
  if (error.isDenied) return notice("warn", `No permission to read ${subject}`, sentence(error.message));
  return notice("bad", `Cannot read ${subject}`, sentence(error.message), " The console keeps trying.");
}
