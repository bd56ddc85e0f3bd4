// The charts of request rates and latencies.

const CHART_HEIGHT = 190;
const CHART_MARGIN = { top: 30, right: 8, bottom: 26, left: 44 };
const SERIES = { reads: "Reads", writes: "Writes" };
const CHARTS = [
  { id: "rate-chart", title: "Request rate", axis: "requests per second", unit: "/s", field: "per_second" },
  { id: "latency-chart", title: "Latency, 99th percentile", axis: "milliseconds", unit: " ms", field: "p99_ms" },
];
const MIN_TIME_SPAN_MS = 60e3;
const TIME_STEPS_MS = [15e3, 30e3, 60e3, 120e3, 300e3, 600e3];
const MIN_TIME_LABEL_PIXELS = 75;

let chartSamples = [];

/** Round values from zero up to at least `max`. */
function valueTicks(max) {
  const roughStep = (max || 4) / 4;
  const magnitude = 10 ** Math.floor(Math.log10(roughStep));
  const step = [1, 2, 5, 10].map(factor => factor * magnitude).find(step => step >= roughStep);
  return Array.from({ length: Math.ceil((max || 4) / step) + 1 }, (_, index) => index * step);
}

function timeTicks(start, end, pixels) {
  const minStep = (end - start) * MIN_TIME_LABEL_PIXELS / pixels;
  const step = TIME_STEPS_MS.find(step => step >= minStep) ?? minStep;
  const ticks = [];
  for (let time = Math.ceil(start / step) * step; time <= end; time += step) {
    ticks.push({ time, label: formatClock(time).slice(0, step < 60e3 ? 8 : 5) });
  }
  return ticks;
}

/** Interrupts the line where a point is null: an interval without requests has no latency. */
function line(kind, points) {
  const command = (point, index) => point && `${points[index - 1] ? "L" : "M"}${point.cx},${point.cy}`;
  const isolated = points.filter((point, index) => point && !points[index - 1] && !points[index + 1]);
  return [
    svg("path", { class: kind, d: points.map(command).filter(Boolean).join("") }),
    isolated.map(point => svg("circle", { class: kind, r: 2.5, ...point })),
  ];
}

function plot({ title, axis, field }, samples, width) {
  const { top, left } = CHART_MARGIN;
  const right = width - CHART_MARGIN.right;
  const bottom = CHART_HEIGHT - CHART_MARGIN.bottom;
  const end = samples.at(-1).at_ms;
  const start = Math.min(samples[0].at_ms, end - MIN_TIME_SPAN_MS);
  const kinds = Object.keys(SERIES);
  const max = Math.max(...samples.flatMap(sample => kinds.map(kind => sample[kind][field] ?? 0)));
  const ticks = valueTicks(max);
  const x = time => left + (right - left) * (time - start) / (end - start);
  const y = value => bottom - (bottom - top) * value / ticks.at(-1);
  const point = (time, value) => value === null ? null : { cx: x(time).toFixed(1), cy: y(value).toFixed(1) };
  const valueLabel = value => value.toLocaleString("en", { notation: "compact", maximumSignificantDigits: 3 });
  return svg("svg", { class: "plot", height: CHART_HEIGHT, role: "img", "aria-label": `${title}, in ${axis}` },
    svg("text", { x: 0, y: 14 }, axis),
    max === 0 && svg("text", { x: (left + right) / 2, y: y(1.4), "text-anchor": "middle" }, "No requests"),
    ticks.map(value => [
      svg("line", { class: value === 0 ? "axis" : undefined, x1: left, x2: right, y1: y(value), y2: y(value) }),
      svg("text", { x: left - 8, y: y(value) + 4, "text-anchor": "end" }, valueLabel(value)),
    ]),
    timeTicks(start, end, right - left).filter(({ time }) => x(time) < width - 26).map(({ time, label }) => [
      svg("line", { class: "axis", x1: x(time), x2: x(time), y1: bottom, y2: bottom + 4 }),
      svg("text", { x: x(time), y: bottom + 18, "text-anchor": "middle" }, label),
    ]),
    kinds.map(kind => line(kind, samples.map(sample => point(sample.at_ms, sample[kind][field])))));
}

function drawChart(chart) {
  const figure = byId(chart.id);
  const latest = chartSamples.at(-1);
  const legend = ([kind, name]) => {
    const value = latest[kind][chart.field];
    const text = value === null ? NO_VALUE : formatNumber(value) + chart.unit;
    return html("span", { class: `legend ${kind}` }, `${name} ${text}`);
  };
  const caption = html("figcaption", {}, html("strong", {}, chart.title), latest && Object.entries(SERIES).map(legend));
  const { paddingLeft, paddingRight } = getComputedStyle(figure);
  const width = figure.clientWidth - parseFloat(paddingLeft) - parseFloat(paddingRight);
  // A hidden chart has no width.
  if (width <= CHART_MARGIN.left + CHART_MARGIN.right) return;
  const content = latest ? plot(chart, chartSamples, width) : emptyState("The first sample takes ten seconds.");
  render(figure, caption, content);
}

function showCharts(samples) {
  chartSamples = samples;
  CHARTS.forEach(drawChart);
}

new ResizeObserver(() => requestAnimationFrame(() => showCharts(chartSamples))).observe(byId("ensemble"));
