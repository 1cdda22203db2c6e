package admin

import "slices"

// Roles of nodes.
const (
	RoleFrontend = "frontend"
	RoleBalancer = "balancer"
	RoleBackend  = "backend"
	RoleSAM      = "sam"
	RoleUp       = "up"
	RoleRouter   = "router"
)

// A Group holds the metrics of a role. Role is empty for the metrics common to all roles.
type Group struct {
	Role    string
	Metrics []Metric
}

// Groups lists all metrics, in the order of docs/metrics.md.
var Groups = []Group{
	{"", commonMetrics},
	{RoleFrontend, slices.Concat(frontendMetrics, guestMetrics, frontendDestinationMetrics)},
	{RoleBalancer, slices.Concat(balancerMetrics, leaderMetrics, balancerDestinationMetrics)},
	{clusterGroup, clusterMetrics},
	{RoleBackend, backendMetrics},
	{RoleSAM, samMetrics},
	{RoleUp, upMetrics()},
	{RoleRouter, slices.Concat(routerProcessMetrics, routerMetrics)},
}

func gauge(name, help string, labels ...string) Metric {
	return Metric{Name: name, Labels: labels, Help: help}
}

func counter(name, help string, labels ...string) Metric {
	return Metric{Name: name, Counter: true, Labels: labels, Help: help}
}

var commonMetrics = []Metric{
	gauge("onelease_node_info", "Always 1.", "role", "name"),
	gauge("onelease_ready", "1 while /readyz returns 200."),
	gauge("onelease_check_ok", "1 while the check passes, advisory checks included.", "check"),
}

var frontendMetrics = []Metric{
	gauge("onelease_frontend_router_up", "1 while the router session is open."),
	gauge("onelease_frontend_serving", "1 while the router also has a LeaseSet."),
	gauge("onelease_frontend_attached", "1 while connected to the leader."),
	gauge("onelease_frontend_draining", "1 while drained."),
	gauge("onelease_frontend_on_reserve", "1 while using the fallback LeaseSet."),
	gauge("onelease_frontend_tunnels", "Inbound tunnels."),
	gauge("onelease_frontend_tunnels_end_timestamp_seconds", "Expiry of the last tunnel."),
	gauge("onelease_frontend_leaseset_expires_timestamp_seconds", "Expiry of the newest LeaseSet."),
	gauge("onelease_frontend_leaseset_term", "Term of the newest LeaseSet."),
	gauge("onelease_frontend_leaseset_seq", "Sequence number of the newest LeaseSet."),
	gauge("onelease_frontend_backends", "Attached backend sessions."),
	counter("onelease_frontend_packets_in_total", "Packets from the router."),
	counter("onelease_frontend_packets_out_total", "Packets to the router."),
	counter("onelease_frontend_dropped_total", "Packets dropped in either direction."),
	counter("onelease_frontend_orphaned_total", "Packets dropped because their stream's backend is detached."),
	counter("onelease_frontend_unserved_total", "New streams that no backend accepted."),
}

// guestMetrics are present only with --guests.
var guestMetrics = []Metric{
	gauge("onelease_frontend_guests", "Tenant Destinations."),
	gauge("onelease_frontend_guests_lingering", "Tenant Destinations whose process is disconnected."),
	counter("onelease_frontend_guests_refused_total", "Tenants and their connections refused."),
}

var balancerMetrics = []Metric{
	gauge("onelease_balancer_able", "1 while it has the keys and can lead."),
	gauge("onelease_balancer_leads", "1 on the leader."),
	gauge("onelease_balancer_leader_known", "1 while a leader is known."),
	gauge("onelease_balancer_voters", "Voting balancers."),
	gauge("onelease_balancer_generation_timestamp_seconds", "When the cluster was created or restored."),
	gauge("onelease_balancer_issued_seq", "Sequence number of the last LeaseSet issued."),
	gauge("onelease_balancer_issued_term", "Term of the last LeaseSet issued."),
	gauge("onelease_balancer_key_epoch", "Rotation number of the encryption key."),
	gauge("onelease_balancer_backend_up", "1 while the backend can serve (leader only).", "backend"),
	gauge("onelease_balancer_backend_owner", "1 for the owner (leader, and each machine of up --cluster).", "backend"),
}

