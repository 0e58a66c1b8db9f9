// The plots of the whole store, and those of each node of a shard. A legend has the figures of the
// last minute, or those at the pointer.

import { show } from "./patch.js";
import { NONE, bytes, clock, colour, compact, element, latency, number, percent } from "./text.js";

// In pixels. The height is also in style.css.
const HEIGHT = 150, LEFT = 52, RIGHT = 6, TOP = 10, BOTTOM = 20;

// Series are [field of a point, name, class].
const PLOTS = [
  { id: "requests", title: "Requests per second", axis: linearAxis, text: number, series: [["requests", "all commands", "series0"]] },
  { id: "errors", title: "Errors per second", axis: linearAxis, text: number, series: [["errors", "all", "series1"], ["failed", "failed", "bad"]] },
  {
    id: "latency", title: "Latency", axis: logarithmicAxis, text: latency,
    series: [["p50_us", "p50", "series0"], ["p99_us", "p99", "series1"], ["p999_us", "p99.9", "series2"]],
  },
];

// These have a curve for each node.
const NODE_PLOTS = [
  { id: "node-requests", title: "Requests per second", axis: linearAxis, text: number, field: "requests" },
  { id: "node-latency", title: "p99 latency", axis: logarithmicAxis, text: latency, field: "p99_us" },
  { id: "node-cpu", title: "CPU", axis: values => linearAxis(values, 0.1, percent), text: percent, field: "cpus" },
  { id: "node-memory", title: "Memory", axis: bytesAxis, text: bytes, field: "memory_bytes" },
];

// The shard whose nodes are plotted, once the reader has chosen one.
let chosenShard = null;

// An axis has ticks, their labels, and for each value its height from 0 to 1.
function linearAxis(values, least = 1, label = compact) {
  const most = Math.max(least, ...values), power = 10 ** Math.floor(Math.log10(most / 4));
  const step = [1, 2, 5, 10].map(factor => factor * power).find(step => 4 * step >= most);
  const ticks = Array.from({ length: Math.ceil(most / step) + 1 }, (_, place) => place * step);
  return { ticks, label, height: value => value / ticks.at(-1) };
}

// Its ticks are round in MiB or GiB.
function bytesAxis(values) {
  const unit = values.some(value => value >= 2 ** 29) ? 2 ** 30 : 2 ** 20, axis = linearAxis(values.map(value => value / unit));
  return { ticks: axis.ticks.map(tick => tick * unit), label: bytes, height: value => axis.height(value / unit) };
}

// One slow request must not flatten all others.
function logarithmicAxis(values) {
  const exponents = (values.length > 0 ? values : [100, 10000]).map(value => Math.log10(Math.max(1, value)));
  const low = Math.floor(Math.min(...exponents)), high = Math.max(low + 1, Math.ceil(Math.max(...exponents)));
  const ticks = Array.from({ length: high - low + 1 }, (_, place) => 10 ** (low + place));
  return { ticks, label: latency, height: value => (Math.log10(Math.max(1, value)) - low) / (high - low) };
}

function shape(name, attributes, ...children) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
  made.append(...children);
  return made;
}

// A curve is broken where a value or a whole period is missing. A single value is a dot.
function curve(points, field, periodMs, x, y) {
  return points.map((point, place) => {
    if (point[field] === null) return "";
    const before = points[place - 1], spot = `${x(point.time_ms).toFixed(1)},${y(point[field]).toFixed(1)}`;
    return before && before[field] !== null && point.time_ms - before.time_ms <= periodMs ? `L${spot}` : `M${spot}h0`;
  }).join("");
}

