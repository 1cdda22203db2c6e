// Package visitors tests that no response to a visitor depends on the machine that serves it. It
// compares the responses of two simulated machines, with a mock target and with Debian's nginx and
// Apache, and runs a web application through the proxy in a real browser.
//
// The tests create namespaces, so they need root and ONELEASE_TEST=netns. The tests with real
// servers also need "tools" in that variable, and the browser test needs "page".
package visitors
