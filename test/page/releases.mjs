// The headline and the events of a site's page, for a release that is planted in its real status.
import assert from 'node:assert/strict';

// planted runs in the page.
async function planted() {
  const { routersOf, verdictOf } = await import('./report.js');
  const { eventsOf, watch } = await import('./events.js?without-the-events-of-the-page');
  const report = await (await fetch('status.json', { headers: { Authorization: `Bearer ${sessionStorage.token}` } })).json();
  const { at } = report, last_exit = { at, reason: 'exit status 0', planned: true };
  const look = () => {
    watch(report, []);
    return [verdictOf(report, routersOf(report)).text, ...eventsOf(report, {}).map((e) => e.text).sort()];
  };

  const check = { name: 'service app', ok: false, paused: true };
  Object.assign(report, { ready: false, not_ready_since: at, checks: [check], deployments: [{ at, revision: 2 }] });
  report.status.backend.services = [{ name: 'app', last_exit }];
  const release = look();

  check.paused = false;
  report.deployments = [];
  Object.assign(last_exit, { reason: 'exit status 2', planned: false });
  return { release, crash: look() };
}

// releases checks that the page of a healthy site would distinguish a release from a crash.
export async function releases(page) {
  assert.deepEqual(await page.evaluate(planted), {
    release: ['Paused for a release or a backup', 'Revision 2 was deployed'],
    crash: ['Not serving: service app has a problem', 'Not ready', 'app exited: exit status 2'],
  });
  console.log('a release is shown as a release');
}
