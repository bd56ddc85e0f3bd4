// The sessions, with the locks and registrations that they hold.

const SESSIONS_PER_PAGE = 50;
const SESSION_POLL_INTERVAL_MS = 5000;

/** The page of sessions that begins with this one. */
const sessionHref = id => `#/sessions?after=${BigInt(id) - 1n}`;

async function followSessions(after, signal) {
  const url = `v1/sessions?limit=${SESSIONS_PER_PAGE}${after ? `&after=${encodeURIComponent(after)}` : ""}`;
  if (byId("sessions").hidden) render(byId("sessions-notice"), emptyState("Loading …"));
  while (!signal.aborted) {
    const { value, error } = await attempt(url);
    if (signal.aborted) return;
    render(byId("sessions-notice"), error && readFailureNotice(error, "the sessions"));
    byId("sessions").hidden = !value;
    if (value) showSessions(value, after);
    if (error?.isDenied) return;
    await sleep(SESSION_POLL_INTERVAL_MS);
  }
}

function ownedKeysCell({ keys, owned }) {
  if (keys === 0) return hint("none");
  const unlisted = keys - owned.length;
  return [
    html("ul", {}, owned.map(key => html("li", {}, keyLink(key)))),
    unlisted > 0 && hint(`${formatCount(unlisted, "key")} not shown`),
  ];
}

function showSessions({ sessions, next }, after) {
  const row = session => [
    [html("strong", {}, session.id), hint(`0x${BigInt(session.id).toString(16)}`)],
    html("time", { title: formatTime(session.opened_at_ms) }, shortTime(session.opened_at_ms)),
    formatDuration(session.timeout_ms),
    ownedKeysCell(session),
  ];
  render(byId("sessions-table"), sessions.length > 0
    ? table(["Session", "Opened", "Timeout", "Locks and registrations"], sessions.map(row))
    : emptyState(after ? "There are no further sessions." : "There are no sessions that you may see."));
  render(byId("sessions-pager"), pagerLinks("#/sessions", after, next));
}
