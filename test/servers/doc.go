// Package servers follows docs/servers.md word for word, with the real servers, on a private network.
//
//	ONELEASE_TEST=long go test ./test/servers
package servers
