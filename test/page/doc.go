// Package page holds the scripts that test the admin web page in headless Chromium, as a user would
// see it. They use puppeteer-core and axe-core from npm.
//
//   - page.mjs looks at the page of each role, before and after the loss of a router.
//   - machine.mjs follows a single machine with several sites through its faults, and cluster.mjs three machines.
//   - data.mjs compares the verdict on a site with data with what its visitors get.
//   - setup.mjs opens the page after "onelease setup".
//
// The tests TestPage* in cmd/onelease start the nodes of all but the last, and cause the faults that a script
// requests. Run them with "make test-page", and setup.mjs with "make test-setup".
package page
