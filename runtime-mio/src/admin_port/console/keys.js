// The key browser: the value and metadata of a key, and the keys below it.

const KEYS_PER_PAGE = 50;
/** Limits the load that an open console causes while keys change all the time. */
const MIN_RELOAD_INTERVAL_MS = 500;
/** Applies if the node refuses a watch or a read, and to the changes that no watch reports. */
const KEY_POLL_INTERVAL_MS = 3000;
const MAX_PREVIEW_CHARS = 120;
const MAX_SHOWN_CHARS = 65536;
const MAX_SHOWN_BINARY_BYTES = 4096;
const MAX_EDITABLE_BYTES = 1 << 20;

/** The key in the URL, and its value and metadata if they were read. */
let shownKey = { key: null, entry: null };

/** Shows a key, and keeps it current until `signal` aborts. */
async function followKey(key, after, signal) {
  if (shownKey.key !== key) clearKey(key);
  // Denied requests are not repeated, because they would fill the audit log.
  const denied = new Map();
  const unlessDenied = async (url, send = attempt) => {
    const result = denied.get(url) ?? await send(url);
    if (result.error?.isDenied) denied.set(url, result);
    return result;
  };
  let wasProtected = false;
  while (!signal.aborted) {
    const pause = sleep(MIN_RELOAD_INTERVAL_MS);
    // The watch begins before the reads, so no change falls between them. It ends at the first change, because a
    // busy subtree would flood the browser.
    const { value: watch } = await unlessDenied(`${keyUrl(key)}?watch`, url => watchOnce(url, signal));
    if (signal.aborted) return;
    const [detail, listing] =
      await Promise.all([unlessDenied(`${keyUrl(key)}?meta`), listChildren(key, after, unlessDenied)]);
    if (signal.aborted) return;
    const isProtected = isKeyProtected(key, listing);
    const mayBeReadableAgain = wasProtected && !isProtected;
    wasProtected = isProtected;
    if (mayBeReadableAgain) {
      denied.clear();
      watch?.close();
      continue;
    }
    showKey(key, after, detail, listing);
    const hasFailed = ({ error }) => error && !error.isMissingKey;
    const isLive = watch && [detail, listing].every(result => !hasFailed(result) || result.error.isDenied);
    const hasState = isProtected || !hasFailed(detail);
    render(byId("live-state"), hasState && (isLive ? badge("good", "Live") : badge("neutral", "Polling")));
    // No event tells of a new ACL or of a protected key, so any progress of the ensemble may have changed the page.
    const poll = sleep(KEY_POLL_INTERVAL_MS);
    await Promise.all([pause, isLive ? Promise.race([watch.ended, Promise.all([watch.progressed, poll])]) : poll]);
    watch?.close();
  }
}

function listChildren(key, after, read) {
  const start = after ? `&after=${encodeURIComponent(after)}` : "";
  return read(`${keyUrl(key)}?list&values&partial&limit=${KEYS_PER_PAGE}${start}`);
}

/** The listing of a key that an ACL protects has that key in place of its children. */
function isKeyProtected(key, listing) {
  const first = listing.value?.keys[0];
  return Boolean(first?.protected) && keyNames(first.key).length === keyNames(key).length;
}

function clearKey(key) {
  shownKey = { key, entry: null };
  const names = keyNames(key);
  const crumb = (name, depth) => html("a", {
    href: keyHref(joinKey(names.slice(0, depth))),
    "aria-current": depth === names.length ? "page" : undefined,
  }, html("bdi", {}, printable(name)));
  render(byId("breadcrumbs"), crumb("root", 0), names.map((name, index) => ["/", crumb(name, index + 1)]));
  render(byId("keys-notice"), emptyState("Loading …"));
  for (const id of ["children-table", "value", "metadata", "live-state"]) render(byId(id));
  byId("children").hidden = true;
  byId("detail").hidden = true;
}

function showKey(key, after, detail, listing) {
  const isProtected = isKeyProtected(key, listing);
  const entry = isProtected ? undefined : detail.value;
  const page = isProtected ? undefined : listing.value;
  shownKey = { key, entry };
  const error = detail.error ?? listing.error;
  const subject = detail.error ? printable(key) : `the keys below ${printable(key)}`;
  const failureNotice = error && (error.isMissingKey
    ? notice("neutral", "This key does not exist", "It appears here as soon as it is created.")
    : readFailureNotice(error, subject));
  render(byId("keys-notice"), isProtected
    ? notice("warn", "This key is protected", "Its ZooKeeper ACL, not a role, hides its value, its metadata and the ",
      "keys below it. ACLs do not apply to an admin.")
    : failureNotice);
  byId("key-tools").hidden = byId("breadcrumbs").hidden = Boolean(error?.isApiOff);
  const isRoot = key === "/";
  byId("detail").hidden = !entry || (isRoot && valueBytes(entry).length === 0);
  byId("delete-key").hidden = isRoot;
  if (entry) showDetail(entry);
  byId("children").hidden = !page || (page.keys.length === 0 && !isRoot && !after);
  if (page) showChildren(key, after, page);
}

