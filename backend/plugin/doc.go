// Package plugin runs a service in a separate process. It starts the program with
// hashicorp/go-plugin, passes it the Destination's streams and datagrams, monitors it, restarts it
// when it dies, and replaces it without losing a request.
//
// A Supervisor is a backend.Service, so it runs where any service does:
//
//	s, err := plugin.New(plugin.Config{Name: "site", Path: "./site", Settings: `root = "/srv/www"`})
//	err = host.Run(ctx, h, s)
//
// The plugin is confined, or does not start: it cannot use the node's directory or the site's key file, and has no
// network. Config.Hidden hides more, while Config.AllowNetwork and Config.Unconfined allow more.
//
// A plugin that misbehaves harms only itself: its process group is killed, its streams are reset,
// and it is restarted. Neither it nor its log can block the host or another service. See
// DESIGN.md for the reaction to each fault, and docs/plugin-protocol.md for the protocol. The
// plugin's side is backend.Serve.
package plugin
