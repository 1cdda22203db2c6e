// Answers of /status.json in the same form for every role: a row for each router, the faults,
// and the figures at the top of the page.
import { kinds } from "./checks.js"; // the server makes it from tablechecks.go
import { ago, bytes, clock, counted, left, short, span } from "./dom.js";

const measured = 5000; // ms over which a rate is taken

// roles have names for people, and the words for one that does its work and for one that does not.
const roles = {
  up: ["Site", "Serving", "Not serving"],
  frontend: ["Frontend", "Serving", "Not serving"],
  balancer: ["Balancer", "Working", "Not working"],
  backend: ["Backend", "Serving", "Not serving"],
  sam: ["SAM bridge", "Working", "Not working"],
  router: ["Router", "Working", "Not working"],
};

export const titleOf = (report) => `${roles[report.role]?.[0] ?? report.role} ${report.name}`.trim();

// Counters as they were lately, by their names: [time, value].
const counters = new Map();

// rate is by how much a counter rises in a second, null while that is not known.
function rate(name, value, time) {
  const at = new Date(time).getTime();
  let all = counters.get(name) ?? [];
  if (all.length && value < all.at(-1)[1]) all = []; // it began anew
  if (at !== all.at(-1)?.[0]) all.push([at, value]);
  while (all.length > 2 && at - all[1][0] >= measured) all.shift();
  counters.set(name, all);
  const [since, before] = all[0];
  return at > since ? (value - before) * 1000 / (at - since) : null;
}

const rolesOf = (r) => r.own_router ? ["Onelease router"] : r.roles ?? ["member", "publisher", "refuge"].filter((role) => r[role]);
const namedIn = (list, name) => list?.find((one) => one.name === name) ?? {};

// clusterOf is the leader's status, if the node has it.
export const clusterOf = ({ role, status }) => role === "up" ? status.balancer : status.cluster;

// servicesOf has the services of the node's site.
export const servicesOf = ({ role, status }) => (role === "up" ? status.backend : status).services ?? [];

// siteName is the name by which the operator knows a Destination.
export const siteName = (destination) => destination.site ?? destination.name;

// isPaused says whether only a release keeps the node from being ready.
export const isPaused = ({ ready, checks }) => !ready && checks.some((c) => c.paused) && checks.every((c) => c.ok || c.advisory || c.paused);

// routersOf has one row for each router, made of all that the parts of the node say about it.
export function routersOf({ role, status, name, checks, at, overview }) {
  const leader = clusterOf({ role, status });
  const links = role === "up" ? status.backend.frontends : role === "backend" ? status.frontends : [];
  // A machine of a cluster also lists the routers of the others, while a leader reports them.
  const others = role === "up" && overview?.leader && leader?.frontends?.filter((f) => !namedIn(status.frontends, f.name).name) || [];
  const all = { up: role === "up" && [...status.frontends ?? [], ...others], backend: leader?.frontends ?? links, frontend: [status], balancer: leader?.frontends, sam: status.routers }[role] ?? [];
  return all.map((r) => {
    const balancers = namedIn(leader?.frontends, r.name), link = namedIn(links, r.name);
    const unusable = balancers.own_router && balancers.error;
    const up = !unusable && (r.router_up ?? r.up ?? r.state === "up");
    const check = checks.find((c) => c.name === `router ${r.name}` || role === "frontend" && c.name === "router");
    // A frontend does not count the packets that it passes to an owner in its own process.
    const counter = link.packets_in === undefined || r.packets_in !== undefined && !balancers.own_router ? r : link;
    const packets = [counter.packets_in, counter.packets_out];
    const tunnels = r.tunnels?.map((t) => ({ ...t, listed: balancers.tunnels?.some((b) => b.gateway === t.gateway && b.tunnel === t.tunnel && b.listed) }));
    return {
      name: r.name || name, roles: rolesOf(r), up: up && r.attached !== false, away: r.attached === false, draining: r.draining,
      since: up ? null : check?.since ?? (role === "backend" ? r.since : null),
      error: up ? "" : r.router_error || r.error || unusable || "",
      tunnels: tunnels?.filter((t) => left(t.ends) > 0),
      visitors: link.remotes,
      destinations: r.destinations >= 0 ? r.destinations : undefined,
      packets: packets[0] === undefined ? undefined : packets.map((n, i) => rate(`${r.name} ${i}`, n, at)),
      spare: r.own_router, clock: balancers.clock_off_ms, own: balancers.own,
    };
  });
}

