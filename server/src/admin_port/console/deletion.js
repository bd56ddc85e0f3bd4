// The dialog that deletes a key, unless it has changed since the user has seen it.

/** The key as the dialog describes it. */
let deletion = null;

const deletionLabel = entry => entry.children > 0 ? "Delete all" : "Delete";

function openDeletion(entry, content) {
  deletion = entry;
  render(byId("deletion-key"), printableKey(entry.key));
  const children = formatCount(entry.children, "child", "children");
  render(byId("deletion-scope"),
    entry.children > 0 && `This also deletes its ${children}, and all keys below them. `,
    entry.owner?.session && `Session ${entry.owner.session_id} loses the lock or registration that this key stands for. `,
    "This cannot be undone.");
  render(byId("deletion-submit"), deletionLabel(entry));
  showDialogNotice("deletion", content);
}

/** Returns like `attempt`. The value is a key below `entry` that was written after `entry` was read, if one was. */
async function findNewerDescendant({ key, revision }) {
  let after;
  do {
    const { value: page, error } = await attempt(withParams(`${keyUrl(key)}?list&recursive&partial`, { after }));
    if (error) return error.isMissingKey ? {} : { error };
    const newer = page.keys.find(entry => BigInt(entry.modified) > BigInt(revision));
    if (newer) return { value: newer.key };
    after = page.next;
  } while (after);
  return {};
}

/** The condition of a request covers only the key itself, so this looks at the keys below it first. */
async function deleteSeenKeys() {
  const { value: newer, error } = deletion.children > 0 ? await findNewerDescendant(deletion) : {};
  if (error) {
    showDialogNotice("deletion", notice("bad", "Cannot read the keys below this key", sentence(error.message),
      " Nothing was changed by this attempt."));
  } else if (newer) {
    // Asking again after each write would make it impossible to delete a busy subtree.
    showDialogNotice("deletion", notice("warn", "Somebody writes below this key, so nothing was deleted",
      html("bdi", { class: "mono" }, printableKey(newer)), " was written meanwhile. If you go on, you also delete that ",
      "key, and whatever else is written until then.",
      choices({ "Delete all anyway": () => submitDialog("deletion", deleteKey) })));
  } else {
    await deleteKey();
  }
}

async function deleteKey() {
  const { key, children } = deletion;
  const url = keyUrl(key) + (children > 0 ? "?recursive" : "");
  const { error } = await attempt(url, { method: "DELETE", headers: ifMatch(deletion) });
  const current = error?.isConflict ? await attempt(`${keyUrl(key)}?meta`) : { error };
  if (current.value) {
    openDeletion(current.value, notice("warn", "The key has changed, and was not deleted", "The value is now:",
      valueView(current.value),
      choices({ [deletionLabel(current.value)]: () => submitDialog("deletion", deleteSeenKeys) })));
  } else if (error && !current.error.isMissingKey) {
    showDialogNotice("deletion", writeFailureNotice(error, "delete"));
  } else {
    byId("deletion").close();
    // Leaving the page would interrupt an editor that the user has opened meanwhile.
    if (!draft) location.hash = keyHref(joinKey(keyNames(key).slice(0, -1)));
  }
}

onSubmit("deletion", deleteSeenKeys);
byId("deletion-cancel").onclick = () => byId("deletion").close();
addEventListener("hashchange", () => byId("deletion").close());
byId("delete-key").onclick = () =>
  isSubmitting("deletion") ? byId("deletion").showModal() : openDeletion(shownKey.entry, null);