function valuePreview(entry) {
  if (entry.value_base64 !== undefined) return hint(`binary, ${formatBytes(valueBytes(entry).length)}`);
  const text = entry.value?.slice(0, MAX_PREVIEW_CHARS).replace(/\s+/g, " ");
  return text && html("bdi", { class: "preview mono" }, printable(text));
}

function showChildren(key, after, { keys, next }) {
  const protectedRow = entry => [keyLink(entry.key, keyNames(entry.key).at(-1)), badge("neutral", "Protected by an ACL")];
  const readableRow = entry => [
    [keyLink(entry.key, keyNames(entry.key).at(-1) + (entry.children > 0 ? "/" : "")),
      entry.owner?.session && hint("ephemeral")],
    valuePreview(entry),
    entry.children > 0 && hint(formatCount(entry.children, "key")),
    html("time", { class: "hint", title: formatTime(entry.modified_at_ms) }, shortTime(entry.modified_at_ms)),
  ];
  const row = entry => entry.protected ? protectedRow(entry) : readableRow(entry);
  render(byId("children-table"), keys.length > 0
    ? table(["Name", "Value", "Children", "Modified"], keys.map(row))
    : emptyState(after ? "There are no further keys." : "There are no keys yet. Create one with “New key”."));
  render(byId("children-pager"), pagerLinks(keyHref(key), after, next));
}

const shortTime = millis => formatDay(millis) === formatDay(Date.now()) ? formatClock(millis) : formatDay(millis);

/** A value as text, or as a hex dump if it is not UTF-8. */
function valueView(entry) {
  const bytes = valueBytes(entry);
  if (bytes.length === 0) return html("pre", {}, hint("empty"));
  const isBinary = entry.value_base64 !== undefined;
  const isCut = isBinary ? bytes.length > MAX_SHOWN_BINARY_BYTES : entry.value.length > MAX_SHOWN_CHARS;
  const text = isBinary
    ? hexDump(bytes.subarray(0, MAX_SHOWN_BINARY_BYTES))
    : printable(entry.value.slice(0, MAX_SHOWN_CHARS), "\n\t");
  return [
    html("pre", { class: isBinary ? "hex" : undefined, tabindex: 0 }, text),
    isCut && hint("This is only the beginning. Download the value to see all of it."),
  ];
}

function describeLifetime(owner) {
  if (owner?.session) {
    return ["Ephemeral: ends with ", html("a", { href: sessionHref(owner.session) }, `session ${owner.session}`)];
  }
  if (owner?.time_to_live_ms) return `Time to live of ${formatDuration(owner.time_to_live_ms)}`;
  return owner?.container ? "Container: ends with its last child" : "Persistent";
}

function showDetail(entry) {
  const kind = entry.value_base64 === undefined ? "text" : "binary";
  const size = valueBytes(entry).length;
  const isTooLarge = size > MAX_EDITABLE_BYTES;
  byId("edit-key").hidden = isTooLarge;
  render(byId("value-summary"), `${kind}, ${formatBytes(size)}${isTooLarge ? ", too large to edit here" : ""}`);
  render(byId("value"), valueView(entry));
  const fields = {
    Lifetime: describeLifetime(entry.owner),
    Modified: [formatTime(entry.modified_at_ms), " ", hint(`revision ${entry.modified}`)],
    Created: [formatTime(entry.created_at_ms), " ", hint(`revision ${entry.created}`)],
    Version: entry.version,
    Children: formatNumber(entry.children),
  };
  const field = ([name, value]) => [html("dt", {}, name), html("dd", {}, value)];
  render(byId("metadata"), Object.entries(fields).map(field));
}

byId("go-form").onsubmit = event => {
  event.preventDefault();
  location.hash = keyHref(byId("go-key").value);
  byId("go-key").value = "";
};

byId("download-key").onclick = () => {
  const url = URL.createObjectURL(new Blob([valueBytes(shownKey.entry)], { type: "application/octet-stream" }));
  html("a", { href: url, download: keyNames(shownKey.key).at(-1) ?? "value" }).click();
  setTimeout(() => URL.revokeObjectURL(url), REQUEST_TIMEOUT_MS);
};
