// What the dialogs share. An input that was meant for one button must never press another. So no button changes its
// meaning: a new choice is a new button in a notice, and the focus goes to the text of that notice.

/** A click this close to the previous one, in space and in time, repeats it. */
const REPEATED_CLICK_PIXELS = 16;
const REPEATED_CLICK_MS = 1000;

/** The time starts again when a dialog changes, because the answer to a click can take long. */
let lastClick = { target: null, x: NaN, y: NaN, time: 0 };
/** The element that had the focus when the latest key went down. */
let keyTarget = null;

// A button can appear under the pointer between the two clicks of a double click.
addEventListener("click", event => {
  const isByKeyboard = event.detail === 0;
  if (isByKeyboard) return;
  const { target, x, y, timeStamp: time } = event;
  const isNear = Math.hypot(x - lastClick.x, y - lastClick.y) < REPEATED_CLICK_PIXELS;
  const isRepeated = isNear && (event.detail > 1 || time - lastClick.time < REPEATED_CLICK_MS);
  if (isRepeated && target !== lastClick.target && target.matches("button")) {
    event.preventDefault();
    event.stopPropagation();
    lastClick.time = time;
  } else {
    lastClick = { target, x, y, time };
  }
}, { capture: true });

// A key that is held would also act on whatever gets the focus next.
addEventListener("keydown", event => {
  if (!event.repeat) keyTarget = event.target;
  else if (event.target !== keyTarget && ["Enter", " ", "Escape"].includes(event.key)) event.preventDefault();
}, { capture: true });

/** The buttons of a notice. `actions` has a function for each label. */
function choices(actions) {
  const button = ([label, onclick]) => Object.assign(html("button", { type: "button" }, label), { onclick });
  return html("div", { class: "choices" }, Object.entries(actions).map(button));
}

/** Opens the dialog again if it was closed meanwhile, because the user must learn that a write has failed. */
function showDialogNotice(dialog, ...content) {
  const area = byId(`${dialog}-notice`);
  // `render` would keep an old button that looks like a new one.
  area.replaceChildren(...presentChildren(content));
  byId(`${dialog}-submit`).disabled = Boolean(area.querySelector("button"));
  if (!byId(dialog).open) byId(dialog).showModal();
  if (area.hasChildNodes()) area.focus();
  lastClick.time = performance.now();
}

const isSubmitting = dialog => byId(`${dialog}-submit`).hasAttribute("aria-disabled");

/** Runs one submission of a dialog at a time. Text that was typed meanwhile would vanish with the dialog. */
async function submitDialog(dialog, submit) {
  if (isSubmitting(dialog)) return;
  const button = byId(`${dialog}-submit`);
  const fields = byId(dialog).querySelectorAll(":read-write");
  button.setAttribute("aria-disabled", true);
  for (const field of fields) field.readOnly = true;
  showDialogNotice(dialog);
  button.focus();
  try {
    await submit();
  } finally {
    button.removeAttribute("aria-disabled");
    for (const field of fields) field.readOnly = false;
  }
}

function onSubmit(dialog, submit) {
  byId(`${dialog}-form`).onsubmit = event => {
    event.preventDefault();
    submitDialog(dialog, submit);
  };
}

function writeFailureNotice(error, action) {
  if (error.isOutcomeUnknown) {
    return notice("warn", "Outcome unknown", "No answer came, so the change may have happened, or may still happen. ",
      "It is safe to try again: that cannot overwrite a newer value.");
  }
  const title = error.isDenied ? `No permission to ${action} this key` : `Cannot ${action} this key`;
  return notice("bad", title, sentence(error.message), " Nothing was changed by this attempt.");
}

/** The condition that a key still has the value of `entry`, or that it is missing if that is null. */
const ifMatch = entry => entry ? { "If-Match": `"${entry.modified}"` } : { "If-None-Match": "*" };
