// Protection of an edit that has not been saved. The page has at most one form at a time.

/** @type {(() => boolean) | null} */
let isChanged = null;

/** Protects the fields' text from now on. @param {(HTMLInputElement | HTMLTextAreaElement)[]} fields */
export function protect(...fields) {
  const initial = fields.map((field) => field.value);
  isChanged = () => fields.some((field, index) => field.value !== initial[index]);
}

/** Ends the protection, because the text is saved or given up. */
export function release() {
  isChanged = null;
}

export const hasUnsavedEdit = () => isChanged?.() ?? false;

/** Returns whether the form may be closed, after asking the user if that would lose text. */
export function mayDiscard() {
  if (hasUnsavedEdit() && !confirm("Discard your unsaved changes?")) return false;
  release();
  return true;
}

addEventListener("beforeunload", (event) => hasUnsavedEdit() && event.preventDefault());
