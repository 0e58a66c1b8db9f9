// Elements, and figures as text. A string always becomes a text node, never markup.

export function element(name, className, ...children) {
  const made = document.createElement(name);
  if (className) made.className = className;
  made.append(...children.filter(child => child !== null && child !== undefined));
  return made;
}

// Parts are [start, length, class], with shares from 0 to 1.
export function bar(className, parts) {
  return element("div", `bar ${className}`, ...parts.map(([start, length, className]) => {
    const part = element("i", className);
    Object.assign(part.style, { left: `${100 * start}%`, width: `${100 * length}%` });
    return part;
  }));
}

export const NONE = "–";

export const number = value => value.toLocaleString("en", value < 100 ? { maximumSignificantDigits: 2 } : { maximumFractionDigits: 0 });

export const compact = value => value.toLocaleString("en", { notation: "compact", maximumSignificantDigits: 3 });

export const count = (value, noun) => `${number(value)} ${noun}${value === 1 ? "" : "s"}`;

export const percent = share => share > 0 && share < 0.01 ? "< 1 %" : `${Math.round(100 * share)} %`;

function scaled(value, step, units) {
  let unit = 0;
  for (; value >= 999.5 && unit < units.length - 1; unit++) value /= step;
  return `${value.toLocaleString("en", { maximumFractionDigits: value < 100 ? 1 : 0 })} ${units[unit]}`;
}

export const bytes = value => scaled(value, 1024, ["B", "KiB", "MiB", "GiB", "TiB", "PiB"]);

export const latency = microseconds => scaled(microseconds, 1000, ["µs", "ms", "s"]);

export function duration(milliseconds) {
  const seconds = Math.max(0, Math.floor(milliseconds / 1000));
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172800 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86400)} d`;
}

// In the time zone of the browser.
export const clock = timeMs => new Date(timeMs).toLocaleTimeString("en-GB");

// With the day, unless that is the day of `nowMs`.
export function moment(timeMs, nowMs) {
  const [day, today] = [timeMs, nowMs].map(it => new Date(it).toLocaleDateString("en", { month: "short", day: "numeric" }));
  return day === today ? clock(timeMs) : `${day} ${clock(timeMs)}`;
}

// With shards, the id alone does not name a node.
export const nodeLabel = ({ id, shard }, view) => view.is_sharded ? `node ${id} of shard ${shard}` : `node ${id}`;

// The colours in style.css.
export const colour = place => `series${place % 6}`;

export const sentence = text => text.charAt(0).toUpperCase() + text.slice(1) + (text.endsWith(".") ? "" : ".");
