// The dialog that creates and edits keys. Every write is conditional, so it never replaces a change that the user has
// not seen, and it is safe to repeat if its outcome is unknown. A draft stays until it is saved or discarded.

/**
 * `entry` is the key as it was opened, or null for a new key. `awaitsSignIn` hides the draft behind the login.
 * `unansweredUrl` belongs to the latest write whose outcome is unknown.
 */
let draft = null;

const hasValue = (entry, bytes) => {
  const stored = valueBytes(entry ?? {});
  return stored.length === bytes.length && stored.every((byte, index) => byte === bytes[index]);
};

function openEditor(key, entry) {
  if (draft) return resumeDraft();
  draft = { key, entry, format: "text", awaitsSignIn: false };
  const bytes = valueBytes(entry ?? {});
  draft.wasPlainText = editableText(bytes) !== null;
  setEditorValue(bytes, draft.wasPlainText ? "text" : "hex");
  byId("editor-key").value = key;
  byId("editor-key").readOnly = Boolean(entry);
  byId("editor-ttl").value = "";
  byId("editor-new-fields").hidden = Boolean(entry);
  render(byId("editor-title"), entry ? "Edit key" : "New key");
  render(byId("editor-effect"), describeSideEffect(entry));
  render(byId("editor-submit"), entry ? "Save" : "Create");
  showEditorNotice(null);
  // In the field for a complete name, a second Enter would create the key.
  byId(!entry && key.endsWith("/") ? "editor-key" : "editor-value").focus();
}

/** What a write to an existing key does besides changing its value. */
function describeSideEffect(entry) {
  const { session, time_to_live_ms: ttl } = entry?.owner ?? {};
  if (session) {
    return `Session ${session} owns this key. If it is a lock, a new value breaks the holder's fencing token: ` +
      "transactions that check the token will fail.";
  }
  return ttl && `A new value restarts the key's time to live of ${formatDuration(ttl)}.`;
}

/** While the user is signed out, the editor covers the login, so it must always lead there. */
function showEditorNotice(content) {
  const signIn = () => {
    draft.awaitsSignIn = true;
    byId("editor").close();
    byId("token").focus();
  };
  draft.awaitsSignIn = false;
  showDialogNotice("editor", content, byId("main").hidden && notice("warn", "You are signed out",
    "Your text is not saved. ", isEncrypted
      ? ["It comes back after the next sign-in on this page.", choices({ "Keep it and sign in": signIn })]
      : "Copy it, and open the console with https://."));
}

function resumeDraft() {
  showEditorNotice(!isSubmitting("editor") && notice("neutral", "This text is not saved yet"));
}

function setEditorValue(bytes, format) {
  draft.format = format;
  byId("editor-format").value = format;
  const text = editableText(bytes);
  draft.hasCrlf = format === "text" && hasCrlf(text);
  byId("editor-value").value = format === "hex" ? toHex(bytes) : text;
  showEditorRemarks();
}

function showEditorRemarks() {
  const bytes = isJson(draft.entry?.value) && editorBytes();
  const breaksJson = bytes && tryParseJson(new TextDecoder().decode(bytes)) === undefined;
  render(byId("editor-remarks"), breaksJson && [badge("warn", "No longer valid JSON."), " "],
    draft.hasCrlf && "Lines end with CRLF.", !draft.wasPlainText && "The stored value is not plain text.");
}

/** Null if the value is invalid. */
function editorBytes() {
  const text = byId("editor-value").value;
  if (draft.format === "hex") return fromHex(text);
  // A text field turns every line end into LF.
  return new TextEncoder().encode(draft.hasCrlf ? text.replaceAll("\n", "\r\n") : text);
}

const showInvalidValue = () =>
  showEditorNotice(notice("bad", "This is not hexadecimal", "Write two digits for each byte."));

byId("editor-format").onchange = () => {
  const format = byId("editor-format").value;
  byId("editor-format").value = draft.format;
  showEditorNotice(null);
  const bytes = editorBytes();
  if (!bytes) return showInvalidValue();
  if (format === "hex" || editableText(bytes) !== null) return setEditorValue(bytes, format);
  showEditorNotice(notice("neutral", "This value is not plain text", "Editing it as text would damage it."));
};

/**
 * Replaces the value of `seen`, or creates the key with the time to live `ttl` if `seen` is null. Only with
 * `isConfirmed` does it change a key that a session owns.
 */
