// Package node tests complete nodes, that is, Destinations with all their parts in one process, on
// the embedded network and on Onelease routers. It contains only tests.
package node
