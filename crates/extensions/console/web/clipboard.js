// Getting text and bytes out of the page.

import { h } from "./dom.js";

/** @param {string} text */
async function copy(text) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  // Without TLS there is no clipboard object, but the older command still works.
  /** @param {ClipboardEvent} event */
  const supply = (event) => {
    event.clipboardData?.setData("text/plain", text);
    event.preventDefault();
  };
  addEventListener("copy", supply);
  const isCopied = document.execCommand("copy");
  removeEventListener("copy", supply);
  if (!isCopied) throw new Error("the browser denies access to the clipboard");
}

/**
 * A button that shows for a moment how its action ended.
 * @param {string} name @param {string} done @param {(button: HTMLElement) => Promise<void>} action
 */
function actionButton(name, done, action) {
  const element = h("button", { type: "button" }, name);
  element.onclick = async () => {
    element.textContent = await action(element).then(
      () => done,
      () => "Failed",
    );
    setTimeout(() => element.replaceChildren(name), 1500);
  };
  return element;
}

/** @param {(button: HTMLElement) => string | Promise<string>} text */
export const copyButton = (text) =>
  actionButton("Copy", "Copied", async (button) => copy(await text(button)));

/** @param {string} name @param {string} file @param {() => Promise<BlobPart>} content */
export const downloadButton = (name, file, content) =>
  actionButton(name, name, async () => {
    const blob = new Blob([await content()], { type: "application/octet-stream" });
    const href = URL.createObjectURL(blob);
    h("a", { href, download: file }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60_000);
  });