// These checks say in other words that a router is down.
const ofRouters = (c) => /^(router|router .*|frontends|all-frontends|all-routers)$/.test(c.name);

// problemOf is a check that fails as a clause, and why it does or what to do.
function problemOf({ name, text, advisory }) {
  const [word, ...subject] = name.split(" ");
  const kind = kinds[word];
  const clause = subject.length ? kind?.subjectClause.replace("NAME", () => subject.join(" ")) : kind?.clause;
  return { name, text: clause || `the check “${name}” fails`, why: text, needed: !advisory };
}

// peersFigures describe a router's connections to the network. Behind an edge it has only one.
function peersFigures(status) {
  const kind = status.connected ? "" : "bad";
  if (status.exposure === "edge") return [{ label: "Edge", value: status.connected ? "connected" : "down", note: `${short(status.known)} routers known`, kind }];
  return [
    { label: "Peers", value: short(status.connected), note: `${short(status.ntcp2_peers)} NTCP2, ${short(status.ssu2_peers)} SSU2; of ${short(status.known)} known`, kind },
    { label: "Reachability", value: status.reachability[0]?.state ?? "untested", note: `exposure: ${status.exposure}` },
  ];
}

const lostMachines = (overview) => overview?.machines.filter((m) => m.state === "down") ?? [];

// These checks say in other words that a machine is down.
const ofMachines = (c) => c.advisory && (ofRouters(c) || ["machines", "balancers", "backends"].includes(c.name));

// unexplained are the checks that fail, but for those that a release explains, or a machine or router which is down.
export function unexplained({ role, checks, overview }, routers) {
  const down = routers.filter((r) => !r.up), failed = checks.filter((c) => !c.ok && !c.paused);
  const ofRouter = (c) => ofRouters(c) || down.some((r) => c.name === `drain ${r.name}`) || role === "frontend" && ["leaseset", "tunnels"].includes(c.name);
  // The check "machines" repeats the more specific ones, and "leader" repeats "majority".
  const repeats = { machines: ["frontends", "backends", "balancers", "locked", "sites"], leader: ["majority"] };
  return failed.filter((c) => !(down.length && ofRouter(c) || lostMachines(overview).length && ofMachines(c) || failed.some((other) => repeats[c.name]?.includes(other.name))));
}

// downText says that some of several things are down.
function downText(down, all, noun) {
  const names = down.length > 3 ? "" : ": " + down.map((one) => one.site ?? one.name).join(", ");
  return `${down.length} of ${counted(all.length, noun)} ${down.length === 1 ? "is" : "are"} down${names}`;
}

// toleranceText says how many more failures a cluster tolerates.
function toleranceText({ checks }) {
  const text = checks.find((c) => c.name === "tolerance")?.text;
  return text && `${text[0].toUpperCase()}${text.slice(1)}.`;
}

// problemsOf has what is wrong in a clause each, first what keeps the node from its work.
function problemsOf(report, routers) {
  const down = routers.filter((r) => !r.up), { overview } = report, lost = lostMachines(overview);
  const problems = unexplained(report, routers).map(problemOf);
  const needed = report.checks.some((c) => !c.ok && ofRouters(c) && !c.advisory);
  if (down.length && (needed || !down.every((r) => lost.some((m) => m.nodes.some((n) => n.name === r.name))))) {
    problems.unshift({ text: report.role === "frontend" ? "its router is down" : downText(down, routers, "router"), needed });
  }
  if (lost.length) problems.unshift({ text: downText(lost, overview.machines, "machine"), why: toleranceText(report), needed: false });
  return problems.sort((a, b) => b.needed - a.needed);
}