// Curves are { field, name, className, points, last_minute }.
function draw(plot, curves, history, rangeMs, endMs) {
  const figure = document.getElementById(plot.id), style = getComputedStyle(figure);
  const width = figure.clientWidth - parseFloat(style.paddingLeft) - parseFloat(style.paddingRight);
  const startMs = endMs - rangeMs, inRange = points => points.filter(point => point.time_ms >= startMs), points = inRange(history.points);
  const axis = plot.axis(curves.flatMap(({ field, points }) => inRange(points).map(point => point[field])).filter(value => value !== null));
  const x = timeMs => LEFT + (width - LEFT - RIGHT) * Math.max(0, timeMs - startMs) / rangeMs;
  const y = value => HEIGHT - BOTTOM - (HEIGHT - TOP - BOTTOM) * axis.height(value);
  const svg = shape("svg", { role: "img", "aria-label": `${plot.title} in the last ${rangeMs / 60000} minutes` });

  for (const tick of axis.ticks) {
    svg.append(shape("line", { class: "grid", x1: LEFT, x2: width - RIGHT, y1: y(tick), y2: y(tick) }));
    svg.append(shape("text", { x: LEFT - 6, y: y(tick) + 4, "text-anchor": "end" }, axis.label(tick)));
  }
  const stepMs = 60000 * [1, 5, 15].find(minutes => minutes * 60000 * 5 >= rangeMs);
  for (let timeMs = Math.ceil(startMs / stepMs) * stepMs; x(timeMs) < width - 16; timeMs += stepMs) {
    svg.append(shape("line", { class: "grid", x1: x(timeMs), x2: x(timeMs), y1: TOP, y2: HEIGHT - BOTTOM + 3 }));
    svg.append(shape("text", { x: x(timeMs), y: HEIGHT - 4, "text-anchor": "middle" }, clock(timeMs).slice(0, 5)));
  }
  const outages = points.filter(point => point.lacked_leader);
  const band = ({ time_ms: end }) => `M${x(end - history.period_ms)},${TOP}H${x(end)}V${HEIGHT - BOTTOM}H${x(end - history.period_ms)}Z`;
  if (outages.length > 0) svg.append(shape("path", { class: "outage", d: outages.map(band).join("") }));
  for (const { field, className, points } of curves) {
    svg.append(shape("path", { class: `curve ${className}`, d: curve(inRange(points), field, history.period_ms, x, y) }));
  }

  const distance = point => Math.abs(x(point.time_ms) - plot.pointerX);
  const pointed = plot.pointerX === undefined ? undefined : points.toSorted((a, b) => distance(a) - distance(b))[0];
  if (pointed) svg.append(shape("line", { class: "cursor", x1: x(pointed.time_ms), x2: x(pointed.time_ms), y1: TOP, y2: HEIGHT - BOTTOM }));
  const legend = element("div", "legend", ...curves.map(({ field, name, className, points, last_minute: lastMinute }) => {
    const value = (pointed ? points.find(point => point.time_ms === pointed.time_ms) : lastMinute)?.[field] ?? null;
    return element("span", className, `${name} `, element("b", "", value === null ? NONE : plot.text(value)));
  }));
  if (outages.length > 0 && plot.id === "errors") legend.append(element("span", "quiet", "shaded: no leader"));
  const when = element("small", "", pointed ? clock(pointed.time_ms) : "last minute");
  show(plot.id, element("figcaption", "", plot.title, when), legend, svg);

  const point = pointerX => {
    plot.pointerX = pointerX;
    draw(plot, curves, history, rangeMs, endMs);
  };
  figure.onpointermove = event => point(event.clientX - figure.getBoundingClientRect().left - parseFloat(style.paddingLeft));
  figure.onpointerleave = () => point(undefined);
}

// Shows a button for each shard, and returns the chosen shard.
function showScopes(history, view) {
  const shown = view.shards.some(shard => shard.id === chosenShard) ? chosenShard : view.shard;
  show("scopes", ...(view.is_sharded ? view.shards : []).map(({ id }) => {
    const button = Object.assign(element("button", "", `Shard ${id}`), { value: id });
    button.setAttribute("aria-current", id === shown);
    return button;
  }));
  document.getElementById("scopes").onclick = ({ target }) => {
    if (target.value === undefined) return;
    chosenShard = Number(target.value);
    showPlots(history, view);
  };
  return shown;
}

// The fragment of the URL chooses the range. Without one, it grows with the history.
export function showPlots(history, view) {
  const nowMs = view.time_ms;
  const links = [...document.querySelectorAll("#ranges a")], rangeMs = link => 60000 * Number(link.hash.slice(1));
  const keptMs = nowMs - (history.points[0]?.time_ms ?? nowMs);
  const chosen = links.find(link => link.hash === location.hash) ?? links.find(link => rangeMs(link) >= keptMs) ?? links.at(-1);
  for (const link of links) link.setAttribute("aria-current", link === chosen);
  for (const plot of PLOTS) {
    draw(plot, plot.series.map(([field, name, className]) => ({ ...history, field, name, className })), history, rangeMs(chosen), nowMs);
  }
  const shard = showScopes(history, view), lines = history.nodes.filter(line => line.shard === shard);
  for (const plot of NODE_PLOTS) {
    const curves = lines.map((line, place) => ({ ...line, field: plot.field, name: `node ${line.node}`, className: colour(place) }));
    draw(plot, curves, history, rangeMs(chosen), nowMs);
  }
}
