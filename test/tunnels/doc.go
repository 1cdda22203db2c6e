// Package tunnels tests that tunnel settings reach Onelease routers, by the tunnels that they build.
package tunnels
