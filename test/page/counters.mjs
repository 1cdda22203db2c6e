// The counters on the page of a cluster's machine, for changes that are planted in a site's real status.
import assert from 'node:assert/strict';

// planted runs in the page.
async function planted() {
  const { figuresOf, routersOf } = await import('./report.js');
  const report = await (await fetch('status.json', { headers: { Authorization: `Bearer ${sessionStorage.token}` } })).json();
  const labels = () => figuresOf(report, routersOf(report), [0, 0]).map((figure) => figure.label);

  const link = { name: 'edge', remotes: 1, packets_in: 0, packets_out: 0 };
  report.overview = { leader: 'east' };
  report.status.frontends = [{ name: 'edge', router_up: true, packets_in: 0, packets_out: 0 }];
  report.status.balancer.frontends = [{ name: 'edge', own_router: true }];
  report.status.backend.frontends = [link];
  const owner = labels();

  report.at = new Date(report.at).getTime() + 2000;
  Object.assign(link, { packets_in: 20, packets_out: 60 });
  const [{ packets }] = routersOf(report);

  report.status.backend.frontends = [];
  return { packets, owner, other: labels() };
}

// counters checks that a machine shows no zero for what another part counts.
export async function counters(page) {
  assert.deepEqual(await page.evaluate(planted), {
    packets: [10, 30],
    owner: ['Routers up', 'Visitors', 'Served here'],
    other: ['Routers up', 'Open streams', 'Served here'],
  });
  console.log("the counters of a cluster's machine are as expected");
}
