// Handles forms, times and the colour theme. A page selects behaviour with these attributes:
//   form[method=post]   is sent in the background; the reply appears in its .answer, or at its end
//   form[data-upload]   sends its file as the body, and the other fields as the query
//   form[data-check=PATH][data-into=ID]   is posted to PATH while the user types;
//                       the reply appears in #ID, and the event "havre:checked" follows
//   [id][data-region]   is replaced when the page changes, so it must not contain user input
//   [data-refresh]      while such an element exists, regions are also fetched every second
//   input[type=datetime-local]   shows data-ms in local time, and is sent as milliseconds since 1970
"use strict";
const one = (selector, within = document) => within.querySelector(selector);
const all = (selector, within = document) => [...within.querySelectorAll(selector)];
const on = (event, handler) => document.addEventListener(event, handler);
const tell = (event, detail) => document.dispatchEvent(new CustomEvent(event, { detail }));

const prefersDark = matchMedia("(prefers-color-scheme: dark)");
function paint() {
  const dark = localStorage.theme ? localStorage.theme === "dark" : prefersDark.matches;
  document.documentElement.classList.toggle("dark", dark);
}
prefersDark.onchange = paint;
paint();

function showTimes(within) {
  const clock = { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" };
  const format = more => new Intl.DateTimeFormat(document.documentElement.lang, { ...clock, ...more });
  const forms = {
    clock: format({ fractionalSecondDigits: 1 }),
    moment: format({ day: "numeric", month: "short" }),
  };
  for (const time of all("time[data-ms]", within)) {
    time.textContent = forms[time.dataset.form].format(+time.dataset.ms);
  }
}

const localTime = ms => new Date(ms - new Date(ms).getTimezoneOffset() * 60000).toJSON()?.slice(0, 19) ?? "";
on("formdata", ({ target, formData }) => {
  for (const { name, value } of all("[type=datetime-local]", target)) {
    if (value) formData.set(name, Math.max(0, new Date(value)));
    else formData.delete(name);
  }
});

function post(url, body) {
  const once = crypto.getRandomValues(new Uint32Array(4)).join("-");
  const headers = { "havre-token": one("#age")?.dataset.token ?? "", "havre-once": once };
  return fetch(url, { method: "POST", headers, body });
}

function complain(place, text) {
  const note = Object.assign(document.createElement("p"), { className: "note bad" });
  note.textContent = text;
  place.replaceChildren(note);
}

// The server escapes only HTML replies, so any other reply is inserted as text.
function show(place, answer, text) {
  if (answer.headers.get("content-type")?.startsWith("text/html")) place.innerHTML = text;
  else complain(place, text || answer.status);
  showTimes(place);
}

async function send(form, button) {
  const place = one(".answer", form) ?? form.appendChild(document.createElement("div"));
  place.classList.add("answer", "stacked");
  place.setAttribute("role", "alert");
  const fields = new URLSearchParams([...new FormData(form)].filter(([, v]) => !(v instanceof File)));
  if (button?.name) fields.append(button.name, button.value);
  const url = button?.getAttribute("formaction") ?? form.getAttribute("action");
  form.setAttribute("aria-busy", "true");
  place.innerHTML = '<progress aria-hidden="true"></progress>';
  try {
    const file = "upload" in form.dataset && one("[type=file]", form).files[0];
    const answer = await (file ? post(`${url}?${fields}`, file) : post(url, fields));
    const next = answer.headers.get("havre-go");
    if (next) return location.assign(next);
    show(place, answer, await answer.text());
    tell("havre:answered", { form, status: answer.status });
  } catch {
    complain(place, document.body.dataset.unanswered);
  }
  form.removeAttribute("aria-busy");
  place.scrollIntoView({ block: "nearest" });
}

on("submit", event => {
  const form = event.target;
  if (form.getAttribute("method") !== "post" || form.dataset.continue) return;
  event.preventDefault();
  if (!form.hasAttribute("aria-busy")) send(form, event.submitter);
});

let typed = 0;
on("input", ({ target: { form } }) => {
  if (!form?.dataset.check) return;
  const mine = ++typed;
  setTimeout(async () => {
    if (mine !== typed) return;
    const answer = await post(form.dataset.check, new URLSearchParams(new FormData(form)));
    const text = await answer.text();
    if (mine !== typed) return;
    show(document.getElementById(form.dataset.into), answer, text);
    tell("havre:checked", { form, status: answer.status });
  }, 250);
});

// Form input is preserved when the user changes server or language, or signs in again.
const draftFields = () => all("#content :is(input, textarea, select)[name]:not([type=password], [type=file])");
const isChoice = field => ["radio", "checkbox"].includes(field.type);
const draftKey = field => [field.form?.getAttribute("action"), field.name, isChoice(field) && field.value].join();
const editedForms = new Set();
on("input", event => editedForms.add(event.target.form));
function draft() {
  const edited = draftFields().filter(field => editedForms.has(field.form));
  const values = edited.map(field => [draftKey(field), isChoice(field) ? field.checked : field.value]);
  return JSON.stringify({ path: location.pathname, values });
}
function restoreDraft() {
  const { path, values } = JSON.parse(sessionStorage.draft || "{}");
  if (path !== location.pathname) return;
  delete sessionStorage.draft;
  const kept = new Map(values);
  for (const field of draftFields().filter(field => kept.has(draftKey(field)))) {
    field[isChoice(field) ? "checked" : "value"] = kept.get(draftKey(field));
    field.dispatchEvent(new Event("input", { bubbles: true }));
  }
}

on("DOMContentLoaded", () => {
  const carried = one("#carried")?.dataset;
  if (carried) {
    sessionStorage.draft = carried.draft;
    return location.replace(carried.to);
  }
  showTimes(document);
  for (const field of all("input[data-ms]")) field.value = localTime(+field.dataset.ms);
  one("#theme").value = localStorage.theme ?? "";
  one("#theme").onchange = ({ target }) => {
    localStorage.theme = target.value;
    paint();
  };
  one("#language").onchange = ({ target }) => {
    document.cookie = `havre-language=${target.value}; path=/; max-age=31536000; secure`;
    sessionStorage.draft = draft();
    location.reload();
  };
  setTimeout(restoreDraft);
});