// leaderMetrics are reported only by the leader.
var leaderMetrics = []Metric{
	gauge("onelease_balancer_reachable", "1 while new visitors can be served."),
	gauge("onelease_balancer_own_routers", "1 on Onelease routers."),
	gauge("onelease_data_survives_holder", "With replicate-data: 1 if the site would survive the loss of the machine that holds its data."),
	gauge("onelease_data_too_large", "1 if the replicated data has outgrown the tested limits."),
	gauge("onelease_data_daily_bytes", "The changes that each copy of the replicated data receives in a day, on average since its holder took over."),
	gauge("onelease_balancer_frontend_usable", "1 while frontend and router can carry traffic.", "frontend"),
	counter("onelease_balancer_publishes_total", "LeaseSets this leader sent for publication."),
	gauge("onelease_balancer_leaseset_leases", "Leases in the published LeaseSet."),
	gauge("onelease_balancer_leaseset_routers", "Routers in the published LeaseSet."),
	gauge("onelease_balancer_leaseset_published_timestamp_seconds", "Date of the published LeaseSet."),
	gauge("onelease_balancer_leaseset_expires_timestamp_seconds", "Expiry of the published LeaseSet."),
	gauge("onelease_balancer_publishers_given", "Publishers that have the published LeaseSet."),
	gauge("onelease_balancer_netdb_found", "1 if the last netDB lookup succeeded."),
	gauge("onelease_balancer_netdb_misses", "Consecutive failed lookups."),
	gauge("onelease_balancer_netdb_looked_timestamp_seconds", "Time of the last lookup."),
	gauge("onelease_balancer_refuge_until_timestamp_seconds", "Until when a standby router is listed."),
	gauge("onelease_balancer_frontend_attached", "1 while the frontend is connected.", "frontend"),
	gauge("onelease_balancer_frontend_router_up", "1 while the router responds.", "frontend"),
	gauge("onelease_balancer_frontend_draining", "1 while drained.", "frontend"),
	gauge("onelease_balancer_frontend_leases", "Inbound tunnels.", "frontend"),
	gauge("onelease_balancer_frontend_installed_seq", "Sequence number of the installed LeaseSet.", "frontend"),
	gauge("onelease_balancer_frontend_listed", "Leases in the published LeaseSet.", "frontend"),
	gauge("onelease_balancer_frontend_tunnels_end_timestamp_seconds", "Expiry of the last tunnel.", "frontend"),
	gauge("onelease_balancer_frontend_clock_offset_seconds", "Clock offset from the leader.", "frontend"),
}

var samMetrics = []Metric{
	gauge("onelease_sam_router_up", "1 while reachable.", "router"),
	gauge("onelease_sam_router_destinations", "Destinations assigned.", "router"),
	counter("onelease_sam_router_suspicions_total", "Times the Onelease router became unresponsive.", "router"),
	counter("onelease_sam_router_losses_total", "Lost connections to the Onelease router.", "router"),
	counter("onelease_sam_messages_dropped_total", "End-to-end messages dropped (Onelease routers).", "reason"),
	gauge("onelease_sam_destinations", "Open Destinations."),
	gauge("onelease_sam_connections", "Client connections, including streams."),
	gauge("onelease_sam_sessions", "Sessions and subsessions.", "style"),
	gauge("onelease_sam_streams", "Open streams."),
	counter("onelease_sam_sessions_created_total", "Sessions created."),
	counter("onelease_sam_streams_connected_total", "Outgoing streams."),
	counter("onelease_sam_streams_accepted_total", "Incoming streams."),
	counter("onelease_sam_streams_refused_total", "Streams over the limit or not accepted."),
	counter("onelease_sam_forwards_failed_total", "Streams whose FORWARD target was unreachable."),
	counter("onelease_sam_connections_refused_total", "Connections over the limit."),
	counter("onelease_sam_connections_evicted_total", "Connections evicted before their first command."),
	counter("onelease_sam_wrong_passwords_total", "Failed authentications."),
	counter("onelease_sam_datagrams_delivered_total", "Datagrams delivered to clients."),
	counter("onelease_sam_datagrams_dropped_total", "Datagrams not read in time."),
	counter("onelease_sam_datagrams_sent_total", "Datagrams sent."),
	counter("onelease_sam_datagrams_unsent_total", "Datagrams without a usable router or recipient."),
	counter("onelease_sam_datagrams_bad_total", "Malformed or unauthorized UDP datagrams."),
}

