// Builds and updates elements. Strings only ever become text nodes, so data cannot turn into markup.

const ICON_PATHS = {
  good: "M12 2a10 10 0 1 0 0 20 10 10 0 0 0 0-20zM7.5 12.5l3 3 6-6.5",
  warn: "M12 3 1.8 20.5h20.4zM12 10v4.5M12 17.5v.1",
  bad: "M8 2h8l6 6v8l-6 6H8l-6-6V8zM9 9l6 6M15 9l-6 6",
  neutral: "M12 2a10 10 0 1 0 0 20 10 10 0 0 0 0-20zM12 11v6M12 7.5v.1",
};

const byId = id => document.getElementById(id);

/** Flattens lists, and drops what a false condition has left. */
const presentChildren = children => children.flat(Infinity).filter(child => child || child === 0);

function fillElement(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== undefined) element.setAttribute(name, value);
  }
  element.append(...presentChildren(children));
  return element;
}

function html(tag, attributes = {}, ...children) {
  return fillElement(document.createElement(tag), attributes, children);
}

function svg(tag, attributes = {}, ...children) {
  return fillElement(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/** Replaces the content of `parent`, but keeps unchanged nodes, and with them focus, selection and scrolling. */
function render(parent, ...children) {
  const focusedLink = parent.contains(document.activeElement) && document.activeElement.getAttribute("href");
  patchChildren(parent, [...html("div", {}, children).childNodes]);
  // A new row has moved the link.
  if (focusedLink && document.activeElement.getAttribute("href") !== focusedLink) {
    [...parent.querySelectorAll("a")].find(link => link.getAttribute("href") === focusedLink)?.focus();
  }
}

function patchChildren(parent, wanted) {
  const existing = [...parent.childNodes];
  wanted.forEach((node, index) => {
    const old = existing[index];
    if (!old) parent.append(node);
    else if (old.cloneNode().isEqualNode(node.cloneNode())) patchChildren(old, [...node.childNodes]);
    else old.replaceWith(node);
  });
  for (const old of existing.slice(wanted.length)) old.remove();
}

/** Each tone has its own shape, so that no state is told by colour alone. */
function icon(tone) {
  return svg("svg", { class: "icon", viewBox: "0 0 24 24", "aria-hidden": true }, svg("path", { d: ICON_PATHS[tone] }));
}

const badge = (tone, text) => html("span", { class: `badge ${tone}` }, icon(tone), text);
const hint = (...text) => html("span", { class: "hint" }, text);
const code = text => html("code", { class: "mono" }, text);
const emptyState = text => html("p", { class: "empty" }, text);

function notice(tone, title, ...body) {
  return html("div", { class: `notice ${tone}` }, icon(tone), html("div", {}, html("strong", {}, title), body));
}

/** `rows` is a list of lists of cells. A phone shows the column names as labels of the cells. */
function table(columns, rows) {
  const row = cells => html("tr", {}, columns.map((name, index) => html("td", { "data-label": name }, cells[index])));
  const head = html("thead", {}, html("tr", {}, columns.map(name => html("th", { scope: "col" }, name))));
  return html("table", {}, head, html("tbody", {}, rows.map(row)));
}

/** The links below a listing. `after` is the start of this page, and `next` that of the next one. */
function pagerLinks(firstPage, after, next) {
  const separator = firstPage.includes("?") ? "&" : "?";
  return [
    after && html("a", { href: firstPage }, "First page"),
    next && html("a", { href: `${firstPage}${separator}after=${encodeURIComponent(next)}` }, "Next page"),
  ];
}
