// The page of a node, drawn from /status.json, /events.json and /history.json: the summary that an operator
// must see at the top, explanations below.
import { drawCharts, latest } from "./charts.js";
import { ago, byId, clock, counted, left, make, setClock, show, span } from "./dom.js";
import { addressOf, clusterOf, figuresOf, leaderOf, leads, routersOf, servicesOf, siteName, titleOf } from "./report.js";

const every = 1000; // ms between questions
const timeout = 7000; // ms that an answer may take: a node that is stuck says so after 5 s
const staleAfter = 4000; // ms without an answer after which the page is marked as outdated
const again = { hour: 5000, day: 60_000 }; // ms between questions for a history
const recent = 6; // events that are shown without asking

let token = ""; // also in sessionStorage, which survives a reload but not the tab
let site; // the one that is shown, if the process has several
let shownName; // its name, also while it is the only one
let last = null; // the last answer
let answeredAt = 0; // when it came, by the browser's clock
let isStale = false; // the node has not answered since
const past = { hour: null, day: null }; // histories
const asked = { hour: 0, day: 0 }; // when they were asked for

const chosen = () => document.querySelector("input[name=span]:checked").value;

// figure is one of those at the top.
const figure = ({ label, value, note, kind = "" }) =>
  make("div", { class: kind }, make("dt", {}, label), make("dd", {}, make("b", {}, value), make("span", {}, note)));

const changedAt = (event) => new Date(event.ended ?? event.at);

// eventFigure shows the event that has begun or ended last. The list of events has its cause.
function eventFigure(events) {
  const [event] = events.toSorted((a, b) => changedAt(b) - changedAt(a));
  if (!event) return { label: "Last event", value: "none", note: "in the last day", kind: "event" };
  const when = `${event.ended ? "ended " : ""}${span(ago(changedAt(event)))} ago`;
  return { label: "Last event", value: event.text.split(": ")[0], note: event.site ? `${event.site}, ${when}` : when, kind: "event" };
}

// mark is a state with its mark. An outdated one is in the past tense, and has no colour.
const mark = (kind, state) => make("span", { class: isStale ? "mark-" : `mark-${kind} ${kind}` }, isStale ? `was ${state}` : state);

// traffic is how many bytes of streams came and went in a second lately.
function traffic() {
  const lines = past.hour?.charts.find((chart) => chart.name === "throughput")?.lines ?? [];
  return ["in", "out"].map((name) => latest(lines.find((line) => line.name === name)));
}

const states = (r) => r.away ? ["disconnected", "bad"] : !r.up ? ["down", "bad"] : r.draining ? ["draining", "warn"] : r.tunnels && !r.inbound && !r.spare ? ["no tunnels", "warn"] : ["up", "good"];

// tunnelsOf is how many tunnels a router has, and on demand which.
function tunnelsOf({ name, tunnels, inbound, own, clock: off }) {
  if (!tunnels?.length) return String(inbound);
  const list = tunnels.map((t) => make("li", {}, make("code", {}, t.gateway), ` expires in ${span(Math.max(0, left(t.ends)))}${t.listed ? ", in the LeaseSet" : ""}`));
  if (inbound > tunnels.length) list.push(make("li", {}, `${inbound - tunnels.length} more without a lease`));
  if (own) list.push(make("li", {}, `per-router LeaseSet ${own.seq} of term ${own.term}`));
  if (Math.abs(off) >= 100) list.push(make("li", {}, `clock ${(Math.abs(off) / 1000).toFixed(1)} s ${off > 0 ? "ahead" : "behind"}`));
  return make("details", {}, make("summary", { "aria-label": `${counted(inbound, "tunnel")} of ${name}` }, String(inbound)), make("ul", {}, ...list));
}

