// Signs in to the page of a machine that "onelease setup" has added to a cluster of three, and prints its banner.
//
//     node setup.mjs CHROMIUM URL <TOKEN
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { enter, start, textOf, until } from './browser.mjs';
import { clean, heard } from './traffic.mjs';

const [chromium, url] = process.argv.slice(2);
const browser = await start(chromium);
try {
  const page = await browser.newPage();
  heard(page, new URL(url).origin);
  await page.goto(url);
  await until(page, '/etc/onelease/admin.token');
  await enter(page, readFileSync(0, 'utf8').trim());
  await until(page, '3 of 3 voters are up');

  assert.match(await textOf(page, '#figures'), /Routers up\s+3 of 3\s+[1-9]\d* inbound tunnels/);
  assert.match(await page.$eval('#events', (e) => e.textContent), /Onelease started/);
  for (const part of ['title', 'leader', 'verdict']) console.log(`${part}: ${await textOf(page, `#${part}`)}`);
  clean();
} finally {
  await browser.close();
}
