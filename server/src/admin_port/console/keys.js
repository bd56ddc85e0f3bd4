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
const FILTER_DELAY_MS = 300;
/** A filter or an order makes the node read all children, so it gets a pause of this many times their duration. */
const SEARCH_PAUSE_FACTOR = 10;
const PERMISSION_NAMES = { c: "create", d: "delete", r: "read", w: "write", a: "admin" };

/** The key in the URL, and its value and metadata if they were read. */
let shownKey = { key: null, entry: null };
let filterTimer;

/** Shows a key, and keeps it current until `signal` aborts. */
async function followKey(key, params, signal) {
  if (shownKey.key !== key) clearKey(key);
  signal.addEventListener("abort", () => clearTimeout(filterTimer));
  byId("filter").value = params.contains ?? "";
  byId("order").value = params.order ?? "name";
  const denied = new Map();
  const read = viewReader(signal, denied);
  let wasProtected = false;
  while (!signal.aborted) {
    const pause = sleep(MIN_RELOAD_INTERVAL_MS);
    // The watch begins before the reads, so no change falls between them. It ends at the first change, because a
    // busy subtree would flood the browser.
    const { value: watch, error: watchError } = await read(`${keyUrl(key)}?watch`, url => watchOnce(url, signal));
    if (signal.aborted) return;
    const startedAt = performance.now();
    const [detail, listing] = await Promise.all([readDetail(key, read), listChildren(key, params, read)]);
    const ephemeral = listing.value?.keys.filter(entry => entry.owner?.session).map(entry => entry.key) ?? [];
    listing.lockStates = await readLockStates(ephemeral, read, listing.value?.keys.map(entry => entry.key));
    const wasSearch = listing.value?.matches !== undefined || ephemeral.some(key => CONTENDER.test(key));
    const searchPause = wasSearch && sleep(SEARCH_PAUSE_FACTOR * (performance.now() - startedAt));
    if (signal.aborted) return;
    const isProtected = isKeyProtected(key, listing);
    const mayBeReadableAgain = wasProtected && !isProtected;
    wasProtected = isProtected;
    if (mayBeReadableAgain) {
      denied.clear();
      watch?.close();
      continue;
    }
    // Without the key API, the node refuses watches and writes.
    showKey(key, params, detail, listing, Boolean(watchError?.isApiOff));
    restorePosition();
    const hasFailed = ({ error }) => error && !error.isMissingKey;
    const isLive = watch && [detail, listing].every(result => !hasFailed(result) || result.error.isDenied);
    const hasState = isProtected || !hasFailed(detail);
    render(byId("live-state"), hasState && (isLive ? badge("good", "Live") : badge("neutral", "Polling")));
    // No event tells of a new ACL or of a protected key, so any progress of the ensemble may have changed the page.
    const poll = sleep(KEY_POLL_INTERVAL_MS);
    await Promise.all([pause, isLive ? Promise.race([watch.ended, Promise.all([watch.progressed, poll])]) : poll]);
    watch?.close();
    await searchPause;
  }
}

/** The value and metadata of a key. `acl` and `queue` are the results of reading these, if the key may have them. */
async function readDetail(key, read) {
  const detail = await read(`${keyUrl(key)}?meta`);
  if (detail.value?.has_acl) detail.value.acl = await read(`${keyUrl(key)}?acl`);
  const mayBeLock = detail.value?.owner?.session && !isInQueue(key);
  if (mayBeLock) detail.value.queue = await read(`${keyUrl(key + QUEUE_SUFFIX)}?meta`);
  return detail;
}

/** The result also has the `order` of the page. Unless the user has chosen one, a lock shows its queue. */
async function listChildren(key, { after, contains, order }, read) {
  // The order by name is the default, for which the node need not read all children.
  const params = { limit: KEYS_PER_PAGE, after, contains, order: order !== "name" && order };
  const result = await read(withParams(`${keyUrl(key)}?list&values&partial`, params));
  if (!order && !after && result.value && hasMixedSequences(result.value.keys)) {
    return listChildren(key, { contains, order: "sequence" }, read);
  }
  return { ...result, order };
}

