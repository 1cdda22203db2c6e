#!/usr/bin/env bash
# Serves a site from the package's units behind a real i2pd, in Debian's layout and with reservedrange
# on: first on a public address, then behind a NAT with only onelease-edge-address. The units are
# confined, and the edge's address is never configured. The rest of the private network runs in a
# network namespace of its own. Needs root, cgroup v2, nftables, and "make routers".

# shellcheck source=/dev/null
. "$(dirname "$0")/testboot.sh"

peers=(1 2 3 4 5 6 7 8)

world() { ip netns exec world "$@"; }

# private_network prints the settings that keep an i2pd in the test's network.
private_network() {
	printf '%s\n' 'netid = 99' 'ipv6 = false' 'log = file' 'loglevel = warn' 'reseed.threshold = 0' 'reseed.urls = http://127.0.0.1:1/' \
		'addressbook.enabled = false' 'http.enabled = false' 'sam.enabled = false' 'socksproxy.enabled = false' 'upnp.enabled = false' \
		'nettime.enabled = false' 'httpproxy.enabled = false'
}

# seed DIR gives an i2pd the RouterInfos of all peers.
seed() {
	local n
	mkdir -p "$1/netDb/rA"
	for n in "${peers[@]}"; do cp "/srv/info-$n" "$1/netDb/rA/routerInfo-$n.dat"; done
}

# peer N [FLAG...] runs a router of the network. The first four are floodfills.
peer() {
	local n=$1 flags=()
	[ "$n" -gt 4 ] || flags=(--floodfill)
	exec ip netns exec world /opt/i2pd/i2pd --datadir "/srv/peer-$n" --conf /srv/peer.conf --host "45.$n.0.1" --address4 "45.$n.0.1" \
		--port 20000 "${flags[@]}" "${@:2}"
}

start_network() {
	local n pids=()
	ip netns add world
	ip link add eth type veth peer name edge netns world
	ip link set eth up
	world ip link set edge up
	world ip link set lo up
	{ private_network && printf '%s\n' 'nat = false' 'reservedrange = false' 'bandwidth = X'; } >/srv/peer.conf
	for n in "${peers[@]}"; do
		world ip address add "45.$n.0.1/32" dev lo
		mkdir "/srv/peer-$n"
		peer "$n" &
		pids+=($!)
	done
	for n in "${peers[@]}"; do await "the RouterInfo of peer $n" listens "$n"; done
	kill -KILL "${pids[@]}"
	wait "${pids[@]}" 2>/dev/null || true
	for n in "${peers[@]}"; do cp "/srv/peer-$n/router.info" "/srv/info-$n"; done
	for n in "${peers[@]}"; do seed "/srv/peer-$n"; done
	for n in "${peers[@]:0:7}"; do peer "$n" & done
	peer 8 --httpproxy.enabled true --httpproxy.inbound.length 1 --httpproxy.outbound.length 1 &
}

listens() { world ss -Hltn "src 45.$1.0.1:20000" | grep -q . && [ -s "/srv/peer-$1/router.info" ]; }

install_i2pd() {
	echo 'u i2pd - - /var/lib/i2pd' | systemd-sysusers -
	mkdir /etc/i2pd
	cat >/etc/systemd/system/i2pd.service <<-X
		[Service]
		User=i2pd
		UMask=0027
		KillSignal=SIGKILL
		ExecStart=/opt/i2pd/i2pd --datadir /var/lib/i2pd --conf /etc/i2pd/i2pd.conf
	X
}

# start_edge [LINE...] starts a new i2pd with the documented settings, and waits for its RouterInfo.
start_edge() {
	rm -rf /var/lib/i2pd
	{ private_network && printf '%s\n' "$@" && onelease config example i2pd; } >/etc/i2pd/i2pd.conf
	seed /var/lib/i2pd
	ln -s /etc/i2pd/i2pd.conf /var/lib/i2pd/i2pd.conf
	chown -hR i2pd:i2pd /var/lib/i2pd
	chmod 750 /var/lib/i2pd
	systemctl start i2pd
	await "the edge's RouterInfo" test -s /var/lib/i2pd/router.info
}

# site NAME configures a site behind the edge.
site() {
	settings "up-$1" <<-X
		dir = "/var/lib/onelease/$1"
		admin = "unix:/run/onelease/$1.sock"
		drain-limit = "1s"
		own-router = [{ name = "a", edge = "/var/lib/i2pd" }]
		service = [{ builtin = "site", settings = { root = "/srv/www" } }]
	X
}

