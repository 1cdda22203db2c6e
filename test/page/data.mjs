// Follows the pages of three machines whose site has data, and compares their verdict with what a visitor gets.
//
//     node data.mjs CONFIG
//
// CONFIG is JSON: the path of chromium, the url and token of each machine by its name, and isReplicated.
import assert from 'node:assert/strict';
import { accessible } from './accessible.mjs';
import { start, textOf } from './browser.mjs';
import { fits } from './narrow.mjs';
import { agree, eventsOn, eventually, hasEvent, picture, shows, signIn } from './operator.mjs';
import { hangUp, request } from './requests.mjs';

const { chromium, machines, isReplicated } = JSON.parse(process.argv[2]);
const names = Object.keys(machines), pages = {};
const browser = await start(chromium);

const othersThan = (name) => names.filter((other) => other !== name);
const holderOn = async (name) => JSON.parse(await request('status', name, '--json')).data[0].machine;

// serves wants a verdict on some machines, and a page for a visitor while that verdict stands. A visit may have to be
// repeated, since a LeaseSet may still list the router of a lost machine.
async function serves(some, verdict) {
  await eventually(async () => {
    for (const name of some) await agree(pages[name], name, verdict);
    assert(await request('visit', some[0], '15s'), 'the visitor got no page');
  });
}

// refuses wants a verdict on some machines before and after a visit that gets no page.
async function refuses(some, verdict, patience) {
  for (const name of some) await agree(pages[name], name, verdict);
  assert.equal(await request('visit', some[0], patience), false, `a visitor got a page despite ${verdict}`);
  assert.match(await textOf(pages[some.at(-1)], '#verdict'), verdict);
}

async function on(name, check) {
  await pages[name].bringToFront();
  await check(pages[name]);
}

async function rests(holder) {
  const others = othersThan(holder);
  const losses = isReplicated ? 'the loss of any one machine' : `the loss of ${others.join(' or ')}, but not of ${holder}, which has its data`;
  await serves(names, /^All is well$/);
  for (const name of names) {
    await on(name, async (page) => {
      await shows(page, '#note', new RegExp(`^Site main tolerates ${losses}\\.`));
      await shows(page, '#data-table', new RegExp(`on ${holder}[^]*${isReplicated ? others.map((o) => `current on ${o}`).join('[^]*') : 'replicate-data'}`));
      await shows(page, `#machine-table [data-key=${holder}]`, /has the data/);
      await shows(page, '#plugin-table', name === holder ? /up for/ : /stands by/);
      assert.equal(await page.$('#report table .bad'), null, `the page of ${name} has a red mark`);
    });
    assert((await request('status', name)).includes(`tolerates ${losses}\n`));
  }
}

async function showsTheBackup(name, other) {
  await on(other, (page) => shows(page, '#data-table', /none\s+make one with onelease backup/));
  await request('back-up', name);
  await on(other, async (page) => {
    await shows(page, '#data-table [data-label="Last backup"]', /^\d+ (s|min) ago/);
    await hasEvent(page, /^main: The data was backed up/);
    await accessible(page, 'a site with data');
    await fits(page, 'a site with data', [390, 800, 1280]);
    await picture(page, `data-${isReplicated}`);
  });
}

// hold keeps the next process of the plugin from serving. A reply shows that the copies have that change.
async function hold(holder) {
  await request('hold', holder);
  await eventually(async () => assert(await request('visit', holder, '15s')));
}

async function moves(from, to) {
  await hold(from);
  const began = await request('move', from, to);
  await refuses(names, new RegExp(`^Paused for a move from ${from} to ${to}$`), '2s');
  await request('release', to);
  await rests(to);

  for (const name of names) {
    await on(name, async (page) => {
      await hasEvent(page, new RegExp(`^main: Moved from ${from} to ${to}`));
      const texts = (await eventsOn(page)).filter((e) => e.at >= began).map((e) => e.text);
      assert.deepEqual(texts.filter((text) => /Not serving|release|backup|akeover/.test(text)), [], `events of ${name}`);
    });
  }
}

async function waitsFor(holder) {
  const others = othersThan(holder);
  await request('kill', holder);
  await refuses(others, new RegExp(`^Not serving: waiting for ${holder}, which has the site's data`), '8s');
  assert.doesNotMatch(await pages[others[1]].$eval('body', (e) => e.textContent), /cluster remove/);
  await on(holder, (page) => shows(page, '#why', /site main waits for it/));
}

async function takesOverFrom(holder) {
  const others = othersThan(holder);
  await hold(holder);
  await request('kill', holder);
  await refuses(others, /^Paused for a takeover/, '2s');
  await request('release', others[0]);
  await serves(others, new RegExp(`^Serving, but 1 of 3 machines is down: ${holder}`));

  const successor = await holderOn(others[0]);
  await on(others[0], async (page) => {
    await hasEvent(page, new RegExp(`^main: Takeover by ${successor} from ${holder}`));
    await shows(page, '#data-table', new RegExp(`behind on ${holder}[^]*the loss of no further machine`));
  });
  await on(holder, (page) => shows(page, '#why', /The other machines may still serve/));
}

async function returns(name) {
  const restarted = await request('restart', name);
  await serves(names, /^All is well$/);
  await on(name, async (page) => {
    await shows(page, '#data-table [data-label="Last backup"]', / ago/);
    assert.deepEqual((await eventsOn(page)).filter((e) => e.at < restarted || /no majority/.test(e.text)), []);
  });
}

async function needsAMajority(holder) {
  for (const name of othersThan(holder)) await request('kill', name);
  await on(holder, (page) => shows(page, '#others', isReplicated ? /Not served until a majority returns/ : /Not serving: a site with data/));
  await refuses([holder], /^The cluster has no majority/, '8s');
  assert.doesNotMatch(await textOf(pages[holder], '#state'), /expires|tolerates/);
  assert.doesNotMatch(await textOf(pages[holder], '#destination-table'), /left/);
  await picture(pages[holder], `data-no-majority-${isReplicated}`);
}

try {
  for (const name of names) pages[name] = await signIn(browser, machines[name]);
  const first = await eventually(async () => await holderOn(names[0]) || assert.fail('no machine has the data'));
  const [second, third] = othersThan(first);
  await rests(first);
  await showsTheBackup(second, third);
  await moves(first, second);
  await (isReplicated ? takesOverFrom : waitsFor)(second);
  await returns(second);
  await needsAMajority(await holderOn(second));
} finally {
  hangUp();
  await browser.close();
}
