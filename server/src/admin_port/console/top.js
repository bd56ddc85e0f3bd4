// The clients and prefixes that cause the most requests, as in `zabkeeper top`.

const TOP_ROWS = 20;

let loadSample = null;
/** The token of the admin port. It is sent only with measurements, because it may not allow writes. */
let loadToken = "";

function clearLoad() {
  loadSample = null;
  loadToken = "";
  byId("load-login").hidden = true;
  byId("measure-load").ariaDisabled = null;
  render(byId("load-notice"));
  showLoad();
}

/** Does not poll: a node measures for one caller at a time, so an open page would lock out the command. */
async function measureLoad() {
  const button = byId("measure-load");
  if (button.ariaDisabled === "true") return;
  const { signal } = statusActivity;
  button.ariaDisabled = "true";
  render(byId("load-time"), "Measuring …");
  const depth = byId("load-depth").value;
  const bearer = loadToken || keyToken;
  const headers = bearer ? { Authorization: `Bearer ${bearer}` } : {};
  const { value, error } = await attempt(`v1/top?depth=${depth}&nodes=all`, { headers });
  if (signal.aborted) return;
  button.ariaDisabled = null;
  loadSample = value ? { ...value, endedAt: Date.now() } : null;
  byId("load-login").hidden = !error?.isDenied;
  render(byId("load-notice"), error && loadFailureNotice(error));
  showLoad();
  if (depth !== byId("load-depth").value) measureLoad();
}

function loadFailureNotice(error) {
  if (!error.isDenied) return notice("bad", "Cannot measure the load", sentence(error.message));
  return notice("warn", "No permission to measure the load", sentence(error.message), " Enter the token here, or run ",
    code("zabkeeper top"), " on the node's machine.");
}

const addressName = client => client.address ?? "(other)";
const requestCount = ({ reads, writes }) => reads + writes;

function clientName(client) {
  if (client.port === null) return addressName(client);
  return client.address.includes(":") ? `[${client.address}]:${client.port}` : `${client.address}:${client.port}`;
}

/** The `breakdown` of a row has the requests of a client by prefix, or those of a prefix by client. */
function rankLoad(clients, grouping) {
  const rows = new Map();
  const add = (key, counts, parts) => {
    const row = rows.get(key) ?? { key, breakdown: new Map() };
    for (const field of ["connections", "watches", "reads", "writes", "bytes_in", "bytes_out"]) {
      row[field] = (row[field] ?? 0) + (counts[field] ?? 0);
    }
    for (const [name, part] of parts) row.breakdown.set(name, (row.breakdown.get(name) ?? 0) + requestCount(part));
    rows.set(key, row);
  };
  for (const client of clients) {
    const prefixes = Object.entries(client.prefixes);
    if (grouping === "prefix") {
      for (const [prefix, counts] of prefixes) add(prefix, counts, [[clientName(client), counts]]);
    } else {
      add(grouping === "client" ? client : addressName(client), client, prefixes);
    }
  }
  return [...rows.values()]
    .sort((a, b) => requestCount(b) - requestCount(a) || b.watches - a.watches || b.bytes_out - a.bytes_out);
}

/** Maps the title of each column to the function that fills its cells. */
function loadColumns(grouping, seconds) {
  const busiest = row => [...row.breakdown].sort((a, b) => b[1] - a[1])[0]?.[0] ?? NO_VALUE;
  const prefixCell = prefix => prefix.startsWith("/") ? keyLink(prefix) : prefix;
  const sessionCell = id => id ? html("a", { href: sessionHref(id) }, `0x${BigInt(id).toString(16)}`) : NO_VALUE;
  const connections = row => formatCount(row.connections, "connection");
  const rates = {
    "Reads/s": row => formatNumber(row.reads / seconds),
    "Writes/s": row => formatNumber(row.writes / seconds),
  };
  if (grouping === "prefix") return { "Prefix": row => prefixCell(row.key), ...rates, "Busiest client": busiest };
  const figures = {
    "Watches": row => formatNumber(row.watches),
    ...rates,
    "In/s": row => formatBytes(row.bytes_in / seconds),
    "Out/s": row => formatBytes(row.bytes_out / seconds),
    "Busiest prefix": row => prefixCell(busiest(row)),
  };
  if (grouping === "address") {
    return { "Address": row => [html("strong", {}, row.key), hint(connections(row))], ...figures };
  }
  const details = row => [row.key.protocol, row.connections > 1 && connections(row)].filter(Boolean).join(", ");
  return {
    "Client": row => [html("strong", {}, clientName(row.key)), hint(details(row))],
    "Node": row => row.key.node,
    "Session": row => sessionCell(row.key.session_id),
    "User": row => printable(row.key.user ?? NO_VALUE),
    ...figures,
  };
}

function showLoad() {
  byId("load").hidden = !loadSample;
  if (!loadSample) {
    render(byId("load"));
    render(byId("load-time"));
    return;
  }
  const { members, duration_ms, endedAt } = loadSample;
  const samples = [loadSample, ...loadSample.others ?? []];
  const clients = samples.flatMap(({ node, clients }) => clients.map(client => ({ ...client, node })));
  const others = members.filter(member => !samples.some(sample => sample.node === member));
  render(byId("load-time"), `Measured for ${formatDuration(duration_ms)} at ${formatClock(endedAt)}`,
    ` on ${samples.map(sample => sample.node).sort().join(", ")}`,
    others.length > 0 && `, without the clients of ${others.join(", ")}`);
  const grouping = byId("load-grouping").value;
  const rows = rankLoad(clients, grouping);
  const columns = loadColumns(grouping, duration_ms / 1000);
  const cells = rows.slice(0, TOP_ROWS).map(row => Object.values(columns).map(cell => cell(row)));
  render(byId("load"), rows.length > 0 ? table(Object.keys(columns), cells) : emptyState("There were no requests."),
    rows.length > TOP_ROWS && html("div", { class: "pager" }, hint(formatCount(rows.length - TOP_ROWS, "more row"))));
}

byId("load-login").onsubmit = event => {
  event.preventDefault();
  loadToken = takeToken("load-token");
  measureLoad();
};
byId("load-grouping").onchange = showLoad;
byId("load-depth").onchange = measureLoad;
byId("measure-load").onclick = measureLoad;
