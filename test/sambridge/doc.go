// Package sambridge benchmarks and stresses the SAM bridge of package plugins/sambridge. It
// compares the bridge with that of real routers, and loads it with thousands of streams, hundreds
// of sessions, and hostile clients. Package samconform tests individual commands and replies.
package sambridge