async function saveDraft(seen, { ttl, isConfirmed }) {
  const bytes = editorBytes();
  if (!bytes) return showInvalidValue();
  if (!draft.entry && byId("editor-key").value.endsWith("/")) {
    return showEditorNotice(notice("bad", "The key needs a name", "Write it after the last “/”."));
  }
  const key = draft.entry ? draft.key : joinKey(keyNames(byId("editor-key").value));
  // Even the same value would change the key's revision, renew its time to live, and replace null data.
  const isUnchanged = seen && hasValue(seen, bytes);
  if (seen?.owner?.session && !isUnchanged && !isConfirmed) {
    return showEditorNotice(notice("warn", "Change a key that a session owns?", saveChoice("Save anyway", seen)));
  }
  // The API refuses a write to an empty key, which is usually a mistake.
  const url = withParams(keyUrl(key) + (key === "/" ? "%2F" : ""), { ttl });
  const { error } = isUnchanged
    ? await attempt(`${keyUrl(key)}?meta`, { headers: ifMatch(seen) })
    : await attempt(url, { method: "PUT", headers: ifMatch(seen), body: bytes });
  if (error?.isOutcomeUnknown && !isUnchanged) draft.unansweredUrl = url;
  const current = error?.isConflict ? await attempt(`${keyUrl(key)}?meta`) : { error };
  const isStored = current.value && hasValue(current.value, bytes);
  // A key that was there before the first attempt to create it is somebody else's, whatever its value.
  const isSaved = isStored && (seen ? current.value.created === seen.created
    : draft.unansweredUrl === url && hasLifetime(current.value, ttl));
  if (!error || isSaved) {
    closeEditor();
    location.hash = keyHref(key);
  } else if (!error.isConflict && !error.isMissingKey) {
    showEditorNotice(isUnchanged
      ? notice("bad", "Cannot read this key", sentence(error.message), " Nothing was changed by this attempt.")
      : writeFailureNotice(error, seen ? "change" : "create"));
  } else if (draft.entry) {
    showEditorNotice(conflictNotice(seen ?? draft.entry, current));
  } else {
    showEditorNotice(notice("warn", "This key already exists", isStored && "It has the same value. ",
      "Choose another name, or edit that key."));
  }
}

/** True if the key is of the kind that the editor creates with `ttl`. */
const hasLifetime = ({ owner }, ttl) => ttl ? Boolean(owner?.time_to_live_ms) : !owner;

const saveChoice = (label, seen, ttl) =>
  choices({ [label]: () => submitDialog("editor", () => saveDraft(seen, { ttl, isConfirmed: true })) });

/** Shows what is stored now, and offers to replace exactly that. */
function conflictNotice(seen, { value: entry, error }) {
  if (error?.isMissingKey) {
    return notice("warn", "The key was deleted since you opened it", "This attempt saved nothing. ",
      offerCreation(seen));
  }
  return notice("warn", "The key has changed since you opened it", "This attempt saved nothing. ", error
    ? ["The new value cannot be read. ", sentence(error.message)]
    : [entry.created !== draft.entry.created && "The key was deleted and created again. ",
      draft.entry.has_acl && !entry.has_acl && "It has lost its ZooKeeper ACL. ",
      "The value is now:", valueView(entry), html("p", {}, describeSideEffect(entry)), saveChoice("Overwrite", entry)]);
}

/** Offers only to create the same kind of key. A persistent key in place of a lock would block that lock for good. */
function offerCreation(seen) {
  const obstacle = ({ owner, has_acl }) => (owner?.session && "was ephemeral") ||
    (owner?.container && "was a container") || (has_acl && "had a ZooKeeper ACL");
  const reason = obstacle(draft.entry) || obstacle(seen);
  if (reason) return `The key ${reason}, so the console cannot create it again. Copy your text if you need it.`;
  const ttl = draft.entry.owner?.time_to_live_ms;
  const lifetime = ttl === undefined ? "as a persistent key" : `with its time to live of ${formatDuration(ttl)}`;
  return [`You can create it again, ${lifetime}. Missing parents become persistent keys without an ACL.`,
    saveChoice("Create again", null, ttl !== undefined && `${ttl}ms`)];
}

function hasUnsavedText() {
  if (!draft) return false;
  const bytes = editorBytes();
  const hasNewName = !draft.entry && byId("editor-key").value !== draft.key;
  return !bytes || !hasValue(draft.entry, bytes) || hasNewName || byId("editor-ttl").value !== "";
}

function closeEditor() {
  draft = null;
  byId("editor").close();
}

/** Closes the editor, or asks first and returns false. A draft that is being saved returns if that fails. */
function leaveEditor(onDiscard) {
  if (isSubmitting("editor")) {
    byId("editor").close();
  } else if (hasUnsavedText()) {
    showEditorNotice(notice("warn", "Discard your changes?", "They are not saved.", choices({
      Discard() {
        closeEditor();
        onDiscard?.();
      },
      "Keep editing"() {
        showEditorNotice(null);
        byId("editor-value").focus();
      },
    })));
  } else {
    closeEditor();
  }
  return !byId("editor").open;
}

/** Closes what the user has only read. Unsaved text stays. */
function closeDialogsForLogin() {
  byId("deletion").close();
  if (!byId("editor").open) return;
  if (hasUnsavedText()) showEditorNotice(null);
  else leaveEditor();
}

onSubmit("editor", () => saveDraft(draft.entry, { ttl: byId("editor-ttl").value.trim() }));
byId("editor-value").oninput = showEditorRemarks;
byId("editor-cancel").onclick = () => leaveEditor();
byId("editor").oncancel = event => {
  event.preventDefault();
  leaveEditor();
};
// At the second Escape in a row, a browser closes the dialog regardless.
byId("editor").onclose = () => {
  if (draft && !draft.awaitsSignIn && !byId("editor").open) leaveEditor();
};
// This runs before the view follows the URL. The entry that the user wanted ends up just before the restored one.
addEventListener("hashchange", ({ oldURL }) => {
  if (byId("editor").open && !leaveEditor(() => history.back())) history.pushState(null, "", oldURL);
});
addEventListener("beforeunload", event => {
  if (hasUnsavedText()) event.preventDefault();
});
byId("edit-key").onclick = () => openEditor(shownKey.key, shownKey.entry);
byId("create-key").onclick = () => {
  const isParent = shownKey.entry && shownKey.key !== "/";
  openEditor(isParent ? `${shownKey.key}/` : shownKey.key, null);
};
