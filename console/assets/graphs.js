
// Draws the graphs of #graphs with uPlot, from the JSON at its data-source. Null is drawn as a gap.
on("DOMContentLoaded", () => {
  const PERIOD_MS = 10000, HEIGHT = 170;
  const page = document.documentElement, { source, states, time } = one("#graphs").dataset;
  const colour = name => getComputedStyle(page).getPropertyValue(`--${name}`);
  const number = value => value.toLocaleString(page.lang, { maximumSignificantDigits: 3 });
  const date = options => new Intl.DateTimeFormat(page.lang, { hourCycle: "h23", ...options }).format;
  const clock = { hour: "2-digit", minute: "2-digit" }, day = { day: "numeric", month: "short" };
  const percent = value => `${number(value)} %`;
  function bytes(value) {
    const power = Math.min(5, Math.log2(Math.max(value, 1)) / 10 | 0);
    return `${number(value / 1024 ** power)} ${["", "Ki", "Mi", "Gi", "Ti", "Pi"][power]}${page.lang === "fr" ? "o" : "B"}`;
  }
  const scaled = (values, factor) => values.map(value => value === null ? null : value * factor);
  const binary = Array.from({ length: 56 }, (_, power) => 2 ** power);

  // Each state is drawn from zero to the top of its stack, and the lower states cover the higher.
  // A short outage gets a minimum height, so that it stays visible in the graph of a month.
  function availability(data) {
    const length = index => Math.min(data.step_ms, data.end_ms - data.start_ms - index * data.step_ms);
    const shares = [data.protected_ms, data.unprotected_ms, data.down_ms].map(values =>
      values.map((ms, index) => ms === null ? null : 100 * ms / length(index)));
    return shares.map((own, level) => ({
      label: states.split("|")[level], tone: ["ok", "warn", "bad"][level], exact: own,
      values: own.map((share, index) =>
        share ? Math.max(4, shares.slice(level).reduce((sum, lower) => sum + lower[index], 0)) : null),
    }));
  }

  const graphs = {
    availability: { format: percent, top: 100, curves: availability },
    throughput: { format: value => `${bytes(value)}/s`, incrs: binary, curves: data => [{ values: data.bytes_per_second }] },
    latency: { format: value => `${number(value)} ms`, curves: data => [{ values: scaled(data.added_latency_us, .001) }] },
    resync: { format: percent, top: 100, curves: data => [{ values: data.resync_percent }] },
    space: {
      format: bytes, incrs: binary,
      curves: data => Object.entries(data.free_mib).map(([label, values], index) =>
        ({ label, values: scaled(values, 2 ** 20), tone: index % 2 ? "warn" : "link", dash: index % 2 ? [6, 6] : [] })),
    },
  };

  function draw(place, data) {
    const { format, top, incrs, curves } = graphs[place.dataset.graph], lines = curves(data);
    const times = data.down_ms.map((_, index) => data.start_ms + index * data.step_ms);
    const axis = { stroke: colour("soft"), grid: { stroke: colour("line"), width: 1 }, ticks: { show: false } };
    const isLong = data.end_ms - data.start_ms > 2 * 86400000;
    // A value between two gaps has no line, so it is drawn as a dot.
    const lone = values => values.flatMap((value, index) =>
      value !== null && (values[index - 1] ?? null) === null && (values[index + 1] ?? null) === null ? [index] : []);
    const series = ({ label = place.dataset.label, tone = "link", dash, exact, values }) => ({
      label, dash, stroke: colour(tone), width: exact ? 0 : 2,
      value: (_plot, _value, _series, index) => (value => value == null ? "" : format(value))((exact ?? values)[index]),
      points: { show: false, fill: colour(tone), size: 6, filter: exact ? null : lone(values) },
      ...exact && { fill: colour(`${tone}bar`), paths: uPlot.paths.bars({ size: [1, Infinity, 2], align: 1 }) },
    });
    place.plot?.destroy();
    place.plot = new uPlot({
      width: place.clientWidth, height: HEIGHT, ms: 1, padding: [10, 20, 0, 0],
      cursor: { y: false, drag: { x: false }, points: { show: false } },
      scales: {
        x: { range: [data.start_ms, times.at(-1) + data.step_ms] },
        y: { range: (_plot, _least, most) => [0, top ?? (most * 1.1 || 1)] },
      },
      axes: [
        { ...axis, size: 28, space: 70, values: (_, ticks) => ticks.map(date(isLong ? day : clock)) },
        { ...axis, size: 76, ...incrs && { incrs }, values: (_, ticks) => ticks.map(format) },
      ],
      series: [
        { label: time, value: (_, ms) => ms == null ? "" : date({ ...day, ...clock, second: "2-digit" })(ms) },
        ...lines.map(series),
      ],
    }, [times, ...lines.map(line => line.values)], place);
  }

  let data, fetched = 0;
  const drawAll = () => data && all(".plot").forEach(place => draw(place, data));
  async function load() {
    if (document.hidden || Date.now() - fetched < PERIOD_MS) return;
    if (fetched) tell("havre:outdated");
    fetched = Date.now();
    try {
      const answer = await fetch(source, { headers: { "havre-refresh": "1" }, signal: AbortSignal.timeout(PERIOD_MS) });
      if (answer.ok) data = await answer.json();
    } catch {
      // The page's frame reports a lost connection.
    }
    drawAll();
  }
  addEventListener("resize", drawAll);
  new MutationObserver(drawAll).observe(page, { attributeFilter: ["class"] });
  setInterval(load, 1000);
  load();
});
