// What an operator does with the page of a machine, and compares it with.
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { enter, textOf, until } from './browser.mjs';
import { request } from './requests.mjs';

const hangLimit = 120_000; // ms

// eventually repeats a check until it passes.
export async function eventually(check) {
  for (const end = Date.now() + hangLimit; ; await sleep(250)) {
    try {
      return await check();
    } catch (err) {
      if (Date.now() > end) throw err;
    }
  }
}

// shows waits until the text of an element matches.
export const shows = (page, selector, pattern) => eventually(async () => assert.match(await textOf(page, selector), pattern));

// signIn opens a machine's page in a new tab.
export async function signIn(browser, { url, token }) {
  const page = await browser.newPage();
  await page.goto(url);
  await enter(page, token);
  await until(page, 'Last event');
  return page;
}

// agree waits until the banner matches, and the tab's title and "onelease status" have the same words.
export async function agree(page, machine, pattern) {
  await page.bringToFront();
  await eventually(async () => {
    const banner = await textOf(page, '#verdict');
    assert.match(banner, pattern, await textOf(page, '#state'));
    const status = await request('status', machine);
    assert(status.includes(`\nVerdict      ${banner}\n`), `the banner is "${banner}", and the status:\n${status}`);
    const alarm = { good: /^[^!]/, warn: /^! /, bad: /^!! / }[await page.$eval('#state', (e) => e.className)];
    const title = await page.title();
    assert.match(title, alarm);
    assert(banner === 'All is well' || title.replace(/^!+ /, '').startsWith(banner), title);
  });
  console.log(`${machine}: ${(await textOf(page, '#state')).replaceAll('\n', ' | ')}`);
}

// eventsOn returns the text and the start of each event, folded or not.
export const eventsOn = (page) => page.$$eval('#events li', (all) => all.map((li) => (
  { text: li.lastChild.textContent.trim(), at: Date.parse(li.firstChild.dateTime) })));

// hasEvent waits for an event that matches, and returns it.
export const hasEvent = (page, pattern) => eventually(async () => {
  const events = await eventsOn(page);
  return events.find((e) => pattern.test(e.text)) ?? assert.fail(`no event matches ${pattern}: ${JSON.stringify(events)}`);
});

// picture saves a screenshot, if the variable SCREENSHOTS names a directory.
export async function picture(page, name) {
  if (!process.env.SCREENSHOTS) return;
  for (const width of [390, 1280]) {
    await page.setViewport({ width, height: 800 });
    await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}-${width}.png`, fullPage: true });
  }
}
