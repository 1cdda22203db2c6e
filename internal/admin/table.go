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

// A Group has the metrics of a role; Role is empty for those that all have.
type Group struct {
	Role    string
	Metrics []Metric
}

// Groups has all metrics, in the order of docs/metrics.md.
var Groups = []Group{
	{"", commonMetrics},
	{RoleFrontend, slices.Concat(frontendMetrics, guestMetrics)},
	{RoleBalancer, slices.Concat(balancerMetrics, leaderMetrics)},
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
	gauge("onelease_node_info", "Always 1; the labels say what the node is.", "role", "name"),
	gauge("onelease_ready", "1 while the node does its work, as /readyz says."),
	gauge("onelease_check_ok", "1 while the check of /readyz is passed, those included that are no reason not to be ready.", "check"),
}

var frontendMetrics = []Metric{
	gauge("onelease_frontend_router_up", "1 while the router holds our session."),
	gauge("onelease_frontend_serving", "1 while the router has a LeaseSet from us as well."),
	gauge("onelease_frontend_attached", "1 while the frontend is attached to the leading balancer."),
	gauge("onelease_frontend_draining", "1 while the leader takes the router out of service."),
	gauge("onelease_frontend_on_reserve", "1 while no balancer has sent a LeaseSet for long, and the router goes on with the fallback LeaseSet."),
	gauge("onelease_frontend_tunnels", "The router's inbound tunnels."),
	gauge("onelease_frontend_tunnels_end_timestamp_seconds", "When the last of those tunnels ends; absent without any."),
	gauge("onelease_frontend_leaseset_expires_timestamp_seconds", "When the newest LeaseSet expires; absent before the first."),
	gauge("onelease_frontend_leaseset_term", "Term of the newest LeaseSet."),
	gauge("onelease_frontend_leaseset_seq", "Sequence number of the newest LeaseSet."),
	gauge("onelease_frontend_backends", "SAM sessions of backends that are attached."),
	counter("onelease_frontend_packets_in_total", "Packets that came from the router."),
	counter("onelease_frontend_packets_out_total", "Packets that were given to the router."),
	counter("onelease_frontend_dropped_total", "Packets that came in and no backend took, or that could not be given out."),
	counter("onelease_frontend_orphaned_total", "Those dropped that were of a stream whose backend is not attached."),
	counter("onelease_frontend_unserved_total", "Those dropped that would have begun a stream, while no backend took any."),
}

// guestMetrics are there with --guests.
var guestMetrics = []Metric{
	gauge("onelease_frontend_guests", "Destinations of guests on this router (--guests only)."),
	gauge("onelease_frontend_guests_lingering", "Those whose owner, a bridge or a backend, is not connected (--guests only)."),
	counter("onelease_frontend_guests_refused_total", "Connections and guests that were not let in (--guests only)."),
}

var balancerMetrics = []Metric{
	gauge("onelease_balancer_able", "1 while the balancer has the keys and could lead."),
	gauge("onelease_balancer_leads", "1 while the balancer leads and works. The sum over all balancers is to be 1."),
	gauge("onelease_balancer_leader_known", "1 while the balancer knows of a leader."),
	gauge("onelease_balancer_voters", "Balancers with a vote, as this one knows the cluster."),
	gauge("onelease_balancer_generation_timestamp_seconds", "When the cluster's state was made or last restored; absent before."),
	gauge("onelease_balancer_issued_seq", "Sequence number of the last LeaseSet that was issued, of any kind, as this balancer knows."),
	gauge("onelease_balancer_issued_term", "Term of that LeaseSet."),
	gauge("onelease_balancer_key_epoch", "Number of the X25519 key of the LeaseSets."),
	gauge("onelease_balancer_backend_up", "1 while the backend serves or could (the leader only).", "backend"),
	gauge("onelease_balancer_backend_owner", "1 for the backend with the sessions, on Onelease routers (the leader only).", "backend"),
}