/** True if all names end in a sequence number, but begin differently, as those of Curator's and kazoo's locks do. */
function hasMixedSequences(keys) {
  const prefixes = keys.map(({ key }) => /^(.*\D)\d{10}$/s.exec(key)?.[1]);
  return !prefixes.includes(undefined) && new Set(prefixes).size > 1;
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
  }, html("bdi", {}, printableKey(name)));
  render(byId("breadcrumbs"), crumb("root", 0), names.map((name, index) => ["/", crumb(name, index + 1)]));
  render(byId("keys-notice"), emptyState("Loading …"));
  for (const id of ["children-table", "value", "metadata", "live-state"]) render(byId(id));
  byId("children").hidden = true;
  byId("detail").hidden = true;
}

function showKey(key, params, detail, listing, isReadOnly) {
  const isProtected = isKeyProtected(key, listing);
  const entry = isProtected ? undefined : detail.value;
  const page = isProtected ? undefined : listing.value;
  shownKey = { key, entry, isReadOnly };
  const error = detail.error ?? listing.error;
  const subject = detail.error ? printableKey(key) : `the keys below ${printableKey(key)}`;
  const failureNotice = error && (error.isMissingKey
    ? notice("neutral", "This key does not exist", "It appears here as soon as it is created.")
    : readFailureNotice(error, subject, "If your roles cover only a subtree, enter its path in “Go to key”."));
  render(byId("keys-notice"), isProtected
    ? notice("warn", "This key is protected", "Its ZooKeeper ACL, not a role, hides its value, its metadata and the ",
      "keys below it. ACLs do not apply to an admin.")
    : failureNotice);
  byId("key-tools").hidden = byId("breadcrumbs").hidden = Boolean(error?.isApiOff);
  byId("key-login").hidden = !error?.needsNodeToken;
  byId("create-key").hidden = isReadOnly;
  const isRoot = key === "/";
  byId("detail").hidden = !entry || (isRoot && valueBytes(entry).length === 0);
  // The permissions are missing if a proxy has removed the console's header, or if an older node has answered.
  byId("delete-key").hidden = !(entry?.may_delete ?? (!isReadOnly && !isRoot));
  if (entry) showDetail(entry);
  byId("children").hidden = !page || (page.keys.length === 0 && !isRoot && !params.after && !params.contains);
  if (page) showChildren(key, { ...params, order: listing.order }, page, listing.lockStates);
}

function valuePreview(entry) {
  if (entry.value_base64 !== undefined) return hint(`binary, ${formatBytes(valueBytes(entry).length)}`);
  const text = entry.value?.slice(0, MAX_PREVIEW_CHARS).replace(/\s+/g, " ");
  return text && html("bdi", { class: "preview mono" }, printable(text));
}

function showChildren(key, { after, contains, order }, { keys, next, matches }, lockStates) {
  const [timeColumn, timeField] =
    order?.endsWith("created") ? ["Created", "created_at_ms"] : ["Modified", "modified_at_ms"];
  const noKeys = contains ? "No name contains this text."
    : `There are no keys yet.${shownKey.isReadOnly ? "" : " Create one with “New key”."}`;
  const protectedRow = entry => [keyLink(entry.key, keyNames(entry.key).at(-1)), badge("neutral", "Protected by an ACL")];
  const readableRow = entry => [
    [keyLink(entry.key, keyNames(entry.key).at(-1) + (entry.children > 0 ? "/" : "")),
      entry.owner?.session && hint("ephemeral, ", sessionLink(entry.owner.session_id)),
      lockBadge(lockStates.get(entry.key))],
    valuePreview(entry),
    entry.children > 0 && hint(formatCount(entry.children, "key")),
    html("time", { class: "hint", title: formatTime(entry[timeField]) }, shortTime(entry[timeField])),
  ];
  const row = entry => entry.protected ? protectedRow(entry) : readableRow(entry);
  render(byId("children-table"), keys.length > 0
    ? table(["Name", "Value", "Children", timeColumn], keys.map(row))
    : emptyState(after ? "There are no further keys." : noKeys));
  // An assignment would disturb a user who has opened the list.
  if (order && byId("order").value !== order && document.activeElement !== byId("order")) byId("order").value = order;
  byId("children-waiters").hidden = !keys.some(entry => entry.owner?.session && !isInQueue(entry.key));
  render(byId("matches"), contains && formatCount(matches, "match", "matches"));
  render(byId("children-pager"), pagerLinks(withParams(keyHref(key), { contains, order }), after, next));
}

