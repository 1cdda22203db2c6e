// Charts of the history: a role's most telling ones are large and always there, the others below.
import { byId, bytes, make, shape, short, show, span } from "./dom.js";

const inks = 6; // colours that page.css has for lines, and as many strokes
const tall = 132, head = 8, foot = 20, side = 50, end = 4; // of a chart, px
const least = 290, gap = 12, edge = 13; // of figures, as page.css has them, px

// first are the charts that each role shows above all, with titles for people who did not write it.
const first = {
  up: { throughput: "Traffic", remotes: "Visitors", routers: "Routers up" },
  backend: { throughput: "Traffic", remotes: "Visitors", routers: "Routers up" },
  balancer: { routers: "Routers up", leases: "Tunnels per router", netdb: "Found in the netDB" },
  member: { throughput: "Served here", remotes: "Visitors", machines: "Machines up" },
  follower: { machines: "Machines up", served: "Destinations up" },
  frontend: { packets: "Packets", tunnels: "Tunnels", routers: "Router up" },
  sam: { streams: "Streams", destinations: "Destinations per router", routers: "Routers up" },
  router: { "router-traffic": "Traffic", "router-peers": "Peers", "router-carried": "Tunnels for others" },
};

// ceiling is the least of 1, 2, 4, 6, 8, 10, 20 and so on that v is not above.
function ceiling(v) {
  const ten = 10 ** Math.floor(Math.log10(v || 1));
  return Math.max(1, [1, 2, 4, 6, 8, 10].map((n) => n * ten).find((n) => n >= v));
}

// longest is how many points are drawn: not many more than there are while a node is young.
export function longest(past) {
  const most = Math.max(0, ...past.charts.flatMap((chart) => chart.lines.map((line) => line.points.length)));
  return [12, 6, 2].map((n) => past.points / n).find((n) => n >= most) ?? past.points;
}

// stroke is the class of a line: no two of 36 look the same, whether or not colours are seen.
const stroke = (i) => `ink ink-${i % inks} dash-${(i + Math.floor(i / inks)) % inks}`;

const known = (line) => line.points.filter((v) => v !== null);
// latest is undefined for a line that has stopped, since its last value is outdated.
export const latest = (line) => line?.points.slice(-2).findLast((v) => v !== null);
const counts = (chart) => chart.kind === "count" || chart.kind === "changes";
const unit = (chart) => chart.unit.startsWith("bytes") ? bytes : short;

// figure is what a line shows: the last value, or how many there were in all.
function figure(chart, line) {
  if (counts(chart)) return `${short(known(line).reduce((a, v) => a + v, 0))} total`;
  if (latest(line) === undefined) return "–";
  return chart.kind === "rate" ? unit(chart)(latest(line)) + "/s" : short(Math.round(latest(line)));
}

// described is a line in words, for people who do not see the chart.
function described(chart, line) {
  const range = counts(chart) ? "" : `, ${short(Math.min(...known(line)))} to ${short(Math.max(...known(line)))}`;
  return `${line.name} ${figure(chart, line)}${range}`.trim();
}

// trace is a line as a path: a curve that has gaps where nothing is known, or a bar for each
// count.
function trace(chart, line, x, y) {
  let path = "", pen = false;
  line.points.forEach((v, i) => {
    if (v === null || counts(chart) && v === 0) return void (pen = false);
    if (counts(chart)) path += `M${x(i)} ${y(0)}V${y(v)}`;
    else path += `${pen ? "L" : "M"}${x(i)} ${y(v)}${pen ? "" : "h.1"}`;
    pen = true;
  });
  return path;
}

// axes are the frame with its numbers and times.
function axes(chart, top, seconds, wide) {
  const text = (x, y, anchor, words) => shape("text", { x, y, "text-anchor": anchor }, words);
  const grid = (y) => shape("path", { class: "grid", d: `M${side} ${y}H${wide - end}` });
  const low = tall - foot, middle = (head + low) / 2;
  return [
    grid(head), grid(middle), grid(low),
    text(side - 6, head + 4, "end", unit(chart)(top)), text(side - 6, middle + 4, "end", top > 1 ? unit(chart)(top / 2) : ""), text(side - 6, low + 4, "end", "0"),
    text(side, tall - 4, "start", span(seconds) + " ago"), text(wide - end, tall - 4, "end", "now"),
  ];
}

// plot draws a chart as wide as there is room.
function plot(past, chart, title, wide) {
  const count = longest(past);
  const top = ceiling(Math.max(...chart.lines.flatMap(known)));
  const low = tall - foot, room = wide - side - end;
  const x = (line) => (i) => (side + room * (count - line.points.length + i + 1) / count).toFixed(1);
  const y = (v) => (low - (low - head) * v / top).toFixed(1);
  const lines = chart.lines.map((line, i) => shape("path", { class: stroke(i), d: trace(chart, line, x(line), y) }));
  const label = `${title}: ${chart.lines.map((line) => described(chart, line)).join("; ")}`;
  return shape("svg", { class: "chart", viewBox: `0 0 ${wide} ${tall}`, width: wide, height: tall, role: "img", "aria-label": label },
    ...axes(chart, top, past.step_seconds * count, wide), ...lines);
}

// legend names the lines; a single one needs no name, and has its figure beside the title.
function legend(chart) {
  return make("ul", {}, ...chart.lines.map((line, i) => {
    const mark = shape("svg", { class: "mark", viewBox: "0 0 24 8", "aria-hidden": "true" }, shape("path", { class: stroke(i), d: "M0 4H24" }));
    return make("li", {}, mark, `${line.name} `, make("b", {}, figure(chart, line)));
  }));
}

function drawn(past, chart, title, wide) {
  const single = chart.lines.length === 1;
  const caption = make("figcaption", {}, make("b", {}, title), ...(single ? [make("span", {}, figure(chart, chart.lines[0]))] : []));
  return make("figure", { "data-key": chart.name }, caption, plot(past, chart, title, wide), ...(single ? [] : [legend(chart)]));
}

// drawCharts draws a history into the two places for charts.
export function drawCharts(past) {
  const wide = byId("charts").clientWidth;
  if (!past || !wide) return;
  const columns = Math.max(1, Math.floor((wide + gap) / (least + gap)));
  const each = Math.floor((wide - gap * (columns - 1)) / columns) - 2 * edge;
  const follows = past.role === "balancer" && !past.charts.some((chart) => chart.name === "routers");
  const member = past.role === "up" && past.charts.some((chart) => chart.name === "machines");
  const titles = first[follows ? "follower" : member ? "member" : past.role] ?? {};
  const chosen = Object.keys(titles).map((name) => past.charts.find((chart) => chart.name === name)).filter(Boolean);
  // A site counts its routers in several ways. Only the leader's count includes those of other machines.
  const single = (chart) => chart.name === "routers" ? { ...chart, lines: [chart.lines.find((line) => line.name === "reported by frontends") || chart.lines[0]] } : chart;
  show(byId("charts"), ...chosen.map((chart) => drawn(past, single(chart), titles[chart.name], each)));
  byId("no-charts").hidden = past.charts.length > 0;
  byId("truncated").hidden = !past.truncated;
  const others = past.charts.filter((chart) => !chosen.includes(chart));
  byId("more").hidden = others.length === 0;
  if (byId("more").open) show(byId("more-charts"), ...others.map((chart) => drawn(past, chart, chart.title, each)));
}
