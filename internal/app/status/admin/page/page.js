// The page of a node, drawn from /status.json and /history.json: the summary that an operator
// must see at the top, explanations below.
import { drawCharts, latest } from "./charts.js";
import { kinds } from "./checks.js"; // the server makes it from tablechecks.go
import { ago, byId, clock, counted, left, make, setClock, show, span } from "./dom.js";
import { eventsOf, watch } from "./events.js";
import { addressOf, clusterOf, figuresOf, isPaused, routersOf, servicesOf, siteName, titleOf, unexplained, verdictOf } from "./report.js";

const every = 1000; // ms between questions
const timeout = 7000; // ms that an answer may take: a node that is stuck says so after 5 s
const again = { hour: 5000, day: 60_000 }; // ms between questions for a history
const recent = 6; // events that are shown without asking

let token = ""; // also in sessionStorage, which survives a reload but not the tab
let site; // the one that is shown, if the process has several
let answered = null; // when the last answer came
const past = { hour: null, day: null }; // histories
const asked = { hour: 0, day: 0 }; // when they were asked for

const chosen = () => document.querySelector("input[name=span]:checked").value;

// figure is one of those at the top.
const figure = ({ label, value, note, kind = "" }) =>
  make("div", { class: kind }, make("dt", {}, label), make("dd", {}, make("b", {}, value), make("span", {}, note)));

function eventFigure([last]) {
  return last ? { label: "Last event", value: last.text, note: `${span(ago(last.at))} ago`, kind: "event" } : { label: "Last event", value: "none", note: "in the last day", kind: "event" };
}

// traffic is how many bytes of streams came and went in a second lately.
function traffic() {
  const lines = past.hour?.charts.find((chart) => chart.name === "throughput")?.lines ?? [];
  return ["in", "out"].map((name) => latest(lines.find((line) => line.name === name)));
}

const states = (r) => r.away ? ["disconnected", "bad"] : !r.up ? ["down", "bad"] : r.draining ? ["draining", "warn"] : r.tunnels?.length === 0 && !r.spare ? ["no tunnels", "warn"] : ["up", "good"];

// tunnelsOf is how many tunnels a router has, and on demand which.
function tunnelsOf({ name, tunnels, own, clock: off }) {
  if (!tunnels?.length) return "0";
  const items = tunnels.map((t) => make("li", {}, make("code", {}, t.gateway), ` expires in ${span(left(t.ends))}${t.listed ? ", in the LeaseSet" : ""}`));
  if (own) items.push(make("li", {}, `per-router LeaseSet ${own.seq} of term ${own.term}`));
  if (Math.abs(off) >= 100) items.push(make("li", {}, `clock ${(Math.abs(off) / 1000).toFixed(1)} s ${off > 0 ? "ahead" : "behind"}`));
  return make("details", {}, make("summary", { "aria-label": `${counted(tunnels.length, "tunnel")} of ${name}` }, String(tunnels.length)), make("ul", {}, ...items));
}

// columns of the table: a title, what is in a cell, and whether a router has that.
const columns = [
  ["Router", (r) => make("div", {}, make("b", {}, r.name), make("span", { class: "soft" }, r.roles.join(", ")))],
  ["State", (r) => {
    const [word, kind] = states(r);
    const since = r.since ? ` for ${span(ago(r.since))}` : "";
    return make("div", {}, make("span", { class: `mark-${kind} ${kind}` }, word + since), ...(r.error ? [make("span", { class: "soft" }, r.error)] : []));
  }],
  ["Visitors", (r) => String(r.visitors ?? "–"), (r) => r.visitors !== undefined],
  ["Destinations", (r) => String(r.destinations), (r) => r.destinations !== undefined],
  ["Packets in, out", (r) => !r.packets || r.packets.includes(null) ? "–" : r.packets.map((n) => `${Math.round(n)}/s`).join(", "), (r) => r.packets],
  ["Tunnels", tunnelsOf, (r) => r.tunnels],
];

const backendColumns = [
  ["Backend", (b) => make("div", {}, make("b", {}, b.name), make("span", { class: "soft" }, b.owner ? "owner" : ""))],
  ["State", ({ state, error, paused }) => {
    if (paused) return stateCell("paused", "", [error]);
    const kind = { up: "good", standby: "good", stopping: "warn" }[state] ?? "bad";
    return make("div", {}, make("span", { class: `mark-${kind} ${kind}` }, state), make("span", { class: "soft" }, error));
  }],
];

