package doctor

import "time"

// A Check is a kind of check, with all faults that it may find.
type Check struct {
	Name string
	// Means describes what holds if the check passes.
	Means string
	// Limit is the timeout for checking one file, router or node.
	Limit time.Duration
	// Faults are the faults that it may find.
	Faults []Fault
}

// A Fault is a problem that a check may find.
type Fault struct {
	// ID is unique in Table.
	ID string
	// State is Fail or Warn.
	State State
	// Means describes the problem, and Cure its fix.
	Means, Cure string
}

// Names of the checks.
const (
	checkNode           = "node"
	checkState          = "state"
	checkCertificate    = "certificate"
	checkKeys           = "keys"
	checkFiles          = "files"
	checkDisk           = "disk"
	checkBalancers      = "balancers"
	checkAccess         = "access"
	checkTCP            = "tcp"
	checkEdge           = "edge"
	checkRoles          = "roles"
	checkRouter         = "router"
	checkClock          = "clock"
	checkSession        = "session"
	checkTunnels        = "tunnels"
	checkOption         = "publish-option"
	checkLoopback       = "loopback"
	checkVisit          = "visit"
	checkNetDB          = "netdb"
	checkDuplicate      = "duplicate"
	checkCluster        = "cluster"
	checkLeases         = "leases"
	checkOneleaseRouter = "own-router"
	checkPorts          = "ports"
	checkService        = "service"
	checkTarget         = "target"
)

const (
	fileTimeout  = 5 * time.Second
	stateTimeout = 30 * time.Second
	probeTimeout = 2 * time.Minute
)

