// Package transports tests whole routers over SSU2 with stock routers: in a network without NTCP2,
// behind NATs, and side by side with i2pd. Everything runs in isolated network namespaces, and
// needs ip(8) and nft(8).
package transports
