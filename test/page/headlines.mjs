// The headline of a balancer's page, for faults that are planted in its real status.
import assert from 'node:assert/strict';

// planted runs in the page. It returns the headline for each fault.
async function planted() {
  const { routersOf, verdictOf } = await import('./report.js');
  const healthy = await (await fetch('status.json', { headers: { Authorization: `Bearer ${sessionStorage.token}` } })).json();
  const headline = (plant) => {
    const report = structuredClone(healthy);
    report.overview = report.status.overview;
    plant(report, (name, text) => report.checks.push({ name, text, ok: false, advisory: true }));
    return verdictOf(report, routersOf(report)).text;
  };
  return {
    destination: headline(({ overview }, fail) => {
      overview.destinations.push({ name: 'blog', state: 'down', unreachable: 'no backend owns the Destination' });
      fail('destination blog', 'reachable: no backend owns the Destination');
    }),
    machine: headline(({ overview }, fail) => {
      overview.machines.find((m) => m.name === 'worker').state = 'down';
      fail('backends', '0 of 1 up; worker is down');
      fail('machines', '4 of 5 up; worker is down');
    }),
    majority: headline((_, fail) => fail('majority', 'no majority of the voters can be reached')),
    voters: headline((_, fail) => fail('voters', 'with 2 voters the loss of either one ends the majority')),
    version: headline((_, fail) => fail('version notes', 'its last reload was rolled back')),
    unknown: headline((_, fail) => fail('new', 'a: b')),
  };
}

// headlines checks the tables and headlines of the page of a healthy leader.
export async function headlines(page) {
  const names = (table) => page.$$eval(`#${table}-table tbody tr`, (rows) => rows.map((row) => row.dataset.key));
  assert.deepEqual(await names('machine'), ['b1', 'member-1', 'member-2', 'publisher', 'worker']);
  assert.deepEqual(await names('destination'), ['default']);
  assert.deepEqual(await page.evaluate(planted), {
    destination: 'Destination blog is down',
    machine: 'Working, but 1 of 5 machines is down: worker',
    majority: 'The cluster has no majority',
    voters: 'Working, but the cluster has only two voters',
    version: 'Working, but plugin notes does not run its intended version',
    unknown: 'Working, but the check “new” fails',
  });
  const transform = await page.$eval('#why', (e) => getComputedStyle(e, '::first-letter').textTransform);
  assert.equal(transform, 'none', 'the reason may begin with a name, which must not be capitalised');
  console.log('the headlines of a cluster are as expected');
}
