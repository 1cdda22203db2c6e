// Events: changes of the last day as the history tells them, and more exactly those that the
// page sees itself.
import { counted } from "./dom.js";
import { isPaused, servicesOf } from "./report.js";

const same = 25_000; // ms that two reports of one event may be apart
const seen = []; // by the page itself
const most = 200; // of these
let before = null; // routers of the last answer, and whether they were up
let ready = null; // whether the node was, or was only paused

const down = (who, at) => ({ at, what: "down", who, text: `${who} went down`, kind: "bad" });
const unready = (at) => ({ at, what: "unready", text: "Not ready", kind: "bad" });
const back = (who, at) => ({ at, what: "back", who, text: `${who} is up again`, kind: "good" });

// watch notes what has changed since the last answer.
export function watch(report, routers) {
  const at = new Date(report.at).getTime();
  for (const r of routers) {
    const was = before?.get(r.name);
    if (!r.up && was !== false && (r.since || was)) seen.push(down(r.name, r.since ? new Date(r.since).getTime() : at));
    if (r.up && was === false) seen.push(back(r.name, at));
  }
  const hasFailed = !report.ready && !isPaused(report);
  if (hasFailed && ready !== false) seen.push(unready(new Date(report.not_ready_since).getTime()));
  seen.splice(0, seen.length - most);
  before = new Map(routers.map((r) => [r.name, r.up]));
  ready = !hasFailed;
}

// ends are the processes of services that exited without being asked to.
function ends(report) {
  return servicesOf(report).filter((s) => s.last_exit && !s.last_exit.planned).map((s) => (
    { at: new Date(s.last_exit.at).getTime(), what: "exit", who: s.name, text: `${s.name} exited: ${s.last_exit.reason}`, kind: s.last_exit.reason === "exit status 0" ? "" : "bad" }));
}

// deployment is the event of a revision that has come into force, or was reverted.
function deployment({ at, revision, reverted }) {
  const who = revision ? `Revision ${revision}` : "The local configuration";
  return { at: new Date(at).getTime(), what: "revision", who, text: `${who} was ${reverted ? "reverted" : "deployed"}`, kind: reverted ? "warn" : "good" };
}

// changes calls event with each point at which a line becomes 0, or more than 0 again.
function changes(line, time, event) {
  let was = null;
  line.points.forEach((v, i) => {
    if (v === null || was === null && v === 0) return; // not known, or it has yet to begin
    if (was !== null && (v > 0) !== was) event(v > 0, time(i));
    was = v > 0;
  });
}

// falls calls event where a number of routers becomes another.
function falls(line, time, event) {
  let was = null;
  line.points.forEach((v, i) => {
    if (!Number.isInteger(v)) return; // it changed within the point
    if (was !== null && v !== was) event(v, was, time(i));
    was = v;
  });
}

const counts = {
  resumed: (n) => ["moved", `${counted(n, "visitor")} moved to another router`, "good"],
  broken: (n) => ["broken", `${counted(n, "visitor")} lost a stream`, "bad"],
};

// told are the events that a history has.
function told(past, name) {
  const all = [];
  const add = (at, what, text, kind = "", who = "") => all.push({ at, what, who, text, kind });
  // The chart that tells which router is down. An Onelease router may be well without a lease.
  const named = ["usable", "tunnels"].find((name) => past.charts.some((chart) => chart.name === name));
  for (const chart of past.charts) {
    for (const line of chart.lines) {
      const time = (i) => new Date(past.at).getTime() - (line.points.length - 1 - i) * past.step_seconds * 1000;
      const who = line.name || name;
      switch (chart.name) {
        case "ready":
          if (line.points.length < past.points) add(time(-1), "start", "Onelease started");
          changes(line, time, (is, at) => is ? add(at, "ready", "Ready again", "good") : all.push(unready(at)));
          break;
        case "served": {
          const site = chart.lines.length > 1 ? `Destination ${line.name}` : "The site";
          changes(line, time, (is, at) => is ? add(at, "reachable", `${site} is reachable again`, "good", who) : add(at, "unreachable", `${site} went down`, "bad", who));
          break;
        }
        case "owner":
          line.points.forEach((v, i) => v > 0 && line.points[i - 1] === 0 && add(time(i), "owner", `${who} became the owner`, "", who));
          break;
        case named: case "backends": case "machines":
          changes(line, time, (is, at) => all.push(is ? back(who, at) : down(who, at)));
          break;
        case "routers":
          if (!named) falls(line, time, (now, was, at) => add(at, now < was ? "down" : "back", `${counted(now, "router")} up, previously ${was}`, now < was ? "bad" : "good"));
          break;
        case "netdb":
          changes(line, time, (is, at) => add(at, is ? "found" : "unfound", is ? "Found in the netDB again" : "No longer found in the netDB", is ? "good" : "bad"));
          break;
        case "releases":
          line.points.forEach((n, i) => n > 0 && add(time(i - 1), "release", `Plugin ${who} was released`, "good", who));
          break;
        case "failovers":
          line.points.forEach((n, i) => n > 0 && add(time(i), "leader", "The leader changed"));
          break;
        case "stalls":
          line.points.forEach((n, i) => n > 0 && counts[line.name] && add(time(i), ...counts[line.name](Math.round(n))));
      }
    }
  }
  return all;
}

const alike = (a, b) => a.what === b.what && (a.who === b.who || !a.who || !b.who) && Math.abs(a.at - b.at) < same;

// eventsOf has all events, the newest first. Of those that are the same the most exact one stays: the
// page's own, then that of the hour, then that of the day, whose points are long.
export function eventsOf(report, { hour, day }) {
  const all = [...seen, ...ends(report), ...(report.deployments ?? []).map(deployment)];
  for (const e of hour ? told(hour, report.name) : []) if (!all.some((other) => alike(e, other))) all.push(e);
  const begins = hour ? new Date(hour.at) - hour.points * hour.step_seconds * 1000 : 0;
  for (const e of day ? told(day, report.name) : []) if (e.at < begins) all.push(e);
  return all.sort((a, b) => b.at - a.at);
}
