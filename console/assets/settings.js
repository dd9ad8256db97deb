// The settings editor. It keeps drafts in this browser tab, highlights errors, and applies
// suggested corrections.
on("DOMContentLoaded", () => {
  // Drafts may contain passwords, so they are deleted when the session ends.
  if (!one("#age")) delete sessionStorage.settings;
  if (one("#withheld")) on("havre:session", ({ detail }) => detail.locked || location.reload());
  const form = one("#settings");
  if (!form) return;
  const text = one("#text"), lines = one("#lines"), key = form.action + form.dataset.part;
  const values = () => Object.fromEntries(new FormData(form)), fresh = values();
  const drafts = JSON.parse(sessionStorage.settings ?? "{}");
  const keep = (name, draft) =>
    sessionStorage.settings = JSON.stringify(Object.assign(drafts, { [name]: draft }));
  const check = () => form.base.dispatchEvent(new Event("input", { bubbles: true }));

  function mark() {
    for (const field of all(".fields [id]")) {
      field.ariaInvalid = all("a[data-tone=bad]").some(link => link.hash === "#" + field.id);
    }
    if (!text) return;
    lines.innerHTML = "<div></div>".repeat(text.value.split("\n").length);
    for (const { dataset } of all("[data-line]").reverse()) {
      lines.children[dataset.line - 1]?.setAttribute("class", dataset.tone);
    }
    (text.onscroll = () => lines.style.top = -text.scrollTop + "px")();
  }
  // The checks on the servers can take seconds. They wait for a pause in typing, and only one
  // request is under way at a time.
  let trials = Promise.resolve();
  function preflight() {
    const place = one("#preflight"), mine = typed;
    const isCurrent = () => place?.isConnected && mine === typed && !form.ariaBusy;
    const run = async () => {
      if (!isCurrent()) return;
      const answer = await post(form.action + "/preflight", new URLSearchParams(new FormData(form)));
      const findings = await answer.text();
      if (!isCurrent()) return;
      show(place, answer, findings);
      delete place.dataset.pending;
      if (answer.ok && one(".bad", place)) all("#apply, #apply-here").forEach(it => it.disabled = true);
      mark();
    };
    const failed = () => complain(place, document.body.dataset.unanswered);
    setTimeout(() => trials = trials.then(run).catch(failed), 500);
  }
  function follow() {
    one("fieldset", form).disabled = !!one("#read-only");
    // Skip the check while the change is being applied. The check would mistake it for a change
    // by another user.
    if (!form.ariaBusy) check();
  }

  form.oninput = ({ isTrusted }) => {
    // Disable these buttons, because they refer to the text as it was before this edit.
    for (const button of all("[formaction], [data-word]", form)) button.disabled = true;
    if (isTrusted) one("#applied")?.remove();
    const edits = Object.entries(values()).filter(([name, value]) => name !== "base" && value !== fresh[name]);
    if (!one("#read-only")) keep(key, edits.length ? [...edits, ["base", form.base.value]] : []);
    mark();
  };
  form.onsubmit = () => keep("sent", key);
  form.onclick = ({ target: { dataset: { line, word, from, to, base, discard } } }) => {
    if (line) {
      const start = text.value.split("\n", line - 1).join("\n").length + (line > 1);
      text.setSelectionRange(start, start);
      text.scrollTop = lines.children[line - 1].offsetTop - 60;
    }
    if (word) text.setRangeText(word, from, to, "end");
    if (line || word) text.focus();
    if (base) form.base.value = base;
    if (word || base) check();
    if (discard === "") keep(key);
    if (discard === "" || base) location.reload();
  };

  if (one("#applied")) {
    keep(drafts.sent);
    history.replaceState(null, "", location.pathname);
  }
  for (const [name, value] of drafts[key] ?? []) {
    const field = form[name];
    if (field?.type === "checkbox") field.checked = true;
    else if (field) field.value = value;
    field?.closest?.("details")?.setAttribute("open", "");
  }
  on("havre:checked", mark);
  on("havre:checked", preflight);
  on("havre:answered", check);
  new MutationObserver(follow).observe(one("#standing"), { childList: true });
  follow();
});
