// Keeps the page up to date, and shows a warning when it is stale.
// The event "havre:session" passes the state of the session to other scripts, and the event
// "havre:outdated" lets them ask for a refresh.
on("DOMContentLoaded", () => {
  const SILENCE_MS = 5000, RETRY_MS = 2000;
  const signedIn = one("#age");
  const rendered = new Map(all("[data-region]").map(region => [region.id, region.outerHTML]));
  // The server announces each revision. It counts as shown only after the page was fetched again.
  let stream, announced, shown, paused, tickets = {}, fetching = false, ended = false;
  let confirmed = Date.now(), received = 0, tried = 0, fetched = Date.now(), graceUntil = 0;

  function replace(region, next) {
    if (!next || rendered.get(region.id) === next.outerHTML || one("[aria-busy]", region)) return;
    rendered.set(region.id, next.outerHTML);
    const focused = region.contains(document.activeElement) && document.activeElement;
    const open = all("details[open] > summary", region).map(summary => summary.textContent);
    const answers = all("form[id] > .answer", region).map(answer => [answer.parentNode.id, answer]);
    region.toggleAttribute("data-refresh", next.hasAttribute("data-refresh"));
    region.replaceChildren(...next.childNodes);
    for (const summary of all("summary", region)) {
      summary.parentNode.open ||= open.includes(summary.textContent);
    }
    for (const [form, answer] of answers) (document.getElementById(form) ?? region).append(answer);
    // Restore the focus only to an identical element, so it never lands on a different button.
    if (focused) all(focused.tagName, region).find(other => other.isEqualNode(focused))?.focus();
  }

  async function refresh() {
    if (fetching) return;
    fetching = true;
    const wanted = announced, begun = Date.now();
    try {
      const options = { headers: { "havre-refresh": "1" }, signal: AbortSignal.timeout(20000) };
      const answer = await fetch(location.href, options);
      const page = new DOMParser().parseFromString(await answer.text(), "text/html");
      ended = answer.status === 401;
      // Leaving the page would cancel a form's request, or hide the reply to it.
      const waiting = one("form[aria-busy]"), answered = one(".answer > *");
      if (answer.redirected) return waiting || location.assign(answer.url);
      // The page's subject has disappeared or has come back.
      const changed = one("#content", page) && !one("#missing") !== !one("#missing", page);
      if (changed && !answered) return location.reload();
      if (ended || !one("#content", page)) return;
      // Forms are outside the regions, so a form that has become available needs a reload.
      if (one("#no-form") && !one("#no-form", page)) return location.reload();
      showTimes(page);
      for (const region of all("[data-region]")) replace(region, page.getElementById(region.id));
      document.title = page.title;
      if (signedIn) signedIn.dataset.token = one("#age", page).dataset.token;
      shown = wanted;
      confirmed = Math.max(confirmed, begun);
    } catch {
      // No error is shown here. The page grows stale, and judge() reports that.
    } finally {
      fetching = false;
      fetched = Date.now();
    }
    judge();
    if (shown === wanted && shown !== announced) refresh();
  }

  function listen() {
    stream?.close();
    tried = Date.now();
    // Forget the revisions, because a restarted daemon numbers them differently.
    announced = shown = undefined;
    stream = new EventSource("/live");
    stream.onerror = ({ target }) => {
      // If the server refused the stream, a refresh shows whether the session has ended.
      if (target.readyState === EventSource.CLOSED) refresh();
      target.close();
    };
    stream.onmessage = ({ data }) => {
      const { revision, session } = JSON.parse(data);
      [received, announced, tickets] = [Date.now(), revision, session.tickets];
      tell("havre:session", session);
      if (announced === shown) confirmed = received;
      else refresh();
    };
  }

  function judge() {
    if (!signedIn) return;
    const seconds = Math.round((Date.now() - confirmed) / 1000);
    const old = ended || Date.now() - confirmed > SILENCE_MS;
    document.body.classList.toggle("lost", old);
    // An inert button loses the focus, and gets it back unless the user has moved on.
    const buttons = all("#content :is(button, .btn:not([autofocus]))");
    if (old) paused ??= buttons.find(button => button === document.activeElement);
    for (const button of buttons) button.inert = old;
    if (!old && document.activeElement === document.body) paused?.focus();
    if (!old) paused = undefined;
    one("#ended").hidden = !ended;
    one("#lost").hidden = ended || !old || Date.now() < graceUntil;
    if (old) one("#lost-age").textContent = seconds < 120 ? `${seconds} s` : `${seconds / 60 | 0} min`;
    if (old && !document.hidden) document.title = `${one(".when-lost").textContent} · Havre`;
  }

  function tick() {
    // Browsers allow only six connections to a server, so a hidden tab closes its stream.
    if (document.hidden) return stream?.close();
    const closed = !stream || stream.readyState === EventSource.CLOSED;
    const silent = Date.now() - Math.max(received, tried) > SILENCE_MS;
    if (signedIn && (silent || closed && Date.now() - tried > RETRY_MS)) listen();
    if (one("[data-refresh]") && Date.now() - fetched > 1000) refresh();
    judge();
  }

  on("visibilitychange", () => {
    [tried, graceUntil] = [0, Date.now() + 1000];
    tick();
  });
  on("havre:answered", refresh);
  on("havre:outdated", refresh);
  on("submit", ({ target: form }) => {
    if (!form.dataset.continue) return;
    form.ticket.value = tickets[form.dataset.continue] ?? form.ticket.value;
    form.to.value = location.pathname + location.search;
    form.draft.value = draft();
  });
  one("#ended a")?.addEventListener("click", () => sessionStorage.draft = draft());
  setInterval(tick, 250);
  tick();
});