// clusterVerdict is the verdict if a cluster has lost its majority or a Destination.
function clusterVerdict({ overview, checks }) {
  const failing = (...names) => checks.find((c) => !c.ok && names.includes(c.name));
  const { destinations } = overview, down = destinations.filter((d) => d.state === "down" && !d.paused), majority = failing("majority");
  if (!down.length && !majority) return null;
  const check = majority ?? failing(down[0] === destinations[0] ? "reachable" : `destination ${down[0].name}`, "destinations");
  const outage = destinations.length === 1 ? "The site is down" : down.length === 1 ? `Destination ${siteName(down[0])} is down` : downText(down, destinations, "Destination");
  const text = !majority ? outage : overview.cut_off ? "This machine is cut off from the others" : down.length ? `${outage}, and the cluster has no majority` : "The cluster has no majority";
  return { text, kind: "bad", since: check?.since, why: majority?.text ?? down[0].unreachable, check: check?.name };
}

// releaseVerdict is the verdict while a release is in progress.
function releaseVerdict(report) {
  const paused = report.checks.filter((c) => c.paused), { text, since } = paused.find((c) => !c.advisory) ?? paused.at(-1);
  return { text: report.ready ? "Serving; a release or a backup is in progress" : "Paused for a release or a backup", kind: report.ready ? "good" : "warn", since, why: text };
}

// verdictOf says how the node is in one line: its text, its class and since when, and of the
// check that it is about the name, and why it fails.
export function verdictOf(report, routers) {
  const [first, ...others] = problemsOf(report, routers);
  const { role, status, checks, overview } = report, outage = overview && clusterVerdict(report);
  if (outage) return outage;
  const isOnlyReleasing = !first && checks.some((c) => c.paused);
  if (isPaused(report) || isOnlyReleasing) return releaseVerdict(report);
  if (!first && overview && overview.tolerates !== null) return { text: "All is well", kind: "good", why: toleranceText(report) };
  if (!first && role === "balancer" && !status.cluster) return { text: "This balancer is healthy", kind: "good", why: `The site's state is shown on the leader, ${status.leader}.` };
  if (!first) return { text: "All is well", kind: "good", why: checks.find((c) => c.name === "owner")?.text };
  const [, works, fails] = roles[report.role] ?? roles.router;
  const more = others.length ? `; ${others.length} more below` : "";
  const text = `${report.ready ? `${works}, but` : `${fails}:`} ${first.text}${more}`;
  const since = report.not_ready_since ?? report.checks.map((c) => c.since).filter(Boolean).sort()[0];
  return { text, kind: report.ready ? "warn" : "bad", since, why: first.why, check: first.name };
}

// inAndOut is a figure for two rates, in units of which there are so many a second.
function inAndOut(label, [received, sent], unit) {
  if (received === null || received === undefined) return { label, value: "–", note: "measuring" };
  return { label, value: `${unit(received + sent)}/s`, note: `in ${unit(received)}, out ${unit(sent)}` };
}

function routersFigure(routers) {
  const up = routers.filter((r) => r.up).length, all = up === routers.length;
  const tunnels = routers.some((r) => r.tunnels) ? counted(routers.reduce((n, r) => n + (r.tunnels?.length ?? 0), 0), "tunnel") : "";
  return { label: "Routers up", value: `${up} of ${routers.length}`, note: all ? tunnels : `${routers.length - up} down`, kind: all ? "" : up ? "warn" : "bad" };
}

const visitorsFigure = (backend) => ({
  label: "Visitors", value: short(backend.remotes),
  note: backend.stranded ? `${backend.stranded} moving to another router` : counted(backend.streams, "open stream"),
});

function leaderFigure(status) {
  const note = status.leader === status.name ? "this balancer" : status.leader ? "another balancer" : "no majority";
  return { label: "Leader", value: status.leader || "none", note: `${note}, ${counted(status.voters, "voter")}`, kind: status.leader ? "" : "bad" };
}

// elsewhere is a figure that only the leader has.
const elsewhere = (label, { leader }) => ({ label, value: "–", note: leader ? `see ${leader}` : "unknown without a leader" });

