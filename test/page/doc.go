// Package page holds a program that tests the admin web page in headless Chromium, as a user would
// see it. It consists of page.mjs and its modules, and uses puppeteer-core and axe-core from npm.
// TestPage in cmd/onelease starts nodes, runs the program against them, and kills a router on its
// request. Run it with "make test-page".
package page