// columns of the table: a title, what is in a cell, and whether a router has that.
const columns = [
  ["Router", (r) => make("div", {}, make("b", {}, r.name), make("span", { class: "soft" }, r.roles.join(", ")))],
  ["State", (r) => {
    const [word, kind] = states(r);
    const since = r.since ? ` for ${span(ago(r.since))}` : "";
    return make("div", {}, mark(kind, word + since), ...(r.error ? [make("span", { class: "soft" }, r.error)] : []));
  }],
  ["Visitors", (r) => String(r.visitors ?? "–"), (r) => r.visitors !== undefined],
  ["Destinations", (r) => String(r.destinations), (r) => r.destinations !== undefined],
  ["Packets in, out", (r) => !r.packets || r.packets.includes(null) ? "–" : r.packets.map((n) => `${Math.round(n)}/s`).join(", "), (r) => r.packets],
  ["Inbound tunnels", tunnelsOf, (r) => r.tunnels],
];

// canTakeOver says whether a standby could serve the site's data, if that has any.
const canTakeOver = (name, data) => !data || Boolean(data.copies?.some((c) => c.machine === name && c.state === "current"));

const backendColumns = (data) => [
  ["Backend", (b) => make("div", {}, make("span", {}, make("b", {}, b.name), ...dataBadges(b.name, data ? [data] : [])),
    make("span", { class: "soft" }, b.owner ? `${isStale ? "was the " : ""}owner` : ""))],
  ["State", ({ name, state, error, paused }) => {
    if (paused) return stateCell("paused", "", [error]);
    if (state === "standby" && !canTakeOver(name, data)) return stateCell("standby, without the data", "", []);
    const kind = { up: "good", standby: "good", stopping: "warn", unknown: "" }[state] ?? "bad";
    return make("div", {}, mark(kind, state), reasonLine(error));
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
  show(byId("backend-table"), ...(backends.length ? [table(backends, backendColumns(dataOfShown(report)))] : []));
}

const stateKinds = {
  up: "good", serving: "good", degraded: "warn", paused: "warn", starting: "warn", "waits for its data": "warn",
  unhealthy: "bad", down: "bad", "not serving": "bad", "partly serving": "bad",
};

// A reason that is longer than this is written out once. Its end identifies it, since each table puts its own subject first.
const longReason = 60;
let explained = []; // the texts above the one that is being drawn

function reasonLine(reason) {
  const isRepeated = reason.length > longReason && explained.some((text) => text.includes(reason.slice(-longReason)));
  explained.push(reason);
  return make("span", { class: "soft" }, isRepeated ? "for the reason above" : reason);
}

// stateCell is a state with its mark, and below it the reasons.
const stateCell = (state, suffix, reasons) => make("div", {},
  mark(stateKinds[state] ?? "", state + suffix), ...reasons.map(reasonLine));

const badge = (text) => make("span", { class: "badge" }, text);

// dataOfShown describes the data of the site whose details are shown, if that has any.
const dataOfShown = ({ data = [] }) => data.find((d) => d.site === shownName || !d.site);

// dataBadges say what a machine has of the given sites' data. The table Data names the sites.
function dataBadges(machine, data) {
  if (isStale) return [];
  const live = data.filter((d) => d.machine === machine), hasCopy = data.some((d) => canTakeOver(machine, d));
  return [
    ...(live.length ? [badge(live.length === data.length ? "has the data" : `has the data of ${counted(live.length, "site")}`)] : []),
    ...(hasCopy ? [badge("has a copy")] : []),
  ];
}

const dated = (time) => `${span(ago(time))} ago`;
const copyKinds = { current: "good", behind: "warn", "may lag": "warn", unmerged: "warn", "a part": "warn" };

function copiesCell({ copies }) {
  if (!copies?.length) return copies ? "none" : "–";
  return make("div", {}, ...copies.flatMap((c) => [
    mark(copyKinds[c.state] ?? "", `${c.state} on ${c.machine}`),
    ...(c.written ? [make("span", { class: "soft" }, `last written ${dated(c.written)}`)] : []),
  ]));
}

function backupCell({ last_backup: time, knows_backups: isKnown }) {
  if (time) return make("div", {}, make("span", {}, dated(time)), make("time", { class: "soft", datetime: time }, clock(time)));
  return isKnown ? make("div", {}, make("span", {}, "none"), make("span", { class: "soft" }, "make one with onelease backup")) : "–";
}

const dataColumns = [
  ["Site", (d) => make("b", {}, d.name), (d) => d.name],
  ["Data", (d) => `${isStale ? "was " : ""}${d.place}`],
  ["Copies", copiesCell, (d) => d.copies],
  ["Tolerates", (d) => make("div", {}, make("span", {}, !isStale && d.tolerates || "–"), make("span", { class: "soft" }, d.advice ?? "")), (d) => d.tolerates || d.advice],
  ["Last backup", backupCell],
];

function drawData(data) {
  byId("data").hidden = !data.length;
  show(byId("data-table"), ...(data.length ? [table(data.map((d) => ({ ...d, name: d.site })), dataColumns)] : []));
}

function machineCell(m, leader, data) {
  const badges = [...(m.self ? [badge("this machine")] : []), ...(m.name === leader && !isStale ? [badge("leader")] : []), ...dataBadges(m.name, data)];
  return make("div", {}, make("span", {}, make("b", {}, m.name), ...badges), make("span", { class: "soft" }, isStale ? "" : m.roles));
}

const machineColumns = (leader, data) => [
  ["Machine", (m) => machineCell(m, leader, data)],
  ["State", (m) => stateCell(m.paused ? "paused" : m.state, m.last_contact ? ` for ${span(ago(m.last_contact))}` : "", m.problems)],
  ["Address", (m) => m.address || "–"],
  ["Version", (m) => m.version || "–"],
  ["Revision", (m) => String(m.revision ?? "–"), (m) => m.revision],
];

// Without a leader only the time that a Destination has left is known.
const destinationColumns = (known) => [
  ["Destination", (d) => make("div", {}, make("b", {}, siteName(d)), make("a", { class: "soft", href: `http://${d.address}/`, rel: "noreferrer" }, `${d.address.slice(0, 8)}….b32.i2p`))],
  ["State", (d) => stateCell(d.paused ? "paused" : d.condition ?? d.state, "", d.unreachable ? [d.unreachable] : [])],
  ["Backends up", (d) => `${d.backends_up} of ${d.backends}`, () => known],
  ["Owner", (d) => d.owner || "–", (d) => d.owner],
  ["LeaseSet", (d) => !d.expires ? "–" : left(d.expires) > 0 ? `${span(left(d.expires))} left` : known ? "expired" : "unknown"],
];

function drawCluster(overview, data) {
  byId("machines").hidden = byId("destinations").hidden = !overview;
  show(byId("machine-table"), ...(overview ? [table(overview.machines, machineColumns(overview.leader, data))] : []));
  show(byId("destination-table"), ...(overview ? [table(overview.destinations, destinationColumns(overview.tolerates !== null))] : []));
}

// runningOf is the process of a plugin that gets its new visitors.
const runningOf = (plugin) => plugin.instances.find((i) => i.state === "running");

function pluginState(plugin) {
  const reasons = plugin.error ? [plugin.error] : [], running = runningOf(plugin);
  if (plugin.paused) return stateCell("paused", "", reasons);
  if (plugin.stands_by && !plugin.error) return stateCell("stands by", "", [`since ${plugin.stands_by}`]);
  if (plugin.awaits_data) return stateCell("waits for its data", "", reasons);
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

// siteState is what the site's visitors experience, on whichever machine.
function siteState({ state, ready }) {
  return stateCell(state, "", !ready && state === "serving" ? ["this machine is not ready"] : []);
}

const siteColumns = [
  ["Site", (s) => s.name === site.name ? make("b", {}, s.name) : make("a", { href: `?site=${encodeURIComponent(s.name)}` }, s.name)],
  ["State", siteState],
  ["Visitors", (s) => String(s.backend.remotes)],
  ["Address", (s) => make("code", {}, s.destination)],
];

function forgetHistory() {
  past.hour = past.day = null;
  asked.hour = asked.day = 0;
  show(byId("charts"));
  show(byId("more-charts"));
}

// chooseSite lists the sites of a process that has several, and narrows the report's details to one: that in the
// page's address, or else one that is not ready, or else the first. The verdict covers all of them.
function chooseSite(report) {
  const judged = report.verdict.sites ?? [];
  const sites = (report.role === "up" && report.status.sites || []).map((s) => ({ ...s, state: judged.find((one) => one.name === s.name)?.state }));
  const linked = new URLSearchParams(location.search).get("site"), before = site?.name;
  site = sites.find((s) => s.name === linked) ?? sites.find((s) => s.name === shownName) ?? sites.find((s) => !s.ready) ?? sites[0];
  if (site?.name !== before) forgetHistory();

  shownName = site?.name ?? judged[0]?.name;
  const isMissing = Boolean(linked) && linked !== shownName;
  byId("no-site").hidden = !isMissing;
  show(byId("no-site"), isMissing ? `There is no site “${linked}” here.${shownName ? ` The details below are those of ${shownName}.` : ""}` : "");
  show(byId("site"), site ? `Site ${site.name}` : "");
  byId("sites").hidden = !site;
  show(byId("site-table"), ...(site ? [table(sites, siteColumns)] : []));
  return site ? { ...report, name: site.name, status: site } : report;
}

// outcome says whether the fault of an event has ended.
function outcome({ at, ended, ongoing }) {
  if (ended) return `ended at ${clock(ended)}, after ${span((new Date(ended) - new Date(at)) / 1000)}`;
  if (!ongoing) return "";
  return isStale ? "had not ended" : `ongoing for ${span(ago(at))}`;
}

function eventItem(event) {
  const text = make("span", { class: `mark-${event.ended ? "" : event.severity ?? ""}` }, make("b", {}, event.site ? `${event.site}: ` : ""), event.text);
  return make("li", {}, make("time", { datetime: event.at }, clock(event.at)), make("span", {}, text, " ", make("span", { class: "soft" }, outcome(event))));
}

// drawEvents folds the older events away, except for those that are ongoing.
function drawEvents(events) {
  const list = (some) => make("ol", {}, ...some.map(eventItem));
  const isShown = (event, i) => i < recent || event.ongoing;
  const older = events.filter((event, i) => !isShown(event, i));
  show(byId("events"), events.length ? list(events.filter(isShown)) : make("p", { class: "soft" }, "None in the last day."),
    ...(older.length ? [make("details", {}, make("summary", {}, `${older.length} earlier`), list(older))] : []));
}

const check = (c) => {
  const [kind, word] = c.ok ? ["good", "ok"] : c.paused ? ["warn", "paused"] : c.advisory ? ["warn", "warning"] : ["bad", "not ready"];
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

function drawDetails(report) {
  const wrong = report.checks.filter((c) => !c.ok), well = report.checks.filter((c) => c.ok);
  show(byId("checks").firstChild, `Checks: ${well.length} passing${wrong.length ? `, ${wrong.length} failing` : ""}`);
  show(byId("check-list"), ...[...wrong, ...well].map(check));
  if (byId("values").open) show(byId("value-list"), values(report.status));
}

const lasting = (since) => since ? `for ${span(ago(since))}` : "";
const items = (details = []) => details.map((detail) => make("li", {}, detail));

const otherFault = (fault) => make("li", {},
  make("b", { class: `mark-${fault.severity}` }, fault.text), ` ${lasting(fault.since)}`, make("ul", {}, ...items(fault.details)));

// drawVerdict draws the banner and the tab's title, which leads with any fault.
function drawVerdict({ severity, headline, faults: [worst, ...others] = [], note = "" }, title) {
  const alarm = { good: "", warn: `! ${headline} - `, bad: `!! ${headline} - ` }[severity];
  document.title = `${alarm}${title ? `${title} - ` : ""}Onelease`;
  byId("state").className = severity;
  show(byId("verdict"), headline); // a reader says it when it changes
  show(byId("since"), worst?.since && others.length ? `(the first ${lasting(worst.since)})` : lasting(worst?.since));
  show(byId("why"), ...items(worst?.details));
  show(byId("others"), ...others.map(otherFault));
  show(byId("note"), note);
}

function drawLeader(report) {
  const leader = leaderOf(report);
  byId("leader").hidden = leader === undefined;
  show(byId("leader"), isStale ? "Leader unknown" : leads(report) ? "Leader: this machine" : leader ? `Leader: ${leader}` : "No leader");
}

// draw draws all but the verdict.
function draw(whole) {
  const report = { ...chooseSite(whole), overview: whole.status.overview };
  const routers = routersOf(report), address = addressOf(report), events = report.events ?? [];
  for (const r of routers) if (!r.up) r.since ??= report.checks.find((c) => c.name === `${report.name}/router ${r.name}`)?.since;
  document.body.classList.toggle("stale", isStale);
  show(byId("title"), titleOf(whole));
  drawLeader(whole);
  show(byId("age"), `${isStale ? "last updated" : "as of"} ${clock(report.at)}`);
  show(byId("version"), `Onelease ${report.version}, commit ${report.commit?.replace(/^(\w{8})\w+/, "$1") ?? "unknown"}`);
  show(byId("address"), address.endsWith(".i2p") ? make("a", { href: `http://${address}/`, rel: "noreferrer" }, address) : address);
  byId("ask").hidden = true;
  byId("report").hidden = false;
  byId("outdated").hidden = !isStale;
  show(byId("outdated"), `Everything below is from ${clock(report.at)}, and may no longer be true.`);
  const figures = figuresOf(report, routers, traffic()).map((f) => isStale ? { label: f.label, value: "–", note: `was ${f.value}` } : f);
  show(byId("figures"), ...[...figures, eventFigure(events)].map(figure));
  explained = isStale ? [] : report.verdict.faults.flatMap((fault) => fault.details ?? []);
  drawData(report.data ?? []);
  drawCluster(report.overview, report.data ?? []);
  drawPlugins(report);
  drawRouters(report, routers);
  drawEvents(events);
  drawDetails(report);
}

function markStale() {
  if (!last || isStale) return;
  isStale = true;
  draw(last);
}

// dependents are the sites that no other machine serves while the reporting one is down.
function dependents({ data = [], status: { overview } }) {
  const self = overview?.machines.find((m) => m.self)?.name;
  const isAlone = (d) => d.depends_on?.length === 1 && d.depends_on[0] === self;
  const withData = data.filter((d) => d.machine === self && !d.replicated).map((d) => d.site);
  return [...new Set([...withData, ...overview?.destinations.filter(isAlone).map(siteName) ?? []])];
}

// adviseOnOthers says what the other machines can do for the visitors of a silent one.
function adviseOnOthers(report) {
  const { machines = [], destinations = [] } = report.status.overview ?? {};
  const others = machines.filter((m) => !m.self && m.state !== "down").map((m) => m.name), waiting = dependents(report);
  if (!others.length) return [];

  const open = `Open the page of ${others.join(" or ")}.`;
  if (!waiting.length) return [`The other machines may still serve the visitors. ${open}`];
  const subject = waiting.length === 1 ? `site ${waiting[0]} waits` : `the sites ${waiting.join(", ")} wait`;
  const rest = waiting.length < destinations.length ? " The other machines may still serve the other sites." : "";
  return [`If this machine is down, ${subject} for it, and no other machine serves ${waiting.length === 1 ? "that" : "those"}.${rest} ${open}`];
}

// drawSilence says what to do while the node does not answer. said is its own explanation, if it gave one.
function drawSilence(said) {
  markStale();
  const details = [
    ...(said ? [said] : []),
    "Run “onelease status” on its machine. Start Onelease if it has stopped, and restart it if it hangs.",
    "If it responds there, check your SSH tunnel or your connection to it.",
    ...(last ? adviseOnOthers(last) : []),
    "This page keeps trying.",
  ];
  drawVerdict({ severity: "bad", headline: `${last ? titleOf(last) : "The node"} does not answer`, faults: [{ details, since: last?.at }] });
}

// doubtAfterPause marks the page as outdated if it has not asked lately, as in a background tab or after Back.
function doubtAfterPause() {
  if (document.hidden || !last || isStale || Date.now() - answeredAt < staleAfter) return;
  markStale();
  drawVerdict({ severity: "warn", headline: "Updating" }, titleOf(last));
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

// lock removes all that the node has told, and asks for the token.
function lock() {
  byId("refused").textContent = token ? "That is not the token of this node." : "";
  setToken("");
  last = null;
  isStale = false;
  forgetHistory();
  document.body.classList.remove("stale");
  byId("ask").hidden = false;
  for (const id of ["report", "leader", "no-site"]) byId(id).hidden = true;
  for (const id of ["age", "leader", "site", "address", "no-site", "version", "figures", "data-table", "site-table", "machine-table", "destination-table", "router-table", "plugin-table", "backend-table", "events", "check-list", "value-list"]) show(byId(id));
  show(byId("title"), "Onelease");
  drawVerdict({ severity: "warn", headline: "Locked" });
  byId("token").focus();
}

// headerOf returns a text as a header's value, which consists of bytes other than control characters.
const headerOf = (text) => Array.from(new TextEncoder().encode(text), (byte) => byte < 32 ? "?" : String.fromCharCode(byte)).join("");

// A Refusal is an answer in which the node says why it has no status.
class Refusal extends Error {}

// ask returns what the node answers, null if it wants its token.
async function ask(path) {
  const headers = token ? { Authorization: headerOf("Bearer " + token) } : {};
  const answer = await fetch(path, { headers, cache: "no-store", signal: AbortSignal.timeout(timeout) });
  if (answer.status === 401) return null;
  if (!answer.ok) throw new Refusal(`It responds with status ${answer.status}: ${(await answer.text()).slice(0, 300)}`);
  return answer.json();
}

// nameSites replaces the names of Destinations in a history, which are those of the metrics.
function nameSites(history, overview) {
  for (const line of history.charts.find((chart) => chart.name === "served")?.lines ?? []) {
    line.name = siteName(overview?.destinations.find((d) => d.name === line.name) ?? line);
  }
}

// lookBack asks for a history, if it is time.
async function lookBack(span) {
  if (Date.now() - asked[span] < again[span]) return;
  asked[span] = Date.now();
  const name = site?.name;
  const answer = await ask(`history.json?span=${span}${name ? "&site=" + encodeURIComponent(name) : ""}`).catch(() => null);
  if (!answer) asked[span] = 0; // the next answer's status reports the fault
  if (!answer || !last || name !== site?.name) return;
  nameSites(answer, last.status.overview);
  past[span] = answer;
  if (span === chosen()) drawCharts(answer);
}

// look asks for the status once. It does not wait for the histories, so that they cannot delay an alarm.
async function look() {
  const alarm = setTimeout(drawSilence, staleAfter), used = token;
  let report;
  try {
    report = await ask("status.json");
    if (report?.verdict) report.events = await ask("events.json");
  } catch (err) {
    return drawSilence(err instanceof Refusal ? err.message : "");
  } finally {
    clearTimeout(alarm);
  }
  if (!report) return void (token === used && lock());

  last = report;
  answeredAt = Date.now();
  isStale = false;
  setClock(report.at);
  drawVerdict(report.verdict, titleOf(report) + (leads(report) ? " (leader)" : ""));
  draw(report);
  for (const span of ["hour", "day"]) lookBack(span);
}

async function go() {
  try {
    if (byId("ask").hidden || token) await look();
  } finally {
    setTimeout(go, every);
  }
}

takeToken();
addEventListener("hashchange", takeToken);
addEventListener("pageshow", doubtAfterPause);
document.addEventListener("visibilitychange", doubtAfterPause);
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
