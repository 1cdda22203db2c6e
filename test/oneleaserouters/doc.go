// Package oneleaserouters tests sites on Onelease routers in networks of stock routers, whose users
// visit them. It contains only tests.
package oneleaserouters
