// Answers of /status.json in the same form for every role: the node's name, a row for each router,
// and the figures at the top of the page. The verdict and the events come from the node.
import { ago, bytes, clock, counted, left, short, span } from "./dom.js";

const measured = 5000; // ms over which a rate is taken

const roleNames = { frontend: "Frontend", balancer: "Balancer", backend: "Backend", sam: "SAM bridge", router: "Router" };

// titleOf names the node. Outside a cluster a machine has no name.
export function titleOf({ role, name, status: { overview } }) {
  if (role !== "up") return `${roleNames[role] ?? role} ${name}`.trim();
  if (!overview) return name ? `Site ${name}` : "Single machine";
  const self = overview.machines.find((m) => m.self);
  return self ? `Machine ${self.name}` : "Joining machine";
}

// leaderOf returns the leader's name, "" if there is none, and undefined for a node that does not know of leaders.
export const leaderOf = ({ status }) => status.overview?.leader ?? status.leader ?? status.cluster?.leader;

// leads says whether the node is the leader.
export const leads = ({ status: { overview } }) => Boolean(overview?.machines.some((m) => m.self && m.name === overview.leader));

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
    // As "onelease status" does, prefer the leader's view, which is alike for all routers. Of an Onelease router
    // it has only the tunnels that have a lease, and the number of all.
    const tunnels = balancers.tunnels ?? r.tunnels;
    return {
      name: r.name || name, roles: rolesOf(r), up: up && r.attached !== false, away: r.attached === false, draining: r.draining,
      since: up ? null : check?.since ?? (role === "backend" ? r.since : null),
      error: up ? "" : r.router_error || r.error || unusable || "",
      tunnels, inbound: Math.max(tunnels?.length ?? 0, balancers.pools?.inbound ?? 0),
      visitors: link.remotes,
      destinations: r.destinations >= 0 ? r.destinations : undefined,
      packets: packets[0] === undefined ? undefined : packets.map((n, i) => rate(`${r.name} ${i}`, n, at)),
      spare: r.own_router, clock: balancers.clock_off_ms, own: balancers.own,
    };
  });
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

// inAndOut is a figure for two rates, in units of which there are so many a second.
function inAndOut(label, [received, sent], unit) {
  if (received === null || received === undefined) return { label, value: "–", note: "measuring" };
  return { label, value: `${unit(received + sent)}/s`, note: `in ${unit(received)}, out ${unit(sent)}` };
}

function routersFigure(routers) {
  const up = routers.filter((r) => r.up).length, all = up === routers.length;
  const tunnels = routers.some((r) => r.tunnels) ? counted(routers.reduce((n, r) => n + r.inbound, 0), "inbound tunnel") : "";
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
      { ...routersFigure(routers), label: "Router", value: status.router_up ? "up" : "down", note: counted(routers[0].inbound, "tunnel") },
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