function table(routers, all = columns) {
  const shown = all.filter(([, , has]) => !has || routers.some(has));
  const row = (r) => make("tr", { "data-key": r.name }, ...shown.map(([title, cell]) => make("td", { "data-label": title }, cell(r))));
  return make("table", {},
    make("thead", {}, make("tr", {}, ...shown.map(([title]) => make("th", { scope: "col" }, title)))), make("tbody", {}, ...routers.map(row)));
}

function drawRouters(report, routers) {
  byId("routers").hidden = report.role === "router";
  const { leader, owner } = report.status, cluster = clusterOf(report), backends = cluster?.backends ?? [];
  const none = cluster ? "No router has joined." : leader ? `Routers are listed on the leader, ${leader}.` : owner ? `Routers are listed on the owner, ${owner}.` : "Routers are unknown without a leader.";
  show(byId("router-table"), routers.length ? table(routers) : make("p", { class: "soft" }, none));
  byId("backends").hidden = !backends.length;
  show(byId("backend-table"), ...(backends.length ? [table(backends, backendColumns)] : []));
}

const stateKinds = { up: "good", degraded: "warn", paused: "warn", unhealthy: "bad", down: "bad", unknown: "" };

// stateCell is a state with its mark, and below it the reasons.
const stateCell = (state, suffix, reasons) => make("div", {},
  make("span", { class: `mark-${stateKinds[state]} ${stateKinds[state]}` }, state + suffix), ...reasons.map((reason) => make("span", { class: "soft" }, reason)));

const machineColumns = [
  ["Machine", (m) => make("div", {}, make("b", {}, m.name), make("span", { class: "soft" }, m.self ? `this machine; ${m.roles}` : m.roles))],
  ["State", (m) => stateCell(m.paused ? "paused" : m.state, m.last_contact ? ` for ${span(ago(m.last_contact))}` : "", m.problems)],
  ["Address", (m) => m.address || "–"],
  ["Version", (m) => m.version || "–"],
  ["Revision", (m) => String(m.revision ?? "–"), (m) => m.revision],
];

// Without a leader only the time that a Destination has left is known.
const destinationColumns = (known) => [
  ["Destination", (d) => make("div", {}, make("b", {}, siteName(d)), make("a", { class: "soft", href: `http://${d.address}/`, rel: "noreferrer" }, `${d.address.slice(0, 8)}….b32.i2p`))],
  ["State", (d) => stateCell(d.paused ? "paused" : d.state, "", d.unreachable ? [d.unreachable] : [])],
  ["Backends up", (d) => `${d.backends_up} of ${d.backends}`, () => known],
  ["Owner", (d) => d.owner || "–", (d) => d.owner],
  ["LeaseSet", (d) => !d.expires ? "–" : left(d.expires) > 0 ? `${span(left(d.expires))} left` : known ? "expired" : "unknown"],
];

function drawCluster(overview) {
  byId("machines").hidden = byId("destinations").hidden = !overview;
  show(byId("machine-table"), ...(overview ? [table(overview.machines, machineColumns)] : []));
  show(byId("destination-table"), ...(overview ? [table(overview.destinations, destinationColumns(overview.tolerates !== null))] : []));
}

// runningOf is the process of a plugin that gets its new visitors.
const runningOf = (plugin) => plugin.instances.find((i) => i.state === "running");

function pluginState(plugin) {
  const reasons = plugin.error ? [plugin.error] : [], running = runningOf(plugin);
  if (plugin.paused) return stateCell("paused", "", reasons);
  if (!running) return stateCell("down", "", reasons);
  return plugin.error ? stateCell("unhealthy", "", reasons) : stateCell("up", ` for ${span(ago(running.since))}`, []);
}

const pluginColumns = [
  ["Plugin", (p) => make("b", {}, p.name)],
  ["State", pluginState],
  ["Version", (p) => runningOf(p)?.version || "–"],
  ["SHA-256", (p) => runningOf(p)?.sha256.slice(0, 8) || "–"],
  ["Releases", (p) => String(p.reloads)],
  ["Restarts", (p) => String(p.restarts)],
];

function drawPlugins(report) {
  const plugins = servicesOf(report).filter((s) => s.kind !== "builtin");
  byId("plugins").hidden = !plugins.length;
  show(byId("plugin-table"), ...(plugins.length ? [table(plugins, pluginColumns)] : []));
}

const siteColumns = [
  ["Site", (s) => s.name === site.name ? make("b", {}, s.name) : make("a", { href: `?site=${s.name}` }, s.name)],
  ["State", (s) => s.paused ? stateCell("paused", "", []) : make("span", { class: s.ready ? "mark-good good" : "mark-bad bad" }, s.ready ? "serving" : "not serving")],
  ["Visitors", (s) => String(s.backend.remotes)],
  ["Address", (s) => make("code", {}, s.destination)],
];