var routerProcessMetrics = []Metric{
	gauge("onelease_router_clients", "Client connections."),
}

// routerMetrics are also reported for an embedded router.
var routerMetrics = []Metric{
	gauge("onelease_router_known", "Known routers."),
	gauge("onelease_router_floodfills", "Known floodfills."),
	gauge("onelease_router_fast", "Routers in the fast tier."),
	gauge("onelease_router_connected", "Connected peers."),
	gauge("onelease_router_peers", "Peers by transport: ntcp2, ssu2.", "transport"),
	gauge("onelease_router_reachability", "IP versions by state: untested, reachable, firewalled.", "state"),
	gauge("onelease_router_introducers", "Published introducers."),
	gauge("onelease_router_bandwidth_limit_bytes", "Limit per second and direction."),
	counter("onelease_router_ssu2_events_total", "Retransmissions, migrations, introductions, relays and peer tests.", "event"),
	gauge("onelease_router_tunnels", "Tunnels built by this router.", "direction"),
	gauge("onelease_router_carried_tunnels", "Transit tunnels."),
	gauge("onelease_router_carried_load", "Used fraction of the transit share."),
	gauge("onelease_router_clock_ahead_seconds", "Offset of peers' clocks."),
	counter("onelease_router_received_bytes_total", "Bytes received."),
	counter("onelease_router_sent_bytes_total", "Bytes sent."),
	counter("onelease_router_refused_total", "Connections over the limit."),
	counter("onelease_router_failed_handshakes_total", "Failed handshakes in either direction."),
	counter("onelease_router_rejected_total", "Sessions closed right after the handshake; check --address."),
	counter("onelease_router_builds_total", "Tunnel builds: succeeded, refused, timed_out, no_connection, failed.", "result"),
	counter("onelease_router_failed_tunnels_total", "Tunnels that failed their tests."),
	counter("onelease_router_lookups_total", "NetDB lookups: found, not_found, failed.", "result"),
	counter("onelease_router_stores_total", "NetDB stores: confirmed, failed.", "result"),
	counter("onelease_router_publications_total", "Publications checked at another floodfill: confirmed, unconfirmed.", "result"),
	counter("onelease_router_netdb_queries_total", "Messages sent to floodfills."),
	counter("onelease_router_netdb_timeouts_total", "Floodfill queries that timed out."),
	counter("onelease_router_reseeds_total", "Reseeds: succeeded, failed.", "result"),
	counter("onelease_router_dropped_total", "Messages dropped.", "reason"),
}

// upMetrics returns the metrics of a node that runs all parts: those of each frontend and embedded
// router, labelled with its name, and those of the leader and the backend.
func upMetrics() []Metric {
	return slices.Concat(withLabel("frontend", frontendMetrics), withLabel("router", routerMetrics), leaderMetrics, backendMetrics)
}

func withLabel(label string, metrics []Metric) (all []Metric) {
	for _, m := range metrics {
		m.Labels = append([]string{label}, m.Labels...)
		all = append(all, m)
	}
	return all
}
