// The overview and the log: the health of the ensemble, its nodes, problems and running changes.

const CHANGE_STAGES = {
  catching_up: "the new nodes receive the data",
  committing: "it is being committed",
  activating: "the voters record it",
};
/** A meter warns when this share is used. */
const METER_WARNING_SHARE = 0.9;
/** A revision has 16 digits after a restore. */
const MAX_TILE_CHARS = 10;

/** The nodes of the latest status, and the id of the one that serves this page. */
let knownNodes = [];
let ownNode;

function assessHealth({ leader, split_brain, nodes, quorum }) {
  if (split_brain) return { tone: "bad", title: "Split brain", text: sentence(split_brain) };
  const serving = nodes.filter(node => node.serving).length;
  if (!leader && serving === 0) {
    const text = "There is no leader, so the ensemble accepts no writes.";
    const hasQuorum = quorum.available.length >= quorum.size;
    return { tone: "bad", title: "Down", text, tolerance: hasQuorum ? "Waiting for an election" : "Quorum lost" };
  }
  if (!leader) {
    return { tone: "warn", title: "Degraded", text: "A node leads, but its client port cannot be reached from here." };
  }
  const areAllServing = serving === nodes.length;
  const isHealthy = areAllServing && quorum.available.length === quorum.voters.length
    && nodes.every(node => node.obstacles.length === 0 && node.same !== false);
  const servers = nodes.length === 1 ? "It is the only node."
    : `${areAllServing ? "All" : `${serving} of`} ${nodes.length} nodes serve clients.`;
  const tolerated = quorum.tolerated_failures;
  return {
    tone: isHealthy ? "good" : "warn",
    title: isHealthy ? "Healthy" : "Degraded",
    text: `${leader} leads. ${servers}`,
    tolerance: tolerated === 0 ? "Tolerates no failure" : `Tolerates ${formatCount(tolerated, "failure")}`,
  };
}

function showHealth({ tone, title, text, tolerance }, quorum) {
  const voters = tolerance
    && `${quorum.available.length} of ${formatCount(quorum.voters.length, "voter")} available, ${quorum.size} needed`;
  render(byId("health"), html("section", { class: `health ${tone}` }, icon(tone),
    html("div", {}, html("h2", {}, title), html("div", {}, text)),
    tolerance && html("div", { class: "tolerance" }, html("strong", {}, tolerance), voters)));
  render(byId("health-badge"), badge(tone, title));
  document.title = `${title} · Zabkeeper`;
}

function showTotals({ leader, nodes }) {
  const reached = nodes.filter(node => node.reached).sort((a, b) => b.revision - a.revision);
  const storage = reached.find(node => node.storage)?.storage;
  const tile = (name, value, detail) => html("div", { class: "card" }, html("dt", {}, name),
    html("dd", { class: value?.length > MAX_TILE_CHARS ? "long" : undefined }, value ?? NO_VALUE, " ", hint(detail)));
  render(byId("totals"),
    tile("Leader", leader ?? "none", leader && `epoch ${reached.find(node => node.node === leader).epoch}`),
    // The root is no key that a user has created.
    tile("Keys", storage && formatNumber(storage.keys - 1)),
    tile("Sessions", storage && formatNumber(storage.sessions)),
    tile("Revision", reached[0] && String(reached[0].revision)));
}

function nodeProblems(node) {
  if (!node.reached) return [`${node.node ?? node.address} does not answer: ${node.waits_for ?? node.error}`];
  const texts = [...node.obstacles.map(obstacle => obstacle.text), ...node.warnings, ...node.tls?.warnings ?? []];
  if (node.same === false) texts.push("its data differs from that of another node");
  return texts.map(text => `${node.node}: ${text}`);
}

function showProblems({ nodes, leader, quorum }, health) {
  const isDetached = node => leader && node.serving && quorum.voters.includes(node.node)
    && !quorum.available.includes(node.node);
  const detached = nodes.filter(isDetached).map(node => `${node.node}: the leader does not count it as up to date`);
  const problems = [...nodes.flatMap(nodeProblems), ...detached];
  const list = html("ul", {}, problems.map(text => html("li", {}, text)));
  const isHealthy = health.tone === "good";
  render(byId("problems"),
    problems.length > 0 && notice(isHealthy ? "warn" : health.tone, isHealthy ? "Warnings" : "Problems", list));
}

/** An amount of bytes, and how much of `total` is used. */
function usageCell(bytes, used, total) {
  const isHigh = used / total >= METER_WARNING_SHARE;
  const percent = `${Math.round(100 * used / total)}%`;
  return [
    isHigh ? badge("warn", formatBytes(bytes)) : formatBytes(bytes),
    hint(`${percent} of ${formatBytes(total)} used`),
    svg("svg", { class: `meter ${isHigh ? "warn" : "neutral"}`, "aria-hidden": true },
      svg("rect", { width: percent, height: "100%" })),
  ];
}

function roleCell(node, quorum) {
  if (!node.reached) return badge("bad", "No answer");
  const follower = quorum.voters.includes(node.node) ? "Follower" : "Learner";
  const name = { leading: "Leader", following: follower, looking: "Looking", halted: "Halted" }[node.role];
  const tone = node.role === "halted" ? "bad" : node.serving && node.obstacles.length === 0 ? "good" : "warn";
  const label = node.role === "leading" ? html("span", { class: "leader" }, name) : name;
  return [badge(tone, label), !node.serving && hint("serves no clients")];
}