// chooseSite lists the sites of a process that has several, and narrows the report to one: that in the
// page's address, or else one that is not ready, or else the first.
function chooseSite(report) {
  const sites = report.role === "up" && report.status.sites || [];
  const wanted = new URLSearchParams(location.search).get("site") ?? site?.name;
  site = sites.find((s) => s.name === wanted) ?? sites.find((s) => !s.ready) ?? sites[0];
  const rows = sites.map((s) => ({ ...s, paused: isPaused(narrow(report, s)) }));
  byId("sites").hidden = !site;
  show(byId("site-table"), ...(site ? [table(rows, siteColumns)] : []));
  return site ? narrow(report, site) : report;
}

// narrow is the part of a process's report that concerns one of its sites.
function narrow(report, site) {
  const ofCluster = (c) => report.status.overview && kinds[c.name]?.ofProcess;
  const prefix = site.main ? "" : site.name + "/";
  const checks = report.checks.filter((c) => prefix ? c.name.startsWith(prefix) || ofCluster(c) : !c.name.includes("/")).map((c) => ({ ...c, name: ofCluster(c) ? c.name : c.name.slice(prefix.length) }));
  const since = checks.filter((c) => !c.ok && !c.advisory).map((c) => c.since).sort()[0] ?? null;
  return { ...report, name: site.name, ready: site.ready, not_ready_since: since, checks, status: site };
}

function drawEvents(events) {
  const list = (some) => make("ol", {}, ...some.map((e) => make("li", {}, make("time", {}, clock(e.at)), make("span", { class: `mark-${e.kind}` }, e.text))));
  const older = events.slice(recent);
  show(byId("events"), events.length ? list(events.slice(0, recent)) : make("p", { class: "soft" }, "None in the last day."),
    ...(older.length ? [make("details", {}, make("summary", {}, `${older.length} earlier`), list(older))] : []));
}

const check = (c) => {
  const [kind, word] = c.ok ? ["good", "ok"] : c.paused ? ["warn", "release"] : c.advisory ? ["warn", "warning"] : ["bad", "not ready"];
  return make("li", {}, make("span", { class: `mark-${kind}` }, make("b", {}, c.name), ` ${word}: ${c.text}`), ...(c.since ? [make("span", { class: "soft" }, ` since ${clock(c.since)}`)] : []));
};

const isTime = (v) => typeof v === "string" && /^\d{4}-\d\d-\d\dT/.test(v);
const isThing = (v) => v !== null && typeof v === "object";

function say(v) {
  if (v === null || v === "" || Array.isArray(v) && !v.length) return "none";
  if (typeof v === "boolean") return v ? "yes" : "no";
  if (isTime(v)) return clock(v);
  return Array.isArray(v) ? v.map(say).join(", ") : String(v);
}

// values are all of an object that the page does not show elsewhere.
function values(thing) {
  return make("dl", {}, ...Object.entries(thing).filter(([k]) => !["frontends", "routers", "tunnels", "checks", "overview"].includes(k)).flatMap(([k, v]) => {
    const things = Array.isArray(v) && v.some(isThing) ? v.map(values) : isThing(v) && !Array.isArray(v) ? [values(v)] : [say(v)];
    return [make("dt", {}, k.replaceAll("_", " ")), make("dd", {}, ...things)];
  }));
}

function drawDetails(report, routers, told) {
  const wrong = report.checks.filter((c) => !c.ok), well = report.checks.filter((c) => c.ok);
  const more = unexplained(report, routers).filter((c) => c.name !== told);
  show(byId("wrong"), make("ul", {}, ...more.map(check)));
  show(byId("checks").firstChild, `Checks: ${well.length} passing${wrong.length ? `, ${wrong.length} failing` : ""}`);
  show(byId("check-list"), ...[...wrong, ...well].map(check));
  if (byId("values").open) show(byId("value-list"), values(report.status));
}

function verdict({ text, kind, since, why }) {
  byId("state").className = kind;
  show(byId("verdict"), text); // a reader says it when it changes
  show(byId("since"), since ? `for ${span(ago(since))}` : "");
  show(byId("why"), why ?? "");
}

