// The dialogs that create, edit and delete keys. Every write is conditional, so it never replaces a change that the
// user has not seen, and it is safe to repeat if its outcome is unknown.

/** `revision` is that of the value which the user has seen, or null if the key must not exist. */
let draft = null;
let deletion = null;

const ifMatch = revision => revision === null ? { "If-None-Match": "*" } : { "If-Match": `"${revision}"` };

function writeFailureNotice(error, action) {
  if (error.isOutcomeUnknown) {
    return notice("warn", "Outcome unknown", "No answer came, so the change may have happened, or may still happen. ",
      "It is safe to try again: that cannot overwrite a newer value.");
  }
  const title = error.isDenied ? `No permission to ${action} this key` : `Cannot ${action} this key`;
  return notice("bad", title, sentence(error.message), " Nothing was changed by this attempt.");
}

/** Runs one submission of a dialog at a time. A disabled button would lose the focus. */
function onSubmit(dialog, submit) {
  const button = byId(`${dialog}-submit`);
  byId(`${dialog}-cancel`).onclick = () => byId(dialog).close();
  byId(`${dialog}-form`).onsubmit = async event => {
    event.preventDefault();
    if (button.getAttribute("aria-disabled")) return;
    button.setAttribute("aria-disabled", true);
    render(byId(`${dialog}-notice`));
    await submit().finally(() => button.removeAttribute("aria-disabled"));
  };
}

/** Opens the dialog again if it was closed meanwhile, because the user must learn that a write has failed. */
function showDialogNotice(dialog, content) {
  render(byId(`${dialog}-notice`), content);
  if (!byId(dialog).open) byId(dialog).showModal();
}

const isSubmitting = dialog => byId(`${dialog}-submit`).hasAttribute("aria-disabled");

function openEditor(key, entry) {
  if (isSubmitting("editor")) return byId("editor").showModal();
  draft = { key, revision: entry?.modified ?? null, hasAcl: entry?.has_acl, format: "text" };
  const bytes = entry ? valueBytes(entry) : new Uint8Array();
  setEditorValue(bytes, editableText(bytes) === null ? "hex" : "text");
  byId("editor-key").value = key;
  byId("editor-key").readOnly = Boolean(entry);
  byId("editor-ttl").value = "";
  byId("editor-ttl-field").hidden = Boolean(entry);
  render(byId("editor-title"), entry ? "Edit key" : "New key");
  render(byId("editor-submit"), entry ? "Save" : "Create");
  showDialogNotice("editor", null);
  byId(entry ? "editor-value" : "editor-key").focus();
}

function setEditorValue(bytes, format) {
  draft.format = format;
  byId("editor-format").value = format;
  byId("editor-value").value = format === "hex" ? toHex(bytes) : editableText(bytes);
}

/** Null, with a notice, if the value is invalid. */
function readEditorValue() {
  const text = byId("editor-value").value;
  const bytes = draft.format === "hex" ? fromHex(text) : new TextEncoder().encode(text);
  if (!bytes) showDialogNotice("editor", notice("bad", "This is not hexadecimal", "Write two digits for each byte."));
  return bytes;
}

byId("editor-format").onchange = () => {
  const format = byId("editor-format").value;
  byId("editor-format").value = draft.format;
  render(byId("editor-notice"));
  const bytes = readEditorValue();
  if (!bytes) return;
  if (format === "hex" || editableText(bytes) !== null) return setEditorValue(bytes, format);
  showDialogNotice("editor", notice("neutral", "This value is not plain text", "Editing it as text would damage it."));
};

async function saveDraft() {
  const bytes = readEditorValue();
  if (!bytes) return;
  const isNew = !byId("editor-key").readOnly;
  const key = isNew ? joinKey(keyNames(byId("editor-key").value)) : draft.key;
  const ttl = byId("editor-ttl").value.trim();
  // The API refuses a write to an empty key, which is usually a mistake.
  const url = keyUrl(key) + (key === "/" ? "%2F" : "") + (ttl && `?ttl=${encodeURIComponent(ttl)}`);
  const { error } = await attempt(url, { method: "PUT", headers: ifMatch(draft.revision), body: bytes });
  if (!error) {
    byId("editor").close();
    location.hash = keyHref(key);
  } else if (!error.isConflict) {
    showDialogNotice("editor", writeFailureNotice(error, isNew ? "create" : "change"));
  } else if (isNew) {
    showDialogNotice("editor", notice("warn", "This key already exists", "Choose another name, or edit that key."));
  } else {
    await showEditConflict();
  }
}

/** Shows what is stored now, and lets the next submission replace exactly that. */
async function showEditConflict() {
  const { value: entry, error } = await attempt(`${keyUrl(draft.key)}?meta`);
  if (entry) {
    draft.revision = entry.modified;
    draft.hasAcl ||= entry.has_acl;
    render(byId("editor-submit"), "Overwrite");
    showDialogNotice("editor", notice("warn", "The key has changed since you opened it",
      "This attempt saved nothing. The value is now:", valueView(entry)));
  } else if (error.isMissingKey) {
    draft.revision = null;
    render(byId("editor-submit"), "Create again");
    showDialogNotice("editor", notice("warn", "The key was deleted since you opened it",
      "This attempt saved nothing.",
      draft.hasAcl && " The key had a ZooKeeper ACL. If you create it again, everybody can read and change it."));
  } else {
    showDialogNotice("editor", notice("warn", "The key has changed since you opened it",
      "This attempt saved nothing, and the new value cannot be read. ", sentence(error.message)));
  }
}

function openDeletion(entry, content) {
  deletion = entry;
  render(byId("deletion-key"), printable(entry.key));
  const children = formatCount(entry.children, "child", "children");
  render(byId("deletion-scope"),
    entry.children > 0 && `This also deletes its ${children}, and all keys below them. `,
    entry.owner?.session && `Session ${entry.owner.session_id} loses the lock or registration that this key stands for. `,
    "This cannot be undone.");
  render(byId("deletion-submit"), entry.children > 0 ? "Delete all" : "Delete");
  showDialogNotice("deletion", content);
}

async function deleteKey() {
  const { key, children, modified } = deletion;
  const url = keyUrl(key) + (children > 0 ? "?recursive" : "");
  const { error } = await attempt(url, { method: "DELETE", headers: ifMatch(modified) });
  const current = error?.isConflict ? await attempt(`${keyUrl(key)}?meta`) : { error };
  if (current.value) {
    openDeletion(current.value, notice("warn", "The key has changed, and was not deleted", "The value is now:",
      valueView(current.value)));
  } else if (error && !current.error.isMissingKey) {
    showDialogNotice("deletion", writeFailureNotice(error, "delete"));
  } else {
    byId("deletion").close();
    location.hash = keyHref(joinKey(keyNames(key).slice(0, -1)));
  }
}

onSubmit("editor", saveDraft);
onSubmit("deletion", deleteKey);
byId("edit-key").onclick = () => openEditor(shownKey.key, shownKey.entry);
byId("create-key").onclick = () => {
  const isParent = shownKey.entry && shownKey.key !== "/";
  openEditor(isParent ? `${shownKey.key}/` : shownKey.key, null);
};
byId("delete-key").onclick = () =>
  isSubmitting("deletion") ? byId("deletion").showModal() : openDeletion(shownKey.entry, null);