const shortTime = millis => formatDay(millis) === formatDay(Date.now()) ? formatClock(millis) : formatDay(millis);

/** A value as text, or as a hex dump if it is not UTF-8. */
function valueView(entry, indentsJson = false) {
  const bytes = valueBytes(entry);
  if (bytes.length === 0) return html("pre", {}, hint("empty"));
  const isBinary = entry.value_base64 !== undefined;
  const value = indentsJson ? indentJson(entry.value, MAX_SHOWN_CHARS) : entry.value;
  const isCut = isBinary ? bytes.length > MAX_SHOWN_BINARY_BYTES : value.length > MAX_SHOWN_CHARS;
  const text = isBinary
    ? hexDump(bytes.subarray(0, MAX_SHOWN_BINARY_BYTES))
    : printable(value.slice(0, MAX_SHOWN_CHARS), hasCrlf(value) ? "\r\n\t" : "\n\t");
  return [
    html("pre", { class: isBinary ? "hex" : undefined, tabindex: 0 }, text),
    isCut && hint("This is only the beginning. Download the value to see all of it."),
  ];
}

function describeLifetime(owner) {
  if (owner?.session) return ["Ephemeral: ends with ", sessionLink(owner.session_id)];
  if (owner?.time_to_live_ms) return `Time to live of ${formatDuration(owner.time_to_live_ms)}`;
  return owner?.container ? "Container: ends with its last child" : "Persistent";
}

function describeAcl({ value, error }) {
  if (error) return hint(sentence(error.message));
  const item = ({ scheme, id, permissions }) => html("li", {},
    html("bdi", { class: "mono" }, printable(`${scheme}:${id}`)), " ",
    hint(Array.from(permissions, letter => PERMISSION_NAMES[letter]).join(", ") || "nothing"));
  return html("ul", {}, value.acl.map(item));
}

function describeKind(entry, isJsonValue) {
  if (entry.value_base64 !== undefined) return "binary";
  const kind = isJsonValue ? "JSON" : "text";
  if (editableText(valueBytes(entry)) === null) return `${kind} with special characters`;
  return hasCrlf(entry.value ?? "") ? `${kind} with CRLF` : kind;
}

function showDetail(entry) {
  const size = valueBytes(entry).length;
  const isTooLarge = size > MAX_EDITABLE_BYTES;
  const isJsonValue = !isTooLarge && isJson(entry.value);
  const kind = describeKind(entry, isJsonValue);
  byId("format-json-field").hidden = !isJsonValue;
  byId("edit-key").hidden = isTooLarge || !(entry.may_set ?? !shownKey.isReadOnly);
  render(byId("value-summary"), `${kind}, ${formatBytes(size)}${isTooLarge ? ", too large to edit here" : ""}`);
  render(byId("value"), valueView(entry, isJsonValue && byId("format-json").checked));
  const fields = {
    Lifetime: describeLifetime(entry.owner),
    ...lockFields(entry),
    Modified: [formatTime(entry.modified_at_ms), " ", hint(`revision ${entry.modified}`)],
    Created: [formatTime(entry.created_at_ms), " ", hint(`revision ${entry.created}`)],
    Version: entry.version,
    Children: formatNumber(entry.children),
    ACL: entry.acl ? describeAcl(entry.acl) : "Open",
  };
  const field = ([name, value]) => [html("dt", {}, name), html("dd", {}, value)];
  render(byId("metadata"), Object.entries(fields).map(field));
}

/** Does not assign to `location.hash`, which would take the focus from the field. */
function applyFilterAndOrder() {
  const params = { contains: byId("filter").value, order: byId("order").value };
  history.replaceState(history.state, "", withParams(keyHref(shownKey.key), params));
  render(byId("matches"), "Searching …");
  showView();
}

byId("filter").oninput = () => {
  clearTimeout(filterTimer);
  filterTimer = setTimeout(applyFilterAndOrder, FILTER_DELAY_MS);
};
byId("order").onchange = applyFilterAndOrder;
byId("format-json").onchange = () => showDetail(shownKey.entry);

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
