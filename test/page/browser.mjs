// The browser, and the steps that all scripts take in it.
import { launch } from 'puppeteer-core';

// start starts a headless Chromium.
export const start = (executablePath) => launch({
  executablePath, headless: true, pipe: true,
  args: ['--no-sandbox', '--disable-gpu', '--disable-dev-shm-usage', '--no-first-run', '--disable-component-update'],
});

// until waits until the page's text has it.
export async function until(page, text, timeout = 60_000) {
  try {
    await page.waitForFunction((text) => document.body.innerText.includes(text), { timeout, polling: 20 }, text);
  } catch (cause) {
    throw new Error(`${page.url()} does not show "${text}": ${await page.evaluate(() => document.body.innerText)}`, { cause });
  }
}

// textOf returns the visible text of an element.
export const textOf = (page, selector) => page.$eval(selector, (e) => e.innerText);

// enter types a token into the page's form.
export async function enter(page, token) {
  await page.waitForSelector('#token', { visible: true });
  await page.type('#token', token);
  await page.click('#ask button');
}
