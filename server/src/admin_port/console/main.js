// Selects the view that the URL names, asks for a token, and polls the status.

const STATUS_POLL_INTERVAL_MS = 2000;
/** The node waits two seconds for another node, in each of a few rounds. */
const STATUS_TIMEOUT_MS = 12000;
const isEncrypted = location.protocol === "https:";

/** Aborting these ends the requests of the current view, and the polling of the status. */
let viewActivity = new AbortController();
let statusActivity = new AbortController();

/** Where the user has left each entry of the history. The browser would scroll before a view has its data. */
const positions = new Map();
let visit = currentVisit();
/** The position to which the view returns once it has its data. */
let pendingPosition;

/** An id for the current entry of the history. */
function currentVisit() {
  if (!history.state) history.replaceState(Math.random(), "");
  return history.state;
}

function restorePosition() {
  if (!pendingPosition) return;
  const { top, href } = pendingPosition;
  pendingPosition = undefined;
  const link = [...document.querySelectorAll("main a")].find(it => it.href === href && it.checkVisibility());
  if (document.activeElement.matches("h1")) link?.focus({ preventScroll: true });
  scrollTo({ top });
}

/** The fragment is `#/VIEW[/KEY][?PARAMETERS]`. */
function currentRoute() {
  const [path, query] = location.hash.slice(1).split("?");
  const [name, ...names] = keyNames(path);
  const view = ["keys", "sessions", "load", "log"].includes(name) ? name : "overview";
  const params = Object.fromEntries(new URLSearchParams(query));
  try {
    return { view, key: joinKey(keyNames(decodeURIComponent(names.join("/")))), params };
  } catch {
    return { view, key: joinKey(names), params };
  }
}

function showView() {
  viewActivity.abort();
  viewActivity = new AbortController();
  const { view, key, params } = currentRoute();
  for (const tab of byId("tabs").children) {
    byId(`${tab.dataset.view}-view`).hidden = tab.dataset.view !== view;
    tab.ariaCurrent = tab.dataset.view === view ? "page" : null;
  }
  byId("key-login").hidden = true;
  // A browser opens only six connections to a host, so tabs in the background must not keep streams open.
  if (document.hidden || byId("main").hidden) return;
  if (view === "keys") followKey(key, params, viewActivity.signal);
  if (view === "load" && !loadSample) measureLoad();
  if (view === "sessions") followSessions(params, viewActivity.signal);
}

/** Each path has its own loop, so that a slow one does not delay the others. */
async function poll(path, signal, show) {
  while (!signal.aborted) {
    const result = await attempt(path, { signal: AbortSignal.timeout(STATUS_TIMEOUT_MS) });
    if (signal.aborted) return;
    show(result);
    await sleep(STATUS_POLL_INTERVAL_MS);
  }
}

function start() {
  statusActivity = new AbortController();
  const { signal } = statusActivity;
  setLoginVisible(false);
  poll("v1/status", signal, ({ value, error }) => {
    if (value && draft?.awaitsSignIn) resumeDraft();
    if (value) render(byId("caller"), value.caller && `Signed in as ${printable(value.caller)}`);
    if (value) showStatus(value);
    else if (error.code === "forbidden") askForToken(error.message);
    else showStatusFailure(error);
  });
  poll("v1/history", signal, ({ value }) => {
    if (!value) return;
    showCharts(value.samples);
    showLog(value);
  });
  // Without a leader, this request fails, and no change makes progress.
  poll("v1/tasks", signal, ({ value }) => showChanges(value?.tasks ?? []));
  showView();
}

function setLoginVisible(isVisible) {
  byId("login").hidden = !isVisible;
  for (const id of ["main", "tabs", "health-badge"]) byId(id).hidden = isVisible;
  byId("sign-out").hidden = !token && !keyToken;
}

function askForToken(reason) {
  statusActivity.abort();
  viewActivity.abort();
  const secureUrl = Object.assign(new URL(location), { protocol: "https:" });
  render(byId("login-message"), !isEncrypted
    ? ["Signing in needs TLS. Open ", html("a", { href: secureUrl }, secureUrl.origin + secureUrl.pathname), "."]
    : token ? badge("bad", `The token was refused: ${reason}`) : "Enter the token of a user.");
  token = "";
  keyToken = "";
  // The next user must not see what this one has read.
  clearKey("/");
  byId("sessions").hidden = true;
  clearLoad();
  render(byId("log"));
  render(byId("caller"));
  document.title = "Zabkeeper";
  setLoginVisible(true);
  byId("login-form").hidden = !isEncrypted;
  closeDialogsForLogin();
  byId("token").focus();
}

byId("login-form").onsubmit = event => {
  event.preventDefault();
  token = takeToken("token");
  shownKey = { key: null, entry: null };
  start();
};
byId("key-login").onsubmit = event => {
  event.preventDefault();
  keyToken = takeToken("key-token");
  byId("sign-out").hidden = false;
  showView();
};
byId("sign-out").onclick = () => location.reload();

addEventListener("hashchange", () => {
  const wasInTabs = byId("tabs").contains(document.activeElement);
  positions.set(visit, pendingPosition ?? { top: scrollY, href: document.activeElement.href });
  visit = currentVisit();
  pendingPosition = positions.get(visit);
  // The previous sample of the load may be hours old.
  if (currentRoute().view === "load") loadSample = null;
  showLoad();
  showView();
  // The link that had the focus is gone, so the keyboard continues at the top of the view.
  if (!wasInTabs) byId(`${currentRoute().view}-view`).querySelector("h1").focus();
  if (!["keys", "sessions"].includes(currentRoute().view)) restorePosition();
});
document.addEventListener("visibilitychange", showView);
history.scrollRestoration = "manual";
start();
