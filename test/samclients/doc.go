// Package samclients runs third-party SAM clients against our bridge on an embedded network, each
// through a small program that uses it:
//
//   - the Go library sam3, through its own unmodified tests;
//   - @diva.exchange/i2p-sam for Node (node/): streams, repliable datagrams and raw datagrams;
//   - txi2p for Twisted (python/): lines over streams;
//   - libtorrent (python/): a peer-to-peer torrent.
//
// The tests take a minute and need the default SAM ports, 7656 and 7655, so they run only with
// ONELEASE_TEST=clients ("make test-samclients"). A test whose tool is missing is skipped, or fails
// with ONELEASE_TEST=clients,tools.
package samclients
