// The summary for operators is at the top of the page.
import assert from 'node:assert/strict';

const fold = 600; // px that are seen without scrolling, on any screen

// known runs in the page. It returns the summary, and where that ends.
function known() {
  scrollTo(0, 0);
  const texts = {}, ends = {};
  for (const [name, selector] of Object.entries({ address: '#address', verdict: '#state', figures: '#figures' })) {
    const e = document.querySelector(selector);
    texts[name] = e.innerText;
    ends[name] = e.getBoundingClientRect().bottom;
  }
  return { texts, ends, kind: document.getElementById('state').className, link: document.querySelector('#address a')?.href };
}

// glance wants the node's address, how it is, its figures and its last event within the first 600 px, on a
// phone and on a desk. The line is green, amber or red: good, warn or bad.
export async function glance(page, what, kind, figures) {
  for (const [width, height] of [[360, 640], [1280, 800]]) {
    await page.setViewport({ width, height });
    const { texts, ends, kind: is, link } = await page.evaluate(known);
    const where = `${what}, at ${width} x ${height}`;
    assert.equal(is, kind, `${where}: ${texts.verdict}`);
    for (const [name, end] of Object.entries(ends)) assert(end <= fold, `${where}: ${name} ends at ${end} px`);
    for (const word of [...figures, 'Last event']) assert(texts.figures.includes(word), `${where}: no "${word}" in ${texts.figures}`);
    if (texts.address.endsWith('.i2p')) assert.equal(link, `http://${texts.address}/`, where);
  }
  assert.match(await page.$eval('#version', (e) => e.innerText), /^Onelease \d+\.\d+\S*, commit \S+$/, what);
  console.log(`${what}: the summary is in the first ${fold} px`);
}
