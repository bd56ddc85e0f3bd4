// The sessions, with their clients, and the locks and registrations that they hold.

const SESSIONS_PER_PAGE = 50;
const SESSION_POLL_INTERVAL_MS = 5000;

const sessionHref = id => withParams("#/sessions", { id });
const sessionLink = id => html("a", { href: sessionHref(id) }, `session ${id}`);

/** Null unless the text is a decimal or hexadecimal id. ZooKeeper's clients may print a negative one. */
function parseSessionId(text) {
  const id = /^(-?\d+|0x[\da-f]+)$/i.test(text) && BigInt(text);
  return id && id >= -(2n ** 63n) && id < 2n ** 64n ? BigInt.asUintN(64, id) : null;
}

/** Shows the session `params.id`, or else a page of all sessions. */
async function followSessions(params, signal) {
  byId("find-session").value = params.id ?? "";
  byId("sessions").hidden = true;
  const id = parseSessionId(params.id);
  if (params.id && !id) {
    return render(byId("sessions-notice"), notice("warn", "This is not a session id", "Write it as 26, or as 0x1a."));
  }
  const page = id ? { limit: 1, after: id - 1n } : { limit: SESSIONS_PER_PAGE, after: params.after };
  const url = withParams("v1/sessions", page);
  render(byId("sessions-notice"), emptyState("Loading …"));
  const read = viewReader(signal);
  while (!signal.aborted) {
    const { value, error } = await read(url);
    const lockStates = await readLockStates(value?.sessions.flatMap(session => session.owned) ?? [], read);
    if (signal.aborted) return;
    render(byId("sessions-notice"), error ? readFailureNotice(error, "the sessions") : missingClientsNotice(value));
    byId("key-login").hidden = !error?.needsNodeToken;
    byId("sessions").hidden = !value;
    if (value) showSessions(value, params.after, id, lockStates);
    restorePosition();
    await sleep(SESSION_POLL_INTERVAL_MS);
  }
}

function missingClientsNotice({ warnings }) {
  return warnings?.length > 0 &&
    notice("warn", "Some clients are unknown", html("ul", {}, warnings.map(text => html("li", {}, sentence(text)))));
}

function clientCells(client) {
  if (!client) return [hint("no connection found"), null];
  const names = [client.user, ...client.logins].filter(name => name);
  return [
    [html("span", { class: "mono" }, client.address), hint(`connected to ${client.node}`)],
    names.length > 0 ? names.map(name => html("div", {}, printable(name))) : hint("anonymous"),
  ];
}

function ownedKeysCell({ keys, owned }, lockStates) {
  if (keys === 0) return hint("none");
  const unlisted = keys - owned.length;
  return [
    html("ul", {}, owned.map(key => html("li", {}, keyLink(key), html("div", {}, lockBadge(lockStates.get(key)))))),
    unlisted > 0 && hint(`${formatCount(unlisted, "key")} not shown`),
  ];
}

function showSessions({ sessions, next }, after, id, lockStates) {
  const shown = sessions.filter(session => !id || session.id === String(id));
  const noSessions = id ? `There is no session ${id} that you may see.` : "There are no sessions that you may see.";
  const row = session => [
    [html("strong", {}, session.id), hint(`0x${BigInt(session.id).toString(16)}`)],
    ...clientCells(session.client),
    html("time", { title: formatTime(session.opened_at_ms) }, shortTime(session.opened_at_ms)),
    formatDuration(session.timeout_ms),
    ownedKeysCell(session, lockStates),
  ];
  render(byId("sessions-table"), shown.length > 0
    ? table(["Session", "Client", "User", "Opened", "Timeout", "Locks and registrations"], shown.map(row))
    : emptyState(after ? "There are no further sessions." : noSessions));
  render(byId("sessions-pager"),
    id ? html("a", { href: "#/sessions" }, "All sessions") : pagerLinks("#/sessions", after, next));
}

byId("find-session-form").onsubmit = event => {
  event.preventDefault();
  location.hash = sessionHref(byId("find-session").value.trim());
};
