// Elements of the page, and numbers and times in words. All text goes in as text.

export const byId = (id) => document.getElementById(id);

function filled(e, attributes, inside) {
  for (const [k, v] of Object.entries(attributes)) if (v !== undefined && v !== false) e.setAttribute(k, v);
  e.append(...inside);
  return e;
}

// make makes an element of HTML, shape one of a drawing.
export const make = (name, attributes, ...inside) => filled(document.createElement(name), attributes, inside);
export const shape = (name, attributes, ...inside) => filled(document.createElementNS("http://www.w3.org/2000/svg", name), attributes, inside);

// show has an element contain what is given. Elements that are there already stay, so that focus, selection
// and what somebody has unfolded outlast the next answer.
export function show(e, ...inside) {
  const wanted = make("div", {}, ...inside);
  patch(e, wanted);
}

function patch(old, wanted) {
  const next = [...wanted.childNodes];
  next.forEach((want, i) => {
    const have = old.childNodes[i];
    if (!have) old.append(want);
    else if (have.nodeName !== want.nodeName || have.dataset?.key !== want.dataset?.key) have.replaceWith(want);
    else if (have.nodeType !== Node.ELEMENT_NODE) have.data === want.data || (have.data = want.data);
    else {
      for (const { name } of [...have.attributes]) if (name !== "open" && !want.hasAttribute(name)) have.removeAttribute(name);
      for (const { name, value } of want.attributes) if (name !== "open" && have.getAttribute(name) !== value) have.setAttribute(name, value);
      patch(have, want);
    }
  });
  while (old.childNodes.length > next.length) old.lastChild.remove();
}

// short is a number in at most three digits.
export function short(v) {
  const [by, unit] = v >= 1e9 ? [1e9, " G"] : v >= 1e6 ? [1e6, " M"] : v >= 1e3 ? [1e3, " k"] : [1, ""];
  const scaled = v / by;
  return (scaled >= 100 ? Math.round(scaled) : Number(scaled.toPrecision(scaled < 1 ? 1 : 2))) + unit;
}

// bytes is an amount of data.
export const bytes = (v) => short(v) + (v >= 1e3 ? "B" : " B");

// span is a length of time in words.
export function span(seconds) {
  if (seconds < 120) return Math.round(seconds) + " s";
  if (seconds < 7200) return Math.round(seconds / 60) + " min";
  if (seconds < 172800) return Math.round(seconds / 3600) + " h";
  return Math.round(seconds / 86400) + " days";
}

// counted is a number with its noun.
export const counted = (n, noun) => `${n} ${noun}${n === 1 ? "" : "s"}`;

// The node's clock may be ahead of the browser's.
let ahead = 0; // ms

export function setClock(now) { ahead = new Date(now) - Date.now(); }

// left is how many seconds there are until a time of the node's clock, ago how many since.
export const left = (time) => (new Date(time) - Date.now() - ahead) / 1000;
export const ago = (time) => Math.max(0, -left(time));

// clock is a time of the node's clock on the browser's, with the day if it is not today.
export function clock(time) {
  const at = new Date(new Date(time) - ahead);
  const hour = at.toLocaleTimeString([], { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" });
  return at.toDateString() === new Date().toDateString() ? hour : `${at.toLocaleDateString([], { month: "short", day: "numeric" })} ${hour}`;
}