// Table lists all checks, in the order of reports: files, then routers, then the network.
var Table = []Check{
	{checkNode, "The directory belongs to a node", fileTimeout, []Fault{
		{"node-unreadable", Fail, "node.json is missing or damaged",
			"Use a directory created by onelease cluster init or join. If it is damaged, remove the node on another machine, and join again"},
	}},
	{checkState, "The stored state is complete and readable", stateTimeout, []Fault{
		{"state-damaged", Fail, "A file of the state is damaged or missing",
			"Follow the message. Restore a backup only if no other machine is left"},
	}},
	{checkCertificate, "Certificates are valid and not about to expire", fileTimeout, []Fault{
		{"certificate-unusable", Fail, "A certificate is unreadable, or does not match its key or node",
			"Remove the node on another machine, and join again. Server certificates must be PEM"},
		{"certificate-expired", Fail, "A certificate has expired",
			"Join again with a new token and directory, or renew the server certificate"},
		{"certificate-early", Fail, "A certificate is not yet valid",
			"Run NTP here and on the issuer"},
		{"certificate-expiring", Warn, "A certificate expires within 30 days",
			"Run the node, which renews it through the balancers, or renew the server certificate"},
	}},
	{checkKeys, "The Destination's key file can be used", fileTimeout, []Fault{
		{"keys-unreadable", Fail, "The key file is unreadable",
			"Check the path and ownership: chown USER FILE; chmod 600 FILE"},
		{"keys-malformed", Fail, "The key file is invalid or truncated",
			"Use an i2pd, Java I2P or SAM private key file, or replace it with your copy"},
		{"keys-expired", Fail, "The offline signature has expired",
			"Sign a new transient key: onelease key offline MASTER NEW --for TIME"},
		{"keys-expiring", Warn, "The offline signature expires within 30 days",
			"Sign a new transient key: onelease key offline MASTER NEW --for TIME"},
	}},
	{checkFiles, "Secrets can be read by their owner only", fileTimeout, []Fault{
		{"file-open", Fail, "Other users can access a secret file",
			"chmod 600 FILE. On a shared machine, treat the secret as leaked"},
		{"ca-open", Warn, "An earlier version left the CA key unencrypted",
			"Start and unlock the balancer, which encrypts it. Back up ca.key.sealed, then delete copies of ca.key"},
	}},
	{checkDisk, "The disk has free space", fileTimeout, []Fault{
		{"disk-full", Fail, "Under 16 MiB or no inodes are free",
			"Free some space or move the directory: the node cannot store its state"},
		{"disk-low", Warn, "Under 256 MiB are free",
			"Free some space; check logs and core dumps"},
	}},
	{checkTCP, "Connections to other machines can use BBR", fileTimeout, []Fault{
		{"no-bbr", Warn, "BBR is unavailable, so transfers are slow if the link to another machine loses packets",
			"On Linux run modprobe tcp_bbr, and add tcp_bbr to /etc/modules. Then restart Onelease"},
	}},
	{checkBalancers, "Balancers respond with the cluster's certificates", 10 * time.Second, []Fault{
		{"balancers-away", Fail, "No balancer responds",
			"Start one, and check its address and firewall. If they have moved, use --balancer"},
		{"balancer-away", Warn, "One balancer does not respond",
			"Start it. Signing stops without a majority"},
		{"balancer-stranger", Fail, "The peer is not one of this cluster's balancers",
			"Check the address, and the clocks of both machines"},
	}},
	{checkCluster, "The site can serve visitors: its leader (or onelease up) responds, and all frontends and backends are up", 15 * time.Second, []Fault{
		{"no-leader", Fail, "There is no leader",
			"Run onelease status on each machine: it distinguishes a lost majority from a closed port. This machine may only be cut off while the others still serve. Start the machines that are down. Only if they will never return, run onelease cluster recover"},
		{"node-removed", Fail, "This machine or node was removed from the cluster",
			"Stop it. It can join again with a new token and a new directory"},
		{"site-away", Fail, "onelease up does not respond",
			"Start it with this --dir, or read its log"},
		{"frontend-away", Warn, "A frontend is disconnected or has no router session",
			"Check its router with onelease doctor --router, and check that the frontend is running"},
		{"backend-down", Warn, "A backend, its service or its routers are down",
			"Fix the reported reason, on the backend's machine. onelease status there has the details"},
		{"balancer-down", Warn, "The leader gets no response from a balancer",
			"Start it. If it is lost for good, onelease status says whether it has data, or may be replaced"},
		{"balancer-locked", Warn, "A balancer is locked, so it cannot sign if the leader fails",
			"Start it with its passphrase, or run onelease cluster unlock"},
		{"two-voters", Warn, "The cluster has two voters, and loses its majority with either one",
			"Add a third machine"},
		{"machines-differ", Warn, "The machines serve different sites, or have different service settings",
			"Compare their configuration files, and run onelease reload"},
		{"destination-problem", Warn, "A Destination that was added to the cluster fails a check",
			"See onelease status --destination NAME"},
		{"unreachable", Fail, "New visitors cannot be served",
			"Fix the reported reason. After a start, wait a minute"},
	}},
	{checkAccess, "An Onelease router accepts its access file", 10 * time.Second, []Fault{
		{"access-fails", Fail, "The access file is unreadable or outdated, or its router is down",
			"Start onelease router, and copy its router.access again. For an edge, name the data directory of i2pd instead"},
	}},
	{checkEdge, "An i2pd has the settings of an edge, and completes the router's handshake", time.Minute, []Fault{
		{"edge-refused", Fail, "The edge's directory is unreadable, or the edge is Java I2P, is too old, is a floodfill, uses Yggdrasil, or accepts no NTCP2 connection from Onelease",
			"Apply the fix in the report"},
		{"edge-limited", Warn, "The edge refuses or limits transit, is too slow, congested or unreachable, has a stale router.info or a common port, has reservedrange off or too few open files, or hides ntcp2.keys",
			"Apply the fix in the report; onelease setup applies the usual settings, and onelease config example i2pd prints them"},
		{"edge-address", Warn, "The link address is on the interface lo, is the same on all machines, or has lost its filter",
			"Run systemctl reload-or-restart onelease-edge-address, or onelease setup link-address"},
		{"edge-exposes", Fail, "The edge is a floodfill, or is set to become one, and has saved RouterInfos that show that it hosted Onelease",
			"Stop i2pd, and delete the reported files. If it has run as a floodfill, others may have them: also delete router.keys and router.info, for a new identity"},
		{"edge-clock", Fail, "i2pd has corrected its time from its peers by a minute or more, so it refuses connections from this machine",
			"Set this machine's clock, run NTP, and restart i2pd"},
		{"edge-drift", Warn, "i2pd's time is 20 s or more from this machine's clock, and the site's hops can see that",
			"Set this machine's clock, run NTP, and restart i2pd"},
		{"edge-rejects", Fail, "The handshake fails although i2pd runs or the port is open",
			"Apply the fix in the report, check --edge-address, or read i2pd's log"},
		{"edge-down", Fail, "The edge's NTCP2 port is closed, and no process of it is visible",
			"If i2pd is not running, run systemctl start i2pd; or correct --edge-address"},
	}},
	{checkRoles, "There are members and publishers, and no router is listed twice", fileTimeout, []Fault{
		{"no-publisher", Fail, "No router is a publisher",
			"Give one the role publisher, preferably a small, dedicated router"},
		{"no-member", Fail, "No router is a member",
			"Give two routers the role member"},
		{"single-member", Warn, "Only one stock router is a member",
			"Give a second router the role member"},
		{"both-roles", Warn, "A member that also publishes serves alone or is a spare, and draining it interrupts its visitors",
			"Publish through a separate router, such as i2pd with notransit=true"},
		{"router-twice", Fail, "Two entries are the same router",
			"Name each router once with all its roles, or correct the port"},
	}},
	{checkRouter, "The router speaks I2CP", 15 * time.Second, []Fault{
		{"router-refused", Fail, "Nothing listens at the address",
			"Start the router, enable I2CP (i2pd: [i2cp] enabled = true), and check the port"},
		{"router-unreachable", Fail, "The address is unreachable",
			"Check host and port; the router must be on this machine"},
		{"router-silent", Fail, "The router accepts connections but does not respond",
			"The router hangs or is starting: read its log, or restart it"},
		{"router-sam", Fail, "The address is a SAM bridge",
			"Give the router's I2CP port, not its SAM port: usually 7654"},
		{"router-http", Fail, "The address is an HTTP server",
			"Give the router's I2CP port: usually 7654"},
		{"router-stranger", Fail, "The peer does not speak I2CP",
			"Give the router's I2CP port, usually 7654, and disable I2CP over TLS"},
		{"router-password", Fail, "The router rejects the user or password",
			"Set user and password-file to match the router (Java I2P: i2cp.auth)"},
	}},
	{checkClock, "The router's clock matches this machine's", 20 * time.Second, []Fault{
		{"clock-router", Fail, "The router's clock is over 30 s off",
			"Run NTP, then restart the router"},
		{"clock-here", Fail, "This machine's clock is over 30 s off",
			"Run NTP on this machine"},
		{"clock-drift", Warn, "The router's clock is over 5 s off",
			"Check that NTP runs on both machines"},
	}},
	{checkSession, "The router accepts another session", 15 * time.Second, []Fault{
		{"session-refused", Fail, "The router is full or shutting down",
			"Raise its session limit, or stop other clients"},
		{"session-invalid", Fail, "The router rejects a valid session",
			"Check the clock, and that the router supports Ed25519 and LeaseSet2"},
		{"session-none", Fail, "The router ignores the session request",
			"Read its log and restart it"},
	}},
	{checkTunnels, "The router builds tunnels", probeTimeout, []Fault{
		{"no-tunnels", Fail, "The router builds no client tunnels",
			"Give a new router some minutes. Otherwise check peers and firewall status in its console"},
	}},
	{checkOption, "The router's handling of i2cp.dontPublishLeaseSet is known", probeTimeout, []Fault{
		{"option-inverted", Fail, "The router inverts i2cp.dontPublishLeaseSet",
			"Set the reported value or auto: --router NAME=ADDR,ROLE,inverted, or a frontend's --dont-publish"},
	}},
	{checkLoopback, "Clients of a publish-only router can reach the Destination", 15 * time.Second, []Fault{
		{"router-loopback", Warn, "Clients of a publish-only Java I2P cannot reach the site",
			"Set i2cp.disableLoopback=true in router.config and restart it, make it a member, or publish through i2pd"},
	}},
	{checkNetDB, "The netDB has the running site's LeaseSet", time.Minute, []Fault{
		{"netdb-nothing", Fail, "The running site is not in the netDB",
			"Wait a minute after starting. Then check that a publisher has its session, and that publish-option passes"},
	}},
	{checkDuplicate, "No other machine hosts the Destination", time.Minute, []Fault{
		{"duplicate", Fail, "Another machine publishes this Destination",
			"Wait ten minutes after stopping the site. Then find the other machine and stop it; if you know of none, the key is stolen"},
		{"duplicate-here", Fail, "A local tunnel or SAM program also hosts this Destination",
			"Remove it from tunnels.conf and restart i2pd, or stop the program"},
	}},
	{checkLeases, "The leases in the netDB belong to the cluster's members", 30 * time.Second, []Fault{
		{"leases-strange", Fail, "No published lease belongs to this site's routers",
			"Check again in a minute. Then stop the other machine; if you know of none, the key is stolen"},
		{"leases-own", Fail, "A member publishes its per-router LeaseSet",
			"Run onelease doctor --router there, and set --dont-publish as publish-option reports"},
	}},
	{checkOneleaseRouter, "An Onelease router has peers and spare bandwidth, is reachable as configured, and builds tunnels", 10 * time.Second, []Fault{
		{"own-router-down", Fail, "The Onelease router is down or cannot serve",
			"Start it, or fix the first problem it reports. A new router needs about a minute"},
		{"own-router-degraded", Warn, "The Onelease router reports a problem",
			"Follow its advice; see docs/edges.md, or docs/other-modes/README.md#direct-connections for a router without an edge"},
	}},
	{checkPorts, "No port is exposed unnecessarily", 10 * time.Second, []Fault{
		{"i2cp-open", Warn, "I2CP is exposed to the network",
			"Bind it to 127.0.0.1 (i2pd: [i2cp] address; Java I2P: i2cp.tcp.bindAllInterfaces=false)"},
		{"i2cp-remote", Fail, "The router is remote, so keys would travel unencrypted",
			"Run onelease frontend on its machine, or run a router here"},
		{"listener-plain", Warn, "A SAM port is exposed without TLS",
			"Set --tls-cert and --tls-key, or listen on 127.0.0.1"},
	}},
	{checkService, "A service's files and responses reveal nothing about the machine", 30 * time.Second, []Fault{
		{"service-invalid", Fail, "The service's settings are invalid",
			"Correct the reported setting; see docs/services.md"},
		{"root-secret", Fail, "A key, state directory, token or configuration file is inside the site's root",
			"Move it out of root. It is not served now, but if an earlier version served it, treat it as leaked"},
		{"root-repository", Fail, "A Git repository is served, because hidden = true",
			"Move .git out of root, or set hidden = false"},
		{"target-down", Fail, "The proxy's target gives no valid HTTP response",
			"Start the server, or correct the proxy's target setting"},
		{"status-page", Fail, "Visitors can read a status page that is meant for local clients",
			"Disable it, restrict it to 127.0.0.1, or move it to a port that is not the target"},
		{"machine-named", Fail, "A response contains the machine's name or address",
			"Remove it from the page or the application's base URL (Apache: ServerName localhost, ServerSignature Off; nginx: absolute_redirect off)"},
		{"virtual-host", Warn, "The target also serves another site",
			"Give the I2P site its own server or loopback port, on which it is the default host"},
	}},
	{checkTarget, "A proxy's target is on this machine, and reachable only from it", 10 * time.Second, []Fault{
		{"target-key", Fail, "The target presents the same key to visitors and to the Internet",
			"Run a separate instance on 127.0.0.1 with its own host key or certificate"},
		{"target-exposed", Warn, "The target also listens beyond loopback, where scanners can match its content",
			"Bind it to 127.0.0.1 (Apache: Listen 127.0.0.1:8080; nginx: listen 127.0.0.1:8080) or to a Unix socket"},
		{"target-remote", Warn, "The target is another machine or a DNS name, so visitors can trigger network traffic and correlate its timing",
			"Run the target on this machine, and specify it as 127.0.0.1"},
	}},
	{checkVisit, "With --visit: a new Destination finds the site in the netDB, and gets an answer through each lease. With --sam, so does a visitor on that stock router", 4 * time.Minute, []Fault{
		{"visit-failed", Fail, "A new visitor gets no page",
			"See onelease status. After a start, wait a minute"},
		{"visit-impossible", Fail, "No visit could be made, so nothing is known about the site",
			"Fix the reported reason. A visit needs a running onelease up with an edge or an Onelease router"},
		{"lease-silent", Warn, "One lease does not answer, although others do",
			"Repeat the visit, since single tunnels fail. If it is always the same router's, check that router"},
		{"visit-refused", Warn, "The site answers, but refuses a new visitor or has no page at /",
			"That is expected with an access list or a login. Otherwise check the service and its port"},
		{"sam-unusable", Fail, "The router of --sam gives no session, so nothing is known about its visitors",
			"Enable that router's SAM port, without a password or TLS, and wait until the router has tunnels"},
		{"sam-visit-failed", Fail, "A visitor on a stock router gets no page",
			"Repeat the visit, since single tunnels fail. If only that router always fails, report its version and the step"},
		{"sam-no-port", Warn, "The stream closes without data, and the service needs a port number, which i2pd's SAM does not send",
			"Set default-port = true for a proxy, or port = 0 for any service. Or visit through Java I2P"},
	}},
}

// timeoutOf returns the Limit of a check.
func timeoutOf(check string) time.Duration {
	for _, c := range Table {
		if c.Name == check {
			return c.Limit
		}
	}
	panic("doctor: no check " + check + " in the table")
}
