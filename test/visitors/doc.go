// Package visitors tests one rule: nothing that a visitor receives depends on the machine. It compares
// the responses of two simulated machines, with a mock target and with Debian's nginx and Apache, and
// runs a web application through the proxy in a real browser.
//
// The tests create namespaces, so they need root and ONELEASE_TEST=netns. The real servers also need
// "tools", and the browser "page".
package visitors