# serves NAME checks that a visitor gets the page within three minutes.
serves() {
	local b32
	b32=$(onelease key show "/var/lib/onelease/$1/destination.dat" | grep -oE '[a-z2-7]{52}\.b32\.i2p' | head -n 1)
	SECONDS=0
	until ready "$1" >/tmp/status 2>&1 && world curl -sf --max-time 20 --proxy http://127.0.0.1:4444 "http://$b32/" | grep -q 'still here'; do
		[ "$SECONDS" -lt 180 ] || fail "site $1 served no page; its status: $(cat /tmp/status)"
		sleep 1
	done
	echo "site $1 served a page after $SECONDS s"
	onelease doctor --router a=/var/lib/i2pd || fail "doctor rejects the edge of site $1"
}

# connects [UNIT] reports whether a process, in the unit's cgroup if one is given, can connect to a peer.
connects() (
	[ $# = 0 ] || echo "$BASHPID" >"/sys/fs/cgroup$(shows "$1" ControlGroup)/cgroup.procs" || fail "cannot join the cgroup of $1"
	timeout 2 bash -c ': </dev/tcp/45.1.0.1/20000' 2>/dev/null
)

says() { { ready "$1" || true; } | grep -- "$2"; }

inside() {
	install_version 1.0
	install_i2pd
	start_network
	echo '<h1>still here</h1>' >/srv/www/index.html
	local dropins=/etc/systemd/system/onelease-up@.service.d
	mkdir "$dropins" /etc/systemd/system/onelease-up@public.service.d
	site public
	site nat

	ip address add 45.100.0.2/24 dev eth
	world ip address add 45.100.0.1/24 dev edge
	ip route add default via 45.100.0.1
	start_edge 'host = 45.100.0.2' 'nat = false'
	if as onelease config check /etc/onelease/up-public.toml >/tmp/check 2>&1 || ! grep -q "i2pd's group" /tmp/check; then
		fail "without read access, config check printed $(cat /tmp/check), want the fix"
	fi
	ln -s /usr/share/onelease/systemd/{edge,confine}.conf "$dropins"
	printf '[Service]\nIPAddressAllow=45.100.0.2\n' >/etc/systemd/system/onelease-up@public.service.d/allow.conf
	systemctl daemon-reload
	systemctl start onelease-up@public
	serves public
	connects || fail "an unconfined process cannot connect to a peer"
	if connects onelease-up@public; then fail "a process of the confined unit can connect to a peer"; fi
	systemctl stop onelease-up@public i2pd

	# The peers see the edge at the NAT's address, where no port is forwarded.
	ip address flush dev eth
	ip address add 10.0.0.2/24 dev eth
	world ip address add 10.0.0.1/24 dev edge
	ip route add default via 10.0.0.1
	world nft -f - <<-X
		table ip nat {
			chain input { type nat hook input priority 100; ip saddr 10.0.0.2 snat to 45.200.0.2; }
		}
	X
	world ip route add 45.200.0.2 via 10.0.0.2
	start_edge 'port = 21987'
	systemctl start onelease-up@nat
	await "the status names the unit to start" says nat onelease-edge-address
	systemctl enable --now onelease-edge-address
	serves nat
	for route in 'dev edge' 'via 10.0.0.2'; do
		# shellcheck disable=SC2086 # the route is two words
		world ip route replace 192.175.48.201 $route
		if world timeout 2 bash -c 'exec 3<>/dev/tcp/192.175.48.201/21987'; then fail "a neighbour reaches the edge's address $route"; fi
	done
	if world ip neighbour show 192.175.48.201 | grep lladdr; then fail "a neighbour sees the edge's address by ARP"; fi
	systemctl stop onelease-edge-address
	if ip address | grep 192.175.48.201; then fail "the address outlives its unit"; fi
	echo PASS
}

case ${1:-} in
boot) boot ;;
inside) inside ;;
*)
	i2pd=$(printf '%s\n' "${XDG_CACHE_HOME:-$HOME/.cache}"/onelease/routers/i2pd-* | sort -V | tail -n 1)
	[ -x "$i2pd/i2pd" ] || fail "no i2pd: run make routers"
	export i2pd unified=yes
	outside 420 1.0
	;;
esac