// leaderMetrics are those of the balancer that leads.
var leaderMetrics = []Metric{
	gauge("onelease_balancer_reachable", "1 while new visitors can be served (the leader only)."),
	gauge("onelease_balancer_own_routers", "1 on Onelease routers, 0 on stock routers (the leader only)."),
	gauge("onelease_balancer_frontend_usable", "1 while the frontend and its router are up. An Onelease router must also have tunnels and answer the owner (the leader only).", "frontend"),
	counter("onelease_balancer_publishes_total", "Merged LeaseSets that were sent to publishers by this leader (the leader only)."),
	gauge("onelease_balancer_leaseset_leases", "Leases of the merged LeaseSet (the leader only)."),
	gauge("onelease_balancer_leaseset_routers", "Routers that those leases are of (the leader only)."),
	gauge("onelease_balancer_leaseset_published_timestamp_seconds", "When the merged LeaseSet says that it was published (the leader only)."),
	gauge("onelease_balancer_leaseset_expires_timestamp_seconds", "When it expires (the leader only)."),
	gauge("onelease_balancer_publishers_given", "Publishers whose routers were given the merged LeaseSet (the leader only)."),
	gauge("onelease_balancer_netdb_found", "1 if the last lookup of the Destination by a frontend found it; absent before the first (the leader only)."),
	gauge("onelease_balancer_netdb_misses", "Lookups in a row that did not find it, 10 s apart at first (the leader only)."),
	gauge("onelease_balancer_netdb_looked_timestamp_seconds", "When the last lookup was answered (the leader only)."),
	gauge("onelease_balancer_refuge_until_timestamp_seconds", "Until when a refuge is listed in place of the members; absent if no member was lost just now (the leader only)."),
	gauge("onelease_balancer_frontend_attached", "1 while the frontend is attached (the leader only).", "frontend"),
	gauge("onelease_balancer_frontend_router_up", "1 while its router answers (the leader only).", "frontend"),
	gauge("onelease_balancer_frontend_draining", "1 while it is taken out of service (the leader only).", "frontend"),
	gauge("onelease_balancer_frontend_leases", "Its router's inbound tunnels (the leader only).", "frontend"),
	gauge("onelease_balancer_frontend_installed_seq", "Sequence number of the last LeaseSet that its router has installed (the leader only).", "frontend"),
	gauge("onelease_balancer_frontend_listed", "Its leases in the merged LeaseSet (the leader only).", "frontend"),
	gauge("onelease_balancer_frontend_tunnels_end_timestamp_seconds", "When the last of its router's tunnels ends; absent without any (the leader only).", "frontend"),
	gauge("onelease_balancer_frontend_clock_offset_seconds", "How far its clock is ahead of the leader's; absent while it is away (the leader only).", "frontend"),
}

var samMetrics = []Metric{
	gauge("onelease_sam_router_up", "1 while the router, or the frontend beside it, can be reached.", "router"),
	gauge("onelease_sam_router_destinations", "Destinations that have a session there, or are to get one.", "router"),
	counter("onelease_sam_router_suspicions_total", "Times that the router became unresponsive (Onelease routers only).", "router"),
	counter("onelease_sam_router_losses_total", "Times that the connection to it failed (Onelease routers only).", "router"),
	counter("onelease_sam_messages_dropped_total", "End-to-end messages of all Destinations that were dropped (Onelease routers only).", "reason"),
	gauge("onelease_sam_destinations", "Destinations that are open, those that open or close included."),
	gauge("onelease_sam_connections", "Connections of clients, streams among them."),
	gauge("onelease_sam_sessions", "Sessions, subsessions included.", "style"),
	gauge("onelease_sam_streams", "Streams that clients have."),
	counter("onelease_sam_sessions_created_total", "Sessions that clients created."),
	counter("onelease_sam_streams_connected_total", "Streams that clients began."),
	counter("onelease_sam_streams_accepted_total", "Streams that remotes began."),
	counter("onelease_sam_streams_refused_total", "Streams for which there was no place or no ACCEPT."),
	counter("onelease_sam_forwards_failed_total", "Streams whose server could not be reached."),
	counter("onelease_sam_connections_refused_total", "Connections for which there was no place."),
	counter("onelease_sam_connections_evicted_total", "Connections that had to go since they did not begin."),
	counter("onelease_sam_wrong_passwords_total", "HELLOs with a wrong password, or without one where it is needed."),
	counter("onelease_sam_datagrams_delivered_total", "Datagrams that clients were given."),
	counter("onelease_sam_datagrams_dropped_total", "Datagrams that a client did not take in time."),
	counter("onelease_sam_datagrams_sent_total", "Datagrams that were handed on for a client."),
	counter("onelease_sam_datagrams_unsent_total", "Datagrams that were not: no router was ready or fast enough, or nobody was found to send them to."),
	counter("onelease_sam_datagrams_bad_total", "Datagrams by UDP that made no sense, or named no session that their sender may use."),
}