function replicationCell({ lag, same }) {
  if (same === false) return badge("bad", "Data differs");
  if (lag === null) return NO_VALUE;
  return [lag === 0 ? "Up to date" : `${formatCount(lag, "entry", "entries")} behind`, same && hint("data matches")];
}

function storageCells(storage) {
  if (!storage) return [NO_VALUE, NO_VALUE];
  const { state_bytes, state_limit_bytes, disk_free_bytes, disk_size_bytes } = storage;
  return [
    usageCell(state_bytes, state_bytes, state_limit_bytes),
    disk_size_bytes ? usageCell(disk_free_bytes, disk_size_bytes - disk_free_bytes, disk_size_bytes) : NO_VALUE,
  ];
}

function tlsCell(tls) {
  if (!tls) return "off";
  const expiry = hint(`certificate until ${formatDay(tls.certificate_expires_at_ms)}`);
  return [tls.expires_soon ? badge("warn", tls.mode) : tls.mode, expiry];
}

function showNodes({ nodes, quorum, access }) {
  const hasTls = nodes.some(node => node.tls);
  const columns = ["Node", "Role", "Release", "Replication", "Data", "Free disk", ...hasTls ? ["TLS"] : []];
  const row = node => {
    const place = [node.server, node.address].filter(Boolean).join(", ");
    const identity = [[html("strong", {}, node.node ?? "unknown"), hint(place)], roleCell(node, quorum)];
    if (!node.reached) return identity;
    const release = node.release ?? NO_VALUE;
    return [...identity, release, replicationCell(node), ...storageCells(node.storage), tlsCell(node.tls)];
  };
  // A node keeps its row when it fails.
  const sorted = [...nodes].sort((a, b) => (a.node ?? "z").localeCompare(b.node ?? "z", "en", { numeric: true }));
  render(byId("nodes"), table(columns, sorted.map(row)));
  render(byId("access"), access && (access !== "off" || hasTls) && `Access control: ${access}`);
}

function showStatus(status) {
  const health = assessHealth(status);
  knownNodes = status.nodes;
  byId("ensemble").hidden = false;
  byId("ensemble").classList.remove("stale");
  showHealth(health, status.quorum);
  showTotals(status);
  showProblems(status, health);
  showNodes(status);
}

/**
 * No node knows the admin port of another, so these links assume that it is as far from the client port as this
 * node's is. A proxy or a tunnel hides that distance, and the browser may then not reach the nodes at all.
 */
function describeOtherConsoles() {
  const isLoopback = ({ hostname }) => /^(localhost$|127\.|\[::1\]$)/.test(hostname);
  const nodes = knownNodes
    .map(({ node, address }) => ({ node, url: URL.parse(`${location.protocol}//${address ?? ""}`) }))
    .filter(({ node, url }) => node && url);
  const own = nodes.find(({ node }) => node === ownNode);
  const others = nodes.filter(other => other !== own);
  if (!own || others.length === 0) return knownNodes.length !== 1 && " Try the console of another node.";
  const isDirect = location.pathname === "/" && location.port && isLoopback(location) === isLoopback(own.url);
  const item = ({ node, url }) => {
    url.port = Number(url.port) + Number(location.port) - Number(own.url.port);
    return html("li", {}, `${node} at `, isDirect ? html("a", { href: url }, url.host) : url.hostname);
  };
  const advice = isDirect ? "If they are set up like this node, these are their consoles:" : "Try their consoles:";
  return [html("p", {}, "The other nodes may still work. ", advice), html("ul", {}, others.map(item))];
}

function showStatusFailure(error) {
  const reason = error.code ? sentence(error.message) : `This node does not answer: ${error.message}.`;
  const text = [reason, describeOtherConsoles()];
  showHealth({ tone: "neutral", title: "Status unknown", text });
  byId("ensemble").classList.add("stale");
}

function showChanges(tasks) {
  render(byId("changes"), tasks.filter(task => task.state === "running").map(task => {
    const waiting = task.waiting_for?.length ? `, waiting for ${task.waiting_for.join(", ")}` : "";
    const text = `Change ${task.id}: ${CHANGE_STAGES[task.stage] ?? "running"}${waiting}.`;
    return notice("neutral", "The members are changing", text, task.unreachable && ` ${sentence(task.unreachable)}`);
  }));
}

function showLog({ node, log }) {
  ownNode = node ?? ownNode;
  for (const label of document.querySelectorAll(".own-node")) render(label, node ?? "this node");
  const item = ({ at_ms, level, text }) => html("li", { class: { warn: "warn", error: "bad" }[level] },
    html("time", { title: formatTime(at_ms) }, formatClock(at_ms)),
    html("span", { class: "level" }, level),
    html("span", {}, printable(text.replace(`${node}: `, ""))));
  render(byId("log"), log.length === 0
    ? emptyState("There are no lines. With access control, only admins see the log.")
    : html("ol", { class: "log mono" }, log.map(item).reverse()));
}
