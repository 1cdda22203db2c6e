// Looks at the pages of nodes in a headless Chromium.
//
//     node page.mjs CONFIG
//
// CONFIG is JSON: the pages by the names of their roles, each with its url, what it shows
// before and after (lost) a router is killed, the colours of both (well and kind), figures that
// are at its top before, and its charts, of which some are busy; and of one that wants a token
// (locked) the token, and what nobody may see without (secrets). Its request "kill" returns
// when the router was killed, in ms since 1970.
import assert from 'node:assert/strict';
import { accessible } from './accessible.mjs';
import { start, until } from './browser.mjs';
import { counters } from './counters.mjs';
import { glance } from './glance.mjs';
import { narrow } from './narrow.mjs';
import { hangUp, request } from './requests.mjs';
import { secret } from './secret.mjs';
import { clean, heard } from './traffic.mjs';

const config = JSON.parse(process.argv[2]);
const browser = await start(config.chromium);

// opened is the page of each node, as it shows that all is well.
async function opened() {
  const pages = {};
  for (const [role, { url, shows }] of Object.entries(config.pages)) {
    const page = await browser.newPage();
    heard(page, new URL(url).origin);
    await page.goto(url);
    await until(page, shows);
    assert(!page.url().includes('token'), `${role} keeps the token in the address bar`);
    pages[role] = page;
  }
  return pages;
}

// unfold shows all that a page shows on demand, or hides it again.
async function unfold(page, open) {
  await page.$$eval('details', (all, open) => all.forEach((e) => { e.open = open; }), open);
  if (open) await page.waitForFunction(() => document.querySelector('#value-list dl') && document.querySelector('#more-charts .chart, #more[hidden]'), { timeout: 60_000 });
}

// stays wants what is unfolded to be so after the next answers, too.
async function stays(page, role) {
  const folded = () => page.$$eval('details', (all) => all.filter((e) => !e.open).map((e) => e.innerText));
  const at = await page.$eval('#age', (e) => e.textContent);
  await page.waitForFunction((at) => document.getElementById('age').textContent !== at, { timeout: 60_000 }, at);
  assert.deepEqual(await folded(), [], `${role}: unfolded parts do not stay so`);
  await unfold(page, false);
}

// looks finds out whether each page is fit for all who look, in light and in dark, and on a
// phone.
async function looks(pages, how, kindOf, figuresOf) {
  for (const [role, page] of Object.entries(pages)) {
    await page.bringToFront();
    await glance(page, `${role} ${how}`, kindOf(config.pages[role]), figuresOf(config.pages[role]));
    await accessible(page, `${role} ${how}`);
    await narrow(page, `${role} ${how}`);
  }
}

// looksBelow does so for what is there on demand.
async function looksBelow(pages) {
  for (const [role, page] of Object.entries(pages)) {
    await page.bringToFront();
    await unfold(page, true);
    await accessible(page, `${role} unfolded`);
    await narrow(page, `${role} unfolded`, () => unfold(page, true));
    await stays(page, role);
  }
}

// tables checks the tables of the page of a healthy leader.
async function tables(page) {
  const names = (table) => page.$$eval(`#${table}-table tbody tr`, (rows) => rows.map((row) => row.dataset.key));
  assert.deepEqual(await names('machine'), ['b1', 'member-1', 'member-2', 'publisher', 'worker']);
  assert.deepEqual(await names('destination'), ['default']);
}

// kills has a router killed. Each page polls once a second, and must show the death within two polls and
// the one that was under way. Polls are counted instead of seconds, which depend on the machine's load.
async function kills(pages) {
  const seen = Object.entries(pages).filter(([role]) => config.pages[role].lost).map(async ([role, page]) => {
    const { lost } = config.pages[role];
    await page.evaluate((lost) => {
      const { fetch } = window;
      window.stalePolls = [];
      window.fetch = (path, ...rest) => {
        if (path === 'status.json' && !document.body.innerText.includes(lost)) window.stalePolls.push(Date.now());
        return fetch(path, ...rest);
      };
    }, lost);
    return async () => {
      await until(page, lost);
      return [role, Date.now(), await page.evaluate(() => window.stalePolls)];
    };
  });
  const waits = (await Promise.all(seen)).map((wait) => wait());
  const killed = await request('kill');
  for (const [role, at, stale] of await Promise.all(waits)) {
    const polls = stale.filter((t) => t >= killed).length;
    console.log(`${role}: the page shows the router's death after ${polls} polls, ${at - killed} ms`);
    assert(at > killed && polls <= 3, `${role} took ${polls} polls`);
  }
}

// plotted is how long the curves that a page always shows are together.
const plotted = (page) => page.$$eval('#charts .ink', (inks) => inks.reduce((sum, ink) => sum + ink.getTotalLength(), 0));

// reloads finds the history again.
async function reloads(pages) {
  for (const [role, page] of Object.entries(pages)) {
    await page.bringToFront();
    await page.waitForSelector('#charts .ink');
    const before = await plotted(page);
    await page.reload();
    await page.waitForSelector('#charts .ink', { timeout: 60_000 });
    const after = await plotted(page);
    await unfold(page, true);
    const charts = await page.$$eval('figcaption b', (titles) => titles.map((t) => t.textContent));
    console.log(`${role}: after a reload ${charts.length} charts: ${charts.join(', ')}`);
    assert(before > 20 && after >= before * 0.9, `${role}: ${before} px of curves, and ${after} after a reload`);
    const texts = await page.$$eval('.chart', (all) => all.map((chart) => chart.getAttribute('aria-label')));
    for (const title of config.pages[role].busy ?? []) assert(texts.some((t) => t.startsWith(title) && /to [1-9]/.test(t)), `${role}: nothing moves in ${title}`);
    for (const title of config.pages[role].charts) assert(charts.includes(title), `${role}: no chart ${title}`);
  }
}

// chooses has a page show the day, of which there may be nothing yet, and the hour again.
async function chooses(page) {
  const shown = (span) => page.waitForFunction((span) => {
    const none = document.getElementById('no-charts');
    return [...document.querySelectorAll('.chart text')].some((t) => t.textContent.endsWith(span)) || span === ' h ago' && none.offsetParent;
  }, { timeout: 60_000 }, span);
  await page.bringToFront();
  await page.click('input[value=day]');
  await shown(' h ago');
  await page.click('input[value=hour]');
  await shown(' min ago');
  console.log('the page shows a day, and an hour');
}

try {
  await secret(browser, config);
  const pages = await opened();
  await looks(pages, 'well', ({ well }) => well ?? 'good', ({ figures }) => figures);
  await looksBelow(pages);
  await tables(pages.balancer);
  await counters(pages.up);
  await kills(pages);
  await looks(pages, 'without a router', ({ kind }) => kind, () => []);
  await reloads(pages);
  await chooses(pages.balancer);
  clean();
} finally {
  hangUp();
  await browser.close();
}
