// Package plugin runs a service in a separate process. It starts the program with
// hashicorp/go-plugin, passes it the Destination's streams and datagrams, monitors it, restarts it
// when it dies, and replaces it without losing a request.
//
// A Supervisor is a backend.Service, so it runs where any service does:
//
//	s, err := plugin.New(plugin.Config{Name: "site", Path: "./site", Settings: `root = "/srv/www"`})
//	err = backend.Run(ctx, host, s)
//
// Such a plugin can read all that this program can, including the keys. To confine it, as the onelease command
// does, name the site's directory and other secrets in Config.Hidden:
//
//	config.Hidden = func() []string { return []string{"/var/lib/mysite"} }
//
// A plugin that misbehaves harms only itself: its process group is killed, its streams are reset,
// and it is restarted. Neither it nor its log can block the host or another service. See
// DESIGN.md for the reaction to each fault, and docs/plugin-protocol.md for the protocol. The
// plugin's side is backend.Serve.
package plugin
