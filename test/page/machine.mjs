// Follows the page of a single machine with the sites main and shop through its faults.
//
//     node machine.mjs CONFIG
//
// CONFIG is JSON: the path of chromium, the longest name of a site, and the url and token of the machine "single".
import assert from 'node:assert/strict';
import { accessible } from './accessible.mjs';
import { enter, start, textOf, until } from './browser.mjs';
import { fits } from './narrow.mjs';
import { agree, eventsOn, hasEvent, picture, shows, signIn } from './operator.mjs';
import { hangUp, request } from './requests.mjs';

const { chromium, longSite, machines: { single } } = JSON.parse(process.argv[2]);
const browser = await start(chromium);

async function refusesOddTokens() {
  const page = await browser.newPage();
  for (const token of [`“${single.token}”`, 'пароль']) {
    await page.goto(single.url);
    await until(page, 'admin.token');
    assert.equal(await page.evaluate(() => document.activeElement.id), 'token', 'the field has no focus');
    await enter(page, token);
    await until(page, 'That is not the token');
  }
  await page.close();
}

async function staysSignedIn(page) {
  await page.reload();
  await shows(page, '#site', /^Site main$/);
  await Promise.all([page.waitForNavigation(), page.click('#site-table a[href="?site=shop"]')]);
  await shows(page, '#site', /^Site shop$/);
  await page.goBack();
  await shows(page, '#site', /^Site main$/);

  await page.goto(`${single.url}?site=shpo`);
  await shows(page, '#no-site', /no site “shpo”.* those of main/);
  await page.goto(`${single.url}?site=main`);
  await shows(page, '#site', /^Site main$/);
  assert.equal(await page.$eval('#no-site', (e) => e.hidden), true);
}

// The page shows main while shop fails.
async function reportsTheOtherSite(page) {
  const stopped = await request('stop-target', 'single');
  await agree(page, 'single', /^Not serving shop: service proxy has a problem$/);
  await shows(page, '#checks', /1 failing/);
  await shows(page, '#site-table', /main\s+serving[^]*shop\s+not serving/);
  const outage = await hasEvent(page, /^shop: Not serving: service proxy has a problem ongoing/);
  assert(outage.at >= stopped - 1 && outage.at <= Date.now(), `the outage is dated ${outage.at}, and began at ${stopped}`);
  await accessible(page, 'an outage');
  await picture(page, 'outage');

  await request('start-target', 'single');
  await agree(page, 'single', /^All is well$/);
  const ended = await hasEvent(page, /^shop: Not serving: .* ended at/);
  assert.equal(ended.at, outage.at);
}

async function followsSites(page) {
  await request('add-site', 'single');
  await hasEvent(page, new RegExp(`^${longSite}: The site was added`));
  await agree(page, 'single', /^All is well$/);
  await page.goto(`${single.url}?site=${longSite}`);
  await until(page, 'Last event');
  await fits(page, 'a site with the longest name', [390, 800, 1280]);
  await picture(page, 'long-site');

  await request('remove-site', 'single');
  await hasEvent(page, new RegExp(`^${longSite}: The site was removed`));
  await shows(page, '#no-site', /There is no site/);
  const texts = (await eventsOn(page)).map((e) => e.text);
  assert.deepEqual(texts.filter((text) => /started|Not serving|is down/.test(text)).map((text) => text.split(':')[0]), ['shop', 'Onelease started']);
}

// A site that is added is not ready at first, which is no reason to show it instead.
async function keepsItsSite(page) {
  await request('keep-main', 'single');
  await page.goto(single.url);
  await agree(page, 'single', /^All is well$/);
  assert.equal(await textOf(page, '#site'), '');

  await request('add-site', 'single');
  await shows(page, '#site-table', /shop/);
  assert.equal(await textOf(page, '#site'), 'Site main');
  await request('remove-site', 'single');
  await agree(page, 'single', /^All is well$/);
}

async function reportsSilence(page, fault) {
  await request(fault, 'single');
  await shows(page, '#verdict', /^Single machine does not answer$/);
  assert.match(await page.title(), /^!! Single machine does not answer/);
  assert.match(await textOf(page, '#why'), /^Run “onelease status” on its machine/);
  assert.match(await textOf(page, '#site-table'), /was serving/);
}

async function locksWithANewToken(page) {
  await request('restart-with-new-token', 'single');
  await until(page, 'That is not the token');
  assert.equal(await page.title(), '! Locked - Onelease');
  assert.doesNotMatch(await page.content(), /shop|b32\.i2p/);
}

try {
  await refusesOddTokens();
  const page = await signIn(browser, single);
  await agree(page, 'single', /^All is well$/);
  await staysSignedIn(page);
  await reportsTheOtherSite(page);
  await followsSites(page);
  await keepsItsSite(page);

  await reportsSilence(page, 'freeze');
  await request('thaw', 'single');
  await agree(page, 'single', /^All is well$/);
  assert.doesNotMatch(await textOf(page, '#site-table'), /was serving/);

  await reportsSilence(page, 'kill');
  const restarted = await request('restart', 'single');
  await agree(page, 'single', /^All is well$/);
  assert((await hasEvent(page, /^Onelease started/)).at >= restarted, 'the start is dated too early');
  await locksWithANewToken(page);
} finally {
  hangUp();
  await browser.close();
}
