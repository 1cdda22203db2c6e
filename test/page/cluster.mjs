// Follows the pages of three machines, each with the sites main and shop, through their faults.
//
//     node cluster.mjs CONFIG
//
// CONFIG is JSON: the path of chromium, and the url and token of each machine by its name.
import assert from 'node:assert/strict';
import { accessible } from './accessible.mjs';
import { start, textOf } from './browser.mjs';
import { fits } from './narrow.mjs';
import { agree, eventually, hasEvent, picture, shows, signIn } from './operator.mjs';
import { hangUp, request } from './requests.mjs';

const { chromium, machines } = JSON.parse(process.argv[2]);
const names = Object.keys(machines), pages = {};
const browser = await start(chromium);

const statusOf = async (name) => JSON.parse(await request('status', name, '--json')).status;

async function namesItself(name) {
  const page = pages[name];
  await agree(page, name, /^All is well$/);
  const { leader } = (await statusOf(name)).overview;
  assert.equal(await textOf(page, 'h1'), `Machine ${name}`);
  assert.equal(await page.title(), `Machine ${name}${name === leader ? ' (leader)' : ''} - Onelease`);
  assert.equal(await textOf(page, '#leader'), `Leader: ${name === leader ? 'this machine' : leader}`);
}

async function countsTunnelsAlike(name) {
  await eventually(async () => {
    const shown = await pages[name].$$eval('#router-table tbody tr', (rows) => rows.map((row) => `${row.dataset.key} ${row.lastChild.innerText.trim()}`));
    const site = (await textOf(pages[name], '#site')).replace('Site ', '');
    const status = await request('status', name, '--site', site);
    const printed = [...status.matchAll(/^(\S+\.edge) +up +\d+ +(\d+)/gm)].map(([, router, inbound]) => `${router} ${inbound}`);
    assert.equal(printed.length, 3, status);
    assert.deepEqual(shown.sort(), printed.sort());
  });
}

// The target of one machine fails, which does not own shop.
async function reportsALocalFailure(name, other) {
  await request('stop-target', name);
  await agree(pages[name], name, /^Serving, but service proxy fails on this machine \(site shop\)$/);
  await shows(pages[name], '#site-table', /shop\s+serving\s+this machine is not ready/);
  assert.equal(await request('visit', name), 'shop');
  await picture(pages[name], 'local-failure');
  await agree(pages[other], other, new RegExp(`^Serving, but machine ${name} has a problem \\(site shop\\)$`));
}

async function reportsBothFaults(name, victim) {
  const page = pages[name];
  for (const each of names) await request('stop-target', each);
  await agree(page, name, /^Not serving shop: service proxy has a problem$/);
  await shows(page, '#machine-table', /for the reason above/);

  const killed = await request('kill', victim);
  await shows(page, '#others', new RegExp(`1 of 3 machines is down: ${victim}[^]*start it, or remove it`));
  await agree(page, name, /^Not serving shop: service proxy has a problem; 1 more fault$/);
  await shows(page, '#note', /tolerates no further failure/);
  const loss = await hasEvent(page, new RegExp(`^Machine ${victim} is down ongoing`));
  assert(Math.abs(loss.at - killed) < 30_000, `the loss is dated ${loss.at}, and was at ${killed}`);
  await accessible(page, 'two faults');
  await fits(page, 'two faults, with the longest name of a machine', [390, 800, 1280]);
  await picture(page, 'two-faults');
}

async function looksOutdated(name) {
  const page = pages[name];
  await page.bringToFront();
  await shows(page, '#verdict', new RegExp(`^Machine ${name} does not answer$`));
  assert.match(await page.title(), /^!! Machine \S+ does not answer/);
  assert.match(await textOf(page, '#why'), /Open the page of \S+ or \S+/);
  assert.doesNotMatch(await textOf(page, '#machine-table'), /leader|(?<!was )\bup\b/);
  assert.match(await textOf(page, '#figures'), /Routers up\s+–/);
  assert.equal(await textOf(page, '#leader'), 'Leader unknown');
  assert.equal(await page.$('#report table .good'), null, 'a state is still green');
  assert(await page.$eval('#machines', (e) => getComputedStyle(e).opacity < 1), 'the old data is not dimmed');
  await accessible(page, 'a machine that does not answer');
  await page.$$eval('#events details', (all) => all.forEach((e) => { e.open = true; }));
  await picture(page, 'silent');
}

async function reportsTheMajority(name, victims) {
  const page = pages[name];
  await request('kill', victims[1]);
  await agree(page, name, /^The cluster has no majority/);
  assert.equal(await textOf(page, '#why li'), 'start the machines that are down');
  assert.equal(await textOf(page, '#leader'), 'No leader');
  await hasEvent(page, new RegExp(`^Machine ${victims[0]} is down ongoing`));
  await picture(page, 'no-majority');

  for (const each of names) await request('start-target', each);
  for (const victim of victims) await request('restart', victim);
  await hasEvent(page, /^The cluster has no majority ended at/);
  await hasEvent(page, new RegExp(`^Machine ${victims[0]} is down ended at`));
  await agree(page, name, /^All is well$/);
  assert.doesNotMatch(await page.$eval('#events', (e) => e.textContent), /ongoing/);
  await page.$$eval('#events details', (all) => all.forEach((e) => { e.open = true; }));
  await picture(page, 'recovered');
}

try {
  for (const name of names) pages[name] = await signIn(browser, machines[name]);
  for (const name of names) await namesItself(name);
  await countsTunnelsAlike(names.at(-1));

  const { overview, sites } = await statusOf(names[0]);
  const { owner } = sites.find((site) => site.name === 'shop').balancer;
  await reportsALocalFailure(names.find((name) => name !== owner), owner);

  const [survivor, follower] = names.filter((name) => name !== overview.leader);
  await reportsBothFaults(survivor, overview.leader);
  await looksOutdated(overview.leader);
  await reportsTheMajority(survivor, [overview.leader, follower]);
} finally {
  hangUp();
  await browser.close();
}