var routerProcessMetrics = []Metric{
	gauge("onelease_router_clients", "Connections of programs that use the router."),
}

// routerMetrics are those that an embedded router has too.
var routerMetrics = []Metric{
	gauge("onelease_router_known", "Routers that this one knows of."),
	gauge("onelease_router_floodfills", "Those of them that keep the netDB."),
	gauge("onelease_router_fast", "Routers that tunnels are built through now."),
	gauge("onelease_router_connected", "Peers that there is a session with."),
	gauge("onelease_router_peers", "Connected peers by transport: ntcp2 or ssu2. A peer may use both.", "transport"),
	gauge("onelease_router_reachability", "IP versions by the result of their peer tests: untested, reachable or firewalled.", "state"),
	gauge("onelease_router_introducers", "Introducers that the router publishes."),
	gauge("onelease_router_bandwidth_limit_bytes", "The limit per second for each direction."),
	counter("onelease_router_ssu2_events_total", "Packets retransmitted, sessions migrated or introduced, and others' requests relayed or tested.", "event"),
	gauge("onelease_router_tunnels", "The router's own tunnels, by direction: inbound or outbound.", "direction"),
	gauge("onelease_router_carried_tunnels", "Tunnels that are carried for others."),
	gauge("onelease_router_carried_load", "Part of their bandwidth that these use, 1 for all of it."),
	gauge("onelease_router_clock_ahead_seconds", "How far the clocks of peers are ahead of this machine's."),
	counter("onelease_router_received_bytes_total", "Bytes from peers."),
	counter("onelease_router_sent_bytes_total", "Bytes to peers."),
	counter("onelease_router_refused_total", "Connections that were not let in, since there were too many."),
	counter("onelease_router_failed_handshakes_total", "Handshakes that led to no session, both ways."),
	counter("onelease_router_rejected_total", "Outgoing sessions that the peer closed right after the handshake, as it does if the published address is wrong."),
	counter("onelease_router_builds_total", "Tunnel builds of the router and its Destinations: succeeded, refused, timed_out, no_connection or failed.", "result"),
	counter("onelease_router_failed_tunnels_total", "Tunnels that were given up because they failed their tests."),
	counter("onelease_router_lookups_total", "Lookups in the netDB: found, not_found, or failed if no floodfill answered.", "result"),
	counter("onelease_router_stores_total", "Stores in the netDB: confirmed by a floodfill, or failed.", "result"),
	counter("onelease_router_publications_total", "Stored LeaseSets: confirmed by a lookup at another floodfill, or unconfirmed.", "result"),
	counter("onelease_router_netdb_queries_total", "Messages sent to floodfills."),
	counter("onelease_router_netdb_timeouts_total", "Those that were not answered in time."),
	counter("onelease_router_reseeds_total", "Reseeds: succeeded or failed.", "result"),
	counter("onelease_router_dropped_total", "Messages that the router dropped.", "reason"),
}

// upMetrics are those of a node that has all parts: of each frontend and embedded router, with its
// name, of the balancer, which leads, and of the backend.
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