function machinesFigure(status) {
  const { machines, tolerates } = status.overview ?? {};
  if (!machines || tolerates === null) return elsewhere("Machines up", status);
  const up = machines.filter((m) => m.state !== "down").length;
  return { label: "Machines up", value: `${up} of ${machines.length}`, note: `${tolerates} more may fail`, kind: up < machines.length ? "warn" : "" };
}

// expiryFigure is how long the first Destination to expire lasts if no leader signs again.
function expiryFigure(status) {
  const [expires] = status.overview?.destinations.map((d) => d.expires).filter(Boolean).sort() ?? [];
  if (!expires) return elsewhere("LeaseSet", status);
  const value = left(expires) > 0 ? `${span(left(expires))} left` : "expired";
  return { label: "LeaseSet", value, note: status.leader ? `renewed by ${status.leader}` : `until ${clock(expires)} at the latest`, kind: status.leader ? "" : "bad" };
}

function leaseSetFigure({ leaseset: set }) {
  if (!set) return { label: "LeaseSet", value: "–", note: "none signed yet" };
  return { label: "LeaseSet", value: counted(set.leases, "lease"), note: `${span(ago(set.published))} old, expires in ${span(Math.max(0, left(set.expires)))}` };
}

// memberFigures are those of a cluster's machine. It counts the traffic of its own services, and visitors only
// while routers deliver to it, which on Onelease routers makes it the owner.
function memberFigures(backend, overview, routers, traffic) {
  const countsVisitors = routers.some((r) => r.visitors !== undefined);
  return [
    overview.leader ? routersFigure(routers) : expiryFigure({ overview }),
    countsVisitors ? visitorsFigure(backend) : { label: "Open streams", value: short(backend.streams), note: "the owner counts visitors" },
    inAndOut("Served here", traffic, bytes),
  ];
}

// figuresOf are the three figures that tell most about a role. traffic has how many bytes of streams
// a second come and go, of the history.
export function figuresOf({ role, status, at, overview }, routers, traffic) {
  switch (role) {
    case "up": return overview ? memberFigures(status.backend, overview, routers, traffic)
      : [routersFigure(routers), visitorsFigure(status.backend), inAndOut("Traffic", traffic, bytes)];
    case "backend": return [routersFigure(routers), visitorsFigure(status), inAndOut("Traffic", traffic, bytes)];
    case "balancer": return status.cluster ? [routersFigure(routers), leaderFigure(status), leaseSetFigure(status.cluster)]
      : [machinesFigure(status), leaderFigure(status), expiryFigure(status)];
    case "frontend": return [
      { ...routersFigure(routers), label: "Router", value: status.router_up ? "up" : "down", note: counted(routers[0].tunnels.length, "tunnel") },
      { label: "Backends", value: String(status.backends), note: status.balancer ? "balancer attached" : "no balancer" },
      inAndOut("Packets", routers[0].packets, short),
    ];
    case "sam": return [
      routersFigure(routers),
      { label: "Clients", value: short(status.connections), note: counted(status.destinations, "Destination") },
      { label: "Streams", value: short(status.streams), note: "open" },
    ];
    case "router": return [
      ...peersFigures(status),
      { label: "Build success", value: percent(status.builds_succeeded, status.builds), note: `of ${counted(status.builds, "build")}` },
      { label: "Clients", value: short(status.clients), note: status.exposure === "edge" ? "connected" : `${counted(status.carried, "tunnel")} for others` },
      {
        ...inAndOut("Traffic", [rate("received", status.bytes_received, at), rate("sent", status.bytes_sent, at)], bytes),
        note: `${percent(Math.max(status.rate_in, status.rate_out), status.bandwidth)} of ${bytes(status.bandwidth)}/s`,
      },
    ];
  }
  return [];
}

const percent = (part, whole) => `${Math.round(100 * part / (whole || 1))} %`;

// addressOf is where the node can be found: its site, or what programs are to be given. It is empty
// while the node does not know.
export const addressOf = ({ status }) => status.destination ?? status.sam?.join(", ") ?? status.router ?? "";