function draw(whole) {
  const report = { ...chooseSite(whole), overview: whole.status.overview, deployments: whole.status.deployments };
  setClock(report.at);
  const routers = routersOf(report), state = verdictOf(report, routers), title = titleOf(report), address = addressOf(report);
  watch(report, routers);
  const events = eventsOf(report, past);
  for (const r of routers) if (!r.up) r.since ??= events.find((e) => e.what === "down" && e.who === r.name)?.at;
  document.title = `${{ good: "", warn: "! ", bad: "!! " }[state.kind]}${title} - Onelease`;
  show(byId("title"), title);
  show(byId("version"), `Onelease ${report.version}, commit ${report.commit?.replace(/^(\w{8})\w+/, "$1") ?? "unknown"}`);
  show(byId("address"), address.endsWith(".i2p") ? make("a", { href: `http://${address}/`, rel: "noreferrer" }, address) : address || title);
  verdict(state);
  byId("ask").hidden = true;
  byId("report").hidden = false;
  show(byId("figures"), ...[...figuresOf(report, routers, traffic()), eventFigure(events)].map(figure));
  drawCluster(report.overview);
  drawRouters(report, routers);
  drawPlugins(report);
  drawEvents(events);
  drawDetails(report, routers, state.check);
}

function setToken(value) {
  token = value;
  try {
    sessionStorage.setItem("token", value);
  } catch {
    // The browser blocks storage, so the page asks again after a reload.
  }
}

// takeToken reads the token of a link or of an earlier load, and removes it from the address bar.
function takeToken() {
  const linked = new URLSearchParams(location.hash.slice(1)).get("token");
  if (linked) {
    history.replaceState(null, "", location.pathname + location.search);
    setToken(linked);
    return;
  }
  try {
    token = sessionStorage.getItem("token") ?? "";
  } catch {
    // See setToken.
  }
}

function askToken() {
  byId("refused").textContent = token ? "That is not the token of this node." : "";
  setToken("");
  byId("ask").hidden = false;
  byId("report").hidden = true;
  for (const id of ["title", "age", "figures", "charts", "more-charts", "site-table", "machine-table", "destination-table", "router-table", "plugin-table", "backend-table", "events", "wrong", "check-list", "value-list"]) show(byId(id));
  show(byId("address"), "Onelease");
  verdict({ text: "Locked", kind: "warn" });
}

// ask returns what the node answers, null if it wants its token.
async function ask(path) {
  const headers = token ? { Authorization: "Bearer " + token } : {};
  const answer = await fetch(path, { headers, cache: "no-store", signal: AbortSignal.timeout(timeout) });
  if (answer.status === 401) return askToken(), null;
  if (!answer.ok) throw new Error(`HTTP ${answer.status}: ${await answer.text()}`);
  return answer.json();
}

// nameSites replaces the names of Destinations in a history, which are those of the metrics.
function nameSites(history, overview) {
  for (const line of history.charts.find((chart) => chart.name === "served")?.lines ?? []) {
    line.name = siteName(overview?.destinations.find((d) => d.name === line.name) ?? line);
  }
}

// lookBack asks for the histories, if it is time.
async function lookBack({ overview }) {
  for (const span of ["hour", "day"]) {
    if (Date.now() - asked[span] < again[span]) continue;
    const answer = await ask(`history.json?span=${span}${site && !site.main ? "&site=" + site.name : ""}`);
    if (!answer) return;
    nameSites(answer, overview);
    [past[span], asked[span]] = [answer, Date.now()];
    if (span === chosen()) drawCharts(answer);
  }
}

async function look() {
  const report = await ask("status.json");
  if (!report) return;
  draw(report);
  answered = clock(report.at);
  show(byId("age"), `as of ${answered}`);
  const first = !past.hour;
  await lookBack(report.status);
  if (first && past.hour && byId("ask").hidden) draw(report); // with its events
}

async function go() {
  try {
    if (byId("ask").hidden || token) await look();
  } catch (err) {
    verdict({ text: `No response from the node: ${err.message}`, kind: "bad" });
    show(byId("age"), answered ? `last updated ${answered}` : "");
  }
  setTimeout(go, every);
}

takeToken();
addEventListener("hashchange", takeToken);
byId("ask").addEventListener("submit", (e) => {
  e.preventDefault();
  setToken(byId("token").value.trim());
  byId("token").value = "";
});
for (const choice of document.querySelectorAll("input[name=span]")) {
  choice.addEventListener("change", () => {
    asked[choice.value] = 0;
    drawCharts(past[choice.value]);
  });
}
byId("more").addEventListener("toggle", () => drawCharts(past[chosen()]));
addEventListener("resize", () => drawCharts(past[chosen()]));
go();
