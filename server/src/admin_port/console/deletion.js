// The dialog that deletes a key, unless it has changed since the user has seen it.

const MAX_NAMED_OWNED_KEYS = 3;

/** The key as the dialog describes it. `hasNamedOwners` is true once it names ephemeral keys below that key. */
let deletion = null;

const deletionLabel = entry => entry.children > 0 ? "Delete all" : "Delete";

function openDeletion(entry, content) {
  deletion = { ...entry, hasNamedOwners: false };
  render(byId("deletion-key"), printableKey(entry.key));
  const children = formatCount(entry.children, "child", "children");
  render(byId("deletion-scope"),
    entry.children > 0 && `This also deletes its ${children}, and all keys further down.`,
    entry.owner?.session && `Session ${entry.owner.session_id} loses this lock or registration for good.`);
  render(byId("deletion-owned"), entry.children > 0 && html("p", {}, hint("Looking for locks below this key …")));
  byId("deletion-undo").hidden = Boolean(entry.owner?.session);
  render(byId("deletion-submit"), deletionLabel(entry));
  showDialogNotice("deletion", content);
  if (entry.children > 0) describeSubtree(deletion);
}

async function describeSubtree(entry) {
  const isWanted = () => deletion === entry && byId("deletion").open;
  const result = await scanSubtree(entry, isWanted);
  if (isWanted()) showOwnedKeys(result);
}

/** Finds the ephemeral keys below a key, and a key there that is `newer` than the revision at which it was read. */
async function scanSubtree({ key, revision }, isWanted = () => true) {
  const found = { owned: [] };
  let after;
  do {
    const { value: page, error } = await attempt(withParams(`${keyUrl(key)}?list&recursive&partial`, { after }));
    if (error) return error.isMissingKey ? found : { ...found, error };
    found.newer ??= page.keys.find(entry => BigInt(entry.modified) > BigInt(revision))?.key;
    found.hasProtected ||= page.keys.some(entry => entry.protected);
    found.owned.push(...page.keys.filter(entry => entry.owner?.session));
    after = page.next;
  } while (after && isWanted());
  return found;
}

function showOwnedKeys({ owned, hasProtected, error }) {
  deletion.hasNamedOwners = owned.length > 0;
  const item = ({ key, owner }) =>
    html("li", {}, html("bdi", { class: "mono" }, printableKey(key)), " ", hint(`session ${owner.session_id}`));
  const unnamed = owned.length - MAX_NAMED_OWNED_KEYS;
  render(byId("deletion-owned"),
    owned.length > 0 && notice("warn", `Sessions own ${formatCount(owned.length, "key")} below this key`,
      "They lose these locks or registrations for good:", html("ul", {}, owned.slice(0, MAX_NAMED_OWNED_KEYS).map(item),
        unnamed > 0 && html("li", {}, `and ${formatNumber(unnamed)} more`))),
    (error || hasProtected) && html("p", {}, "Some keys below this key cannot be read, so they may include locks."));
}

/** The condition of a request covers only the key itself, so this looks at the keys below it first. */
async function deleteSeenKeys() {
  if (deletion.children === 0) return deleteKey();
  const wasWarned = deletion.hasNamedOwners;
  // The copy ends the scan that began with the dialog, whose result would be older.
  deletion = { ...deletion };
  const found = await scanSubtree(deletion);
  showOwnedKeys(found);
  // Asking again after each write would make it impossible to delete a busy subtree.
  const goOn = choices({ "Delete all anyway": () => submitDialog("deletion", deleteKey) });
  if (found.error) {
    showDialogNotice("deletion", notice("bad", "Cannot read the keys below this key", sentence(found.error.message),
      " Nothing was changed by this attempt."));
  } else if (found.newer) {
    showDialogNotice("deletion", notice("warn", "Somebody writes below this key, so nothing was deleted",
      html("bdi", { class: "mono" }, printableKey(found.newer)), " was written meanwhile. If you go on, you also ",
      "delete that key, and whatever else is written until then.", goOn));
  } else if (found.owned.length > 0 && !wasWarned) {
    showDialogNotice("deletion", notice("warn", "Delete keys that sessions own?", "Nothing was deleted yet.", goOn));
  } else {
    await deleteKey();
  }
}

async function deleteKey() {
  const { key, children } = deletion;
  const url = keyUrl(key) + (children > 0 ? "?recursive" : "");
  const { error } = await attempt(url, { method: "DELETE", headers: ifMatch(deletion) });
  const hasNewChild = error?.code === "has_children";
  const current = error?.isConflict || hasNewChild ? await attempt(`${keyUrl(key)}?meta`) : { error };
  if (current.value) {
    const change = hasNewChild ? "has gained a child" : "has changed";
    openDeletion(current.value, notice("warn", `The key ${change}, and was not deleted`,
      current.value.modified !== deletion.modified && ["The value is now:", valueView(current.value)],
      choices({ [deletionLabel(current.value)]: () => submitDialog("deletion", deleteSeenKeys) })));
  } else if (error && !current.error.isMissingKey) {
    showDialogNotice("deletion", hasNewChild
      ? notice("warn", "The key has gained a child, and was not deleted", sentence(current.error.message))
      : writeFailureNotice(error, "delete"));
  } else {
    byId("deletion").close();
    // Leaving the page would interrupt an editor that the user has opened meanwhile.
    if (!draft) location.hash = keyHref(parentKey(key));
  }
}

onSubmit("deletion", deleteSeenKeys);
byId("deletion-cancel").onclick = () => byId("deletion").close();
addEventListener("hashchange", () => byId("deletion").close());
byId("delete-key").onclick = () =>
  isSubmitting("deletion") ? byId("deletion").showModal() : openDeletion(shownKey.entry, null);
