// Unlocks an idle session. If the server refuses a command because the session is locked, this
// script asks for the password, or leads a user of single sign-on to the identity provider.
on("DOMContentLoaded", () => {
  const dialog = one("#unlock"), sign = one("#locked");
  if (!dialog) return;
  const LOCKED = 423, DRAFT_BYTES_MAX = 250000;
  let refused;
  // The page that follows single sign-on clears the draft, so the draft is kept under another name.
  if (sessionStorage.parked) sessionStorage.draft = sessionStorage.parked;
  delete sessionStorage.parked;
  on("havre:session", ({ detail }) => {
    const password = one("[name=password]", dialog);
    if (!detail.single_sign_on || !password) return;
    const to = Object.assign(document.createElement("input"), { type: "hidden", name: "to" });
    to.value = location.pathname + location.search;
    password.form.addEventListener("submit", () => sessionStorage.parked = draft());
    password.closest("label").replaceWith(to);
  });
  function ask({ detail: { form, status } }) {
    if (status !== LOCKED) return;
    refused = form;
    dialog.showModal();
  }
  sign.onclick = () => dialog.showModal();
  one("#stay-locked").onclick = () => dialog.close();
  dialog.onclose = () => one("form", dialog).reset();
  on("havre:session", ({ detail }) => sign.hidden = !detail.locked);
  on("havre:checked", ask);
  on("havre:answered", ask);
  on("havre:answered", ({ detail: { form, status } }) => {
    if (!dialog.contains(form) || status !== 200) return;
    dialog.close();
    sign.hidden = true;
    // Do not resend the refused command, because the situation may have changed.
    if (refused?.dataset.check) refused.elements[0].dispatchEvent(new Event("input", { bubbles: true }));
  });
  on("formdata", ({ target, formData }) => {
    const isLarge = () => `${new URLSearchParams(formData)}`.length > DRAFT_BYTES_MAX;
    if (target.dataset.continue && isLarge()) formData.delete("draft");
  });
});
