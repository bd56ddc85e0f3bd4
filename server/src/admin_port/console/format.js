// Formats numbers, times, keys and values.

const NO_VALUE = "–";
/** Control characters, and those that reorder or hide text. */
const INVISIBLE_CHARACTERS = /[\p{Cc}\u200b\u200e\u200f\u202a-\u202e\u2066-\u2069\ufeff]/gu;
/** What would make two keys look alike: any blank other than one space between words, and what has no width. */
const BLANKS_IN_KEYS = /(?<=^|[/ ]) | (?=$|[/ ])|[^\S ]|[\p{Default_Ignorable_Code_Point}\u2800]/gu;
const HEX_BYTES_PER_LINE = 16;
const JSON_TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/g;

function formatNumber(value) {
  return value.toLocaleString("en", { maximumFractionDigits: value < 1 ? 2 : value < 10 ? 1 : 0 });
}

const formatCount = (count, noun, plural = `${noun}s`) => `${formatNumber(count)} ${count === 1 ? noun : plural}`;

function formatBytes(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
  const exponent = Math.floor(Math.log2(Math.max(bytes, 1)) / 10);
  return `${formatNumber(bytes / 1024 ** exponent)} ${units[exponent]}`;
}

function formatDuration(millis) {
  const units = [[86400e3, "d"], [3600e3, "h"], [60e3, "min"], [1e3, "s"]];
  const [size, unit] = units.find(([size]) => millis >= size) ?? [1, "ms"];
  return `${formatNumber(millis / size)} ${unit}`;
}

const twoDigits = number => String(number).padStart(2, "0");

function formatClock(millis) {
  const date = new Date(millis);
  return [date.getHours(), date.getMinutes(), date.getSeconds()].map(twoDigits).join(":");
}

function formatDay(millis) {
  const date = new Date(millis);
  return [date.getFullYear(), date.getMonth() + 1, date.getDate()].map(twoDigits).join("-");
}

const formatTime = millis => `${formatDay(millis)} ${formatClock(millis)}`;

const escapeCharacter = character => `\\u{${character.codePointAt(0).toString(16)}}`;

/** Writes invisible characters as escapes, except for those in `kept`. */
function printable(text, kept = "") {
  const replacement = character => kept.includes(character) ? character : escapeCharacter(character);
  return text.replace(INVISIBLE_CHARACTERS, replacement);
}

const printableKey = key => printable(key).replace(BLANKS_IN_KEYS, escapeCharacter);

const keyNames = key => key.split("/").filter(name => name);
const joinKey = names => `/${names.join("/")}`;
const parentKey = key => joinKey(keyNames(key).slice(0, -1));
const encodeKey = key => keyNames(key).map(encodeURIComponent).join("/");
const keyHref = key => `#/keys/${encodeKey(key)}`;
const keyLink = (key, text = key) =>
  html("a", { href: keyHref(key), class: "mono" }, html("bdi", {}, printableKey(text)));

/** Adds those parameters to a URL that have a value. */
function withParams(url, params) {
  const query = String(new URLSearchParams(Object.entries(params).filter(([, value]) => value)));
  return query ? `${url}${url.includes("?") ? "&" : "?"}${query}` : url;
}

/** Undefined if the text is not JSON. */
function tryParseJson(text) {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** True for a JSON object or array. */
const isJson = text => tryParseJson(text) instanceof Object;

/** Changes only white space, because parsing would round numbers and reorder fields. Stops beyond `maxChars`. */
function indentJson(text, maxChars) {
  let output = "";
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(depth)}`;
  for (const [part] of text.matchAll(JSON_TOKENS)) {
    if (output.length > maxChars) break;
    if (part === "}" || part === "]") {
      depth--;
      output += newLine();
    }
    output += part === ":" ? ": " : part;
    if (part === "{" || part === "[") depth++;
    if (part === "{" || part === "[" || part === ",") output += newLine();
  }
  return output;
}

/** The value of a key in the JSON of the API. */
function valueBytes(entry) {
  if (entry.value_base64 === undefined) return new TextEncoder().encode(entry.value ?? "");
  // `Uint8Array.from` would take seconds for the largest values.
  const characters = atob(entry.value_base64);
  const bytes = new Uint8Array(characters.length);
  for (let index = 0; index < bytes.length; index++) bytes[index] = characters.charCodeAt(index);
  return bytes;
}

/** True if the text has line ends, and all of them are CRLF. */
const hasCrlf = text => text.includes("\r\n") && !/\r(?!\n)|(?<!\r)\n/.test(text);

/** Null unless the editor would preserve the bytes. A text field cannot keep mixed line ends, for example. */
function editableText(bytes) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
    return printable(text, hasCrlf(text) ? "\r\n\t" : "\n\t") === text ? text : null;
  } catch {
    return null;
  }
}

const toHex = bytes => Array.from(bytes, byte => byte.toString(16).padStart(2, "0")).join(" ");

/** Null if the text is not hexadecimal. */
function fromHex(text) {
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 !== 0 || /[^0-9a-f]/i.test(digits)) return null;
  return Uint8Array.from(digits.match(/../g) ?? [], pair => parseInt(pair, 16));
}

function hexDump(bytes) {
  const lines = [];
  for (let offset = 0; offset < bytes.length; offset += HEX_BYTES_PER_LINE) {
    const line = bytes.subarray(offset, offset + HEX_BYTES_PER_LINE);
    const text = String.fromCharCode(...line).replace(/[^ -~]/g, ".");
    lines.push(`${offset.toString(16).padStart(4, "0")}  ${toHex(line).padEnd(3 * HEX_BYTES_PER_LINE)} ${text}`);
  }
  return lines.join("\n");
}

/** Turns a message of the node into a sentence. */
const sentence = message => printable(message).replace(/^[a-z](?![0-9])/, it => it.toUpperCase()).replace(/\.?$/, ".");
