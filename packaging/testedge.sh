#!/usr/bin/env bash
# Runs the commands of docs/setup.md on three machines, each with a systemd of its own and with Debian's
# i2pd, unit and i2pd.conf:
#
#   east    has a public address, and serves the site through a server tunnel
#   west    is behind a NAT
#   north   has a public address and a metered connection, and its unit is confined
#
# They are joined by the "world", a network namespace with the rest of a private I2P network.
# Needs root, cgroup v2, nftables, python3, Chromium, Node, npm and "make routers".
#
# shellcheck disable=SC2154 # testboot.sh sets here, tmp and group
set -euo pipefail

# shellcheck source=/dev/null
. "$(dirname "$0")/testboot.sh"
# shellcheck source=/dev/null
. "$(dirname "$0")/testmonth.sh"
# shellcheck source=/dev/null
. "$(dirname "$0")/testchangeover.sh"
# shellcheck source=/dev/null
. "$(dirname "$0")/testboard.sh"
# shellcheck source=/dev/null
. "$(dirname "$0")/testrestore.sh"
# shellcheck source=/dev/null
. "$(dirname "$0")/testmove.sh"
# shellcheck source=/dev/null
. "$(dirname "$0")/testservers.sh"
# shellcheck source=/dev/null
. "$(dirname "$0")/testreplicas.sh"
# shellcheck source=/dev/null
. "$(dirname "$0")/testtakeover.sh"

peers=(1 2 3 4 5 6 7 8)
machines=(east west north)
declare -A init   # the process of each machine's systemd
declare -A wiring # each machine's number in the VPN, and its network
make_disk=memory_disk

# These flags keep an i2pd in the test's network. With a reseed file, it does not wait for reseed servers.
private=(--netid=99 --reseed.threshold=0 --reseed.file=/nonexistent --reseed.urls=http://127.0.0.1:1/ --addressbook.enabled=false --http.enabled=false
	--sam.enabled=false --socksproxy.enabled=false --upnp.enabled=false --nettime.enabled=false)

# seed DIR gives an i2pd the RouterInfos of all peers.
seed() {
	local n
	mkdir -p "$1/netDb/rA"
	for n in "${peers[@]}"; do cp "$2/info-$n" "$1/netDb/rA/routerInfo-$n.dat"; done
}

# The functions below run on a machine.

inside() { exec sleep infinity; }

# connect NUMBER ADDRESS configures the network, and starts the web server.
connect() {
	ip address add "10.0.0.$1/24" dev vpn
	ip address add "$2.2/24" dev eth
	ip link set vpn up
	ip link set eth up
	ip route add default via "$2.1"
	echo '<h1>still here</h1>' >/srv/www/index.html
	systemd-run --quiet --unit web python3 -m http.server --bind 127.0.0.1 --directory /srv/www 8080
}

# prepare [FLAG...] installs i2pd, and gives it the flags.
prepare() {
	local options
	cp /packages/1.0.deb /srv/onelease_1.0_test.deb

	echo 'u i2pd - - /var/lib/i2pd' | systemd-sysusers -
	mkdir /etc/default
	cp -a /opt/i2pd/etc/i2pd /etc/
	cp -a /opt/i2pd/var/lib/i2pd /var/lib/
	cp /opt/i2pd/usr/lib/systemd/system/i2pd.service /usr/lib/systemd/system/
	ln -sf /opt/i2pd/i2pd /usr/bin/i2pd
	options=$(sed -n 's/^#DAEMON_OPTS="\(.*\)"/\1/p' /opt/i2pd/etc/default/i2pd)
	echo "DAEMON_OPTS=\"$options ${private[*]} --httpproxy.enabled=false $*\"" >/etc/default/i2pd
	seed /var/lib/i2pd /result
	chown -hR i2pd:i2pd /var/lib/i2pd
	chmod 750 /var/lib/i2pd
}

start_i2pd() {
	systemctl daemon-reload
	systemctl start i2pd
	await "the RouterInfo of i2pd" test -s /var/lib/i2pd/router.info
}

add_tunnel() {
	cat >>/etc/i2pd/tunnels.conf <<-X

		[blog]
		type = http
		host = 127.0.0.1
		port = 8080
		inport = 80
		keys = blog.dat
		inbound.length = 2
		outbound.length = 2

		[ssh]
		type = server
		host = 127.0.0.1
		port = 8080
		keys = ssh.dat
	X
}

# hides_address ADDRESS checks the outputs that name the site.
hides_address() {
	onelease doctor --config /etc/onelease/up-site.toml >/tmp/out 2>&1 || fail "doctor finds a fault after the setup: $(cat /tmp/out)"
	onelease setup --yes >>/tmp/out 2>&1
	cat /result/nodes >>/tmp/out
	if grep -F "$1" /tmp/out; then fail "the machine's public address is shown beside the site's"; fi
}

# undo_names_block checks that the undo does not lift a block silently.
undo_names_block() {
	local visitor=aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaq.b32.i2p
	onelease block $visitor --dir /var/lib/onelease/site
	if onelease setup --undo --yes >/tmp/out 2>&1 || ! grep -q -e '--drop blocks' /tmp/out; then fail "undo with a block: $(cat /tmp/out)"; fi
	onelease unblock $visitor --dir /var/lib/onelease/site
}

confine() {
	mkdir /etc/systemd/system/onelease-up@.service.d
	ln -s /usr/share/onelease/systemd/confine.conf /etc/systemd/system/onelease-up@.service.d/
	printf '[Service]\nIPAddressAllow=45.102.0.2 10.0.0.0/24\n' >/etc/systemd/system/onelease-up@.service.d/allow.conf
}

# type_in LINE runs a documented command at a terminal, and answers its question. The machine has no
# sudo and no apt.
type_in() {
	local line=${1#sudo }
	line=${line/#-u onelease/setpriv --reuid onelease --regid onelease --clear-groups}
	line=${line/#apt install/dpkg >/dev/null --force-unsafe-io --install}
	echo y | script --quiet --return --echo never --command "$line" /dev/null
}

# files prints the content, owner and mode of all that setup may change.
files() {
	find /etc/i2pd /etc/onelease /etc/systemd/system ! -type d ! -name '*.before-onelease*' -printf '%p %u:%g %m %l\n' | sort
	find /etc/i2pd /etc/onelease -type f ! -name '*.before-onelease*' -exec sha256sum {} + | sort
}

resumptions() { grep -c 'tunnels-kept=true' /result/nodes || true; }
resumed_after() { [ "$(resumptions)" -gt "$1" ]; }

upgrade() {
	sh /var/lib/dpkg/info/onelease.postinst configure 0
	systemctl restart onelease-up@site
}

crash() { systemctl kill --signal KILL onelease-up@site; }

stop_and_start() { systemctl stop onelease-up@site && systemctl start onelease-up@site; }

# keeps_tunnels checks that the unit's runtime directory carries the tunnels to its next process.
keeps_tunnels() {
	local event before
	for event in upgrade crash stop_and_start; do
		before=$(resumptions)
		"$event"
		await "kept tunnels after the $event" resumed_after "$before"
	done
	[ -n "$(find /run/onelease-up@site -type f)" ] || fail "the unit keeps nothing in its runtime directory"
}

processes() { shows i2pd MainPID && shows onelease-up@site MainPID; }

# checks_before_takeover: setup changes nothing unless confirmed, and restores all if i2pd stays down.
checks_before_takeover() {
	local before code=0
	if onelease doctor --keys /var/lib/i2pd/blog.dat --router a=/var/lib/i2pd >/tmp/out || ! grep -q 'duplicate.*\[blog\]' /tmp/out; then
		fail "doctor misses the tunnel that serves the key: $(cat /tmp/out)"
	fi
	mkdir /etc/systemd/system/i2pd.service.d
	printf '[Service]\nExecStartPre=/bin/sh -c "! grep -q onelease /etc/i2pd/i2pd.conf"\n' >/etc/systemd/system/i2pd.service.d/fail.conf
	systemctl daemon-reload
	before=$(files)
	onelease setup </dev/null >/dev/null 2>&1 || code=$?
	[ "$code" = 2 ] || fail "without a confirmation, setup exits with $code, want 2"
	[ "$(files)" = "$before" ] || fail "without a confirmation, setup changed files"
	if onelease setup --yes >/tmp/out 2>&1 || ! grep -q 'are restored' /tmp/out; then fail "with an i2pd that does not start: $(cat /tmp/out)"; fi
	diff <(echo "$before") <(files) || fail "a failed setup left changes"
	systemctl is-active --quiet i2pd || fail "i2pd is down after a failed setup"
	rm -r /etc/systemd/system/i2pd.service.d
	systemctl daemon-reload
}

# refuses_planted_link checks that i2pd's user cannot choose the file that root edits.
refuses_planted_link() {
	mv /etc/i2pd/tunnels.conf /srv/roots.conf
	ln -s /srv/roots.conf /etc/i2pd/tunnels.conf
	chown -h i2pd /etc/i2pd/tunnels.conf
	if onelease setup --yes >/tmp/out 2>&1 || ! grep -q 'name its target instead' /tmp/out; then fail "with a link of i2pd's user: $(cat /tmp/out)"; fi
	mv /srv/roots.conf /etc/i2pd/tunnels.conf
}

# repeats LINE checks that a command of setup changes nothing the second time.
repeats() {
	local before
	before=$(files && processes)
	type_in "$1" | grep 'Nothing to change' || fail "repeating \"$1\" is not a no-op"
	diff <(echo "$before") <(files && processes) || fail "repeating \"$1\" changed something"
}

# hides FILE checks that the site's process cannot read a file.
hides() {
	if nsenter --target "$(shows onelease-up@site MainPID)" --mount setpriv --reuid onelease --regid i2pd --clear-groups cat "$1" >/dev/null 2>&1; then
		fail "the unit can read $1"
	fi
}

# connects [UNIT] reports whether a process, in the unit's cgroup if one is given, can connect to a peer.
connects() (
	[ $# = 0 ] || echo "$BASHPID" >"/sys/fs/cgroup$(shows "$1" ControlGroup)/cgroup.procs" || fail "cannot join the cgroup of $1"
	timeout 5 bash -c ': </dev/tcp/45.1.0.1/20000' 2>/dev/null
)

is_confined() {
	connects || fail "an unconfined process cannot connect to a peer"
	if connects onelease-up@site; then fail "a process of the confined unit can connect to a peer"; fi
}

sent() { sed -n 's/^ *eth://p' /proc/net/dev | { read -ra fields && echo "${fields[8]}"; }; }

# is_metered KB/S checks that the user i2pd cannot send faster, although it tries to send 20 MB.
is_metered() {
	local before began=$SECONDS bytes limit
	grep -qx "bandwidth = $1" /etc/i2pd/i2pd.conf || fail "setup did not keep the bandwidth limit"
	before=$(sent)
	setpriv --reuid i2pd --regid i2pd --clear-groups python3 -c '
import contextlib, socket
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
for _ in range(20000):
    with contextlib.suppress(PermissionError):
        s.sendto(bytes(1000), ("45.102.0.1", 9))'
	bytes=$(($(sent) - before))
	limit=$(($1 * 1024 * (SECONDS - began + 3))) # the bucket holds a second's worth, and SECONDS is rounded down
	echo "of 20 MB, the metered connection carried $bytes bytes"
	[ "$bytes" -le "$limit" ] || fail "the metered connection carried $bytes bytes, want at most $limit"
}

# The functions below run in the world.

# peer N [FLAG...] runs a router of the network. The first four are floodfills. The last is the visitor, and carries
# no tunnels of others: in so small a network it can be a hop of all the site's leases, which its restart would end.
peer() {
	local n=$1 flags=()
	[ "$n" -gt 4 ] || flags=(--floodfill)
	[ "$n" != "${peers[-1]}" ] || flags=(--notransit)
	exec "$i2pd/i2pd" --datadir "$tmp/peer-$n" --conf "$tmp/peer.conf" --host "45.$n.0.1" --address4 "45.$n.0.1" --port 20000 \
		"${private[@]}" "${flags[@]}" "${@:2}"
}

listens() { ss -Hltn "src 45.$1.0.1:20000" | grep -q . && [ -s "$tmp/peer-$1/router.info" ]; }

# start_network starts the peers, except for the last, which is the visitor.
start_network() {
	local n pids=()
	printf '%s\n' 'log = file' 'nat = false' 'reservedrange = false' 'bandwidth = X' 'httpproxy.enabled = false' >"$tmp/peer.conf"
	for n in "${peers[@]}"; do
		ip address add "45.$n.0.1/32" dev lo
		mkdir "$tmp/peer-$n"
		touch "$tmp/peer-$n/tunnels.conf"
		peer "$n" &
		pids+=($!)
	done
	for n in "${peers[@]}"; do await "the RouterInfo of peer $n" listens "$n"; done
	kill -KILL "${pids[@]}"
	wait "${pids[@]}" 2>/dev/null || true
	for n in "${peers[@]}"; do cp "$tmp/peer-$n/router.info" "$tmp/result/info-$n"; done
	for n in "${peers[@]}"; do seed "$tmp/peer-$n" "$tmp/result"; done
	for n in "${peers[@]:0:7}"; do peer "$n" & done
	new_visitor
}

# new_visitor starts the visitor, or restarts it so that it forgets the site's LeaseSet.
new_visitor() {
	if [ -n "${visitor:-}" ]; then
		kill -KILL "$visitor" || true # i2pd may have crashed
		wait "$visitor" 2>/dev/null || true
	fi
	peer 8 --httpproxy.enabled true --httpproxy.inbound.length 1 --httpproxy.outbound.length 1 &
	visitor=$!
}

# on MACHINE COMMAND... runs a command or a function of this script there, in the directory /srv.
on() (
	echo "$BASHPID" >"$group/$1/system.slice/inside.service/cgroup.procs"
	exec nsenter --target "${init[$1]}" --mount --pid --net --uts --ipc --cgroup \
		env -i -C /srv PATH=/usr/bin:/usr/sbin bash /packaging/testedge.sh call "${@:2}"
)

memory_disk() { mount -t tmpfs tmpfs "$tmp/disk-$1"; }

# start_machine NAME NUMBER ADDRESS [FLAG...] boots a machine at ADDRESS.2, whose i2pd gets the flags.
start_machine() {
	mkdir "$tmp/disk-$1"
	"$make_disk" "$1"
	wiring[$1]="$2 $3"
	boot_machine "$1"
	on "$1" prepare "${@:4}"
}

# boot_machine NAME starts a machine's systemd from its disk, and connects it.
boot_machine() {
	local name=$1 parent number network
	read -r number network <<<"${wiring[$name]}"
	mkdir "$group/$name"
	(
		export disk=$tmp/disk-$name
		echo "$BASHPID" >"$group/$name/cgroup.procs"
		exec unshare --mount --pid --fork --net --cgroup --uts --ipc --kill-child "$0" boot
	) &
	parent=$!
	await "the systemd of $name" test -d "$group/$name/system.slice/inside.service"
	init[$name]=$(pgrep --parent "$parent")
	ip link add "$name" type veth peer name eth netns "${init[$name]}"
	ip link add "$name-vpn" master vpn type veth peer name vpn netns "${init[$name]}"
	ip address add "$network.1/24" dev "$name"
	ip link set "$name" up
	ip link set "$name-vpn" up
	on "$name" connect "$number" "$network"
}

start_machines() {
	ip link add vpn type bridge
	ip link set vpn up
	echo 1 >/proc/sys/net/ipv4/ip_forward
	start_machine east 1 45.100.0 --host=45.100.0.2
	start_machine west 2 192.168.1
	start_machine north 3 45.102.0 --host=45.102.0.2
	# Others see west at the NAT's address, where no port is forwarded.
	nft -f - <<-X
		table ip nat {
			chain input { type nat hook input priority 100; ip saddr 192.168.1.2 snat to 45.200.0.2; }
			chain postrouting { type nat hook postrouting priority 100; ip saddr 192.168.1.2 snat to 45.200.0.2; }
		}
	X
	ip route add 45.200.0.2 via 192.168.1.2
}

# commands PAGE prints the commands and settings of a page.
commands() { sed -n 's/^    //p' "$here/../$1"; }

# documented PAGE PATTERN prints the page's first command that matches, and records it.
documented() { commands "$1" | grep -m 1 -e "$2" | tee -a "$tmp/typed" | grep . || fail "$1 has no command with \"$2\""; }

# follow MACHINE PATTERN types a command of docs/setup.md.
follow() {
	local line
	line=$(documented docs/setup.md "$2")
	echo "--- after $SECONDS s, on $1: $line"
	on "$1" type_in "$line" || fail "\"$line\" failed on $1"
}

# copy_invitation MACHINE ADDRESS stands in for scp.
copy_invitation() {
	documented docs/setup.md "^scp invitation $2:" >/dev/null
	on east cat invitation | on "$1" install -m 600 /dev/stdin invitation
}

# visit checks that a new visitor gets the page within five minutes. One that looks the site up during a
# switch keeps the old LeaseSet for longer than that, and is replaced.
visit() {
	local end=$((SECONDS + 300)) since=$SECONDS
	until curl -sf --max-time 20 --noproxy '' --proxy http://127.0.0.1:4444 "http://$b32/" | grep -q 'still here'; do
		[ "$SECONDS" -lt "$end" ] || fail "the visitor got no page"
		if [ $((SECONDS - since)) -gt 45 ]; then
			new_visitor
			since=$SECONDS
		fi
		sleep 1
	done
	echo "--- after $SECONDS s, the visitor has the page"
}

tolerates_a_failure() {
	local line end=$((SECONDS + 300))
	line=$(documented docs/setup.md 'onelease status')
	until on "$1" type_in "$line" >"$tmp/status" && grep -qE '^Tolerates .*1 more failure' "$tmp/status"; do
		[ "$SECONDS" -lt "$end" ] || fail "the cluster tolerates no failure: $(cat "$tmp/status")"
		sleep 2
	done
}

address_is_hidden() {
	local route port link
	link=$(on west link_address)
	[ -n "$link" ] || fail "west has no link address"
	port=$(on west sed -n 's/^port = \([0-9]*\) .*/\1/p' /etc/i2pd/i2pd.conf)
	for route in 'dev west' 'via 192.168.1.2'; do
		# shellcheck disable=SC2086 # the route is two words
		ip route replace "$link" $route
		if timeout 2 bash -c "exec 3<>/dev/tcp/$link/$port"; then fail "a neighbour reaches the edge's address $route"; fi
	done
	if ip neighbour show "$link" | grep lladdr; then fail "a neighbour sees the edge's address by ARP"; fi
}

# install_browser_scripts runs outside, where npm has a network.
install_browser_scripts() {
	command -v chromium >/dev/null || fail "no Chromium: run .ci/install release"
	cp -r "$here/../test/page" "$tmp/page"
	npm ci --prefix "$tmp/page" --ignore-scripts --no-audit --no-fund --prefer-offline --loglevel error
}

# page_agrees MACHINE opens the status page in a browser, and compares it with the status. The browser joins the
# machine's network, which stands in for the SSH tunnel.
page_agrees() {
	local name
	on "$1" cat /etc/onelease/admin.token |
		nsenter --target "${init[$1]}" --net node "$tmp/page/setup.mjs" "$(command -v chromium)" http://127.0.0.1:7680/ >"$tmp/shown" || return
	on "$1" onelease status >"$tmp/status" || return
	cat "$tmp/shown" "$tmp/status"

	name=$(awk '/\(this machine\)/ { print $1 }' "$tmp/status")
	grep -qxF "title: Machine $name" "$tmp/shown" &&
		grep -qx 'leader: Leader: ..*' "$tmp/shown" &&
		grep -qxE 'verdict: (All is well|Serving, but .*)' "$tmp/shown" &&
		grep -qxF "Verdict      $(sed -n 's/^verdict: //p' "$tmp/shown")" "$tmp/status"
}

# opens_page MACHINE tries again, since the verdict can change between the page and the status.
opens_page() {
	for _ in 1 2 3; do
		if page_agrees "$1" >"$tmp/compared" 2>&1; then
			echo "--- after $SECONDS s, the page of $1 shows:" && cat "$tmp/shown"
			return
		fi
	done
	fail "the status page of $1: $(cat "$tmp/compared")"
}

i2pd_files() { on "$1" files | grep -v '/etc/onelease'; }

start_world() {
	mount --make-rprivate /
	mount -t proc proc /proc
	ip link set lo up
	start_network
	start_machines
}

# start_cluster sets up all three machines, with the site of east's tunnel.
start_cluster() {
	local name
	start_world
	on east add_tunnel
	for name in "${machines[@]}"; do
		on "$name" start_i2pd
		follow "$name" 'apt install'
	done
	on east await "the tunnels' keys" test -s /var/lib/i2pd/blog.dat -a -s /var/lib/i2pd/ssh.dat
	follow east 'setup --cluster 10.0.0.1'
	follow east 'setup --invite'
	copy_invitation west 10.0.0.2
	copy_invitation north 10.0.0.3
	follow west 'setup --cluster 10.0.0.2'
	follow north 'setup --cluster 10.0.0.3'
	tolerates_a_failure east
}

world() {
	local name limit
	declare -A original
	start_world
	on east add_tunnel
	on north confine
	limit=$(documented docs/edges.md '^bandwidth = ')
	on north sed -i "1i $limit" /etc/i2pd/i2pd.conf
	on north type_in "$(documented docs/edges.md '^sudo nft')"
	for name in "${machines[@]}"; do
		on "$name" start_i2pd
		follow "$name" 'apt install'
	done
	on east await "the tunnels' keys" test -s /var/lib/i2pd/blog.dat -a -s /var/lib/i2pd/ssh.dat
	on east checks_before_takeover
	on east refuses_planted_link
	for name in "${machines[@]}"; do original[$name]=$(i2pd_files "$name"); done
	b32=$(on east onelease key show /var/lib/i2pd/blog.dat | grep -oE '[a-z2-7]{52}\.b32\.i2p' | head -n 1)

	follow east 'setup --cluster 10.0.0.1'
	visit
	on east keeps_tunnels
	visit
	follow east 'setup --invite'
	[ "$(on east stat -c %a invitation)" = 600 ] || fail "others can read the invitation"
	copy_invitation west 10.0.0.2
	copy_invitation north 10.0.0.3
	follow west 'setup --cluster 10.0.0.2'
	follow north 'setup --cluster 10.0.0.3'
	tolerates_a_failure west
	visit
	opens_page west

	on west onelease doctor --quick --visit >"$tmp/doctor" || fail "the doctor fails on a joined machine: $(cat "$tmp/doctor")"
	grep 'answered in .* with status 200' "$tmp/doctor" || fail "no lease answered: $(cat "$tmp/doctor")"
	if on east dpkg --remove onelease; then fail "the package can be removed while it serves a site"; fi

	on east repeats "$(documented docs/setup.md 'setup --cluster 10.0.0.1')"
	on west repeats "$(documented docs/setup.md 'setup --cluster 10.0.0.2')"
	on east hides /var/lib/i2pd/blog.dat
	on east hides /var/lib/i2pd/router.keys
	on east hides_address 45.100.0.2
	on east grep -qxF '[ssh]' /etc/i2pd/tunnels.conf || fail "the SSH tunnel has left i2pd"
	on east undo_names_block
	on west test ! -e /etc/onelease/token || fail "the token outlives the join"
	on north is_confined
	on north is_metered "${limit##* }"
	address_is_hidden
	on west has_secret_address
	on east has_resources

	if on east onelease setup --undo --yes; then fail "setup returns the site to i2pd while other machines serve it"; fi
	for name in north west east; do
		follow "$name" 'setup --undo'
		diff <(echo "${original[$name]}") <(i2pd_files "$name") || fail "the undo left changes on $name"
	done
	[ -z "$(on west link_address)" ] || fail "the address outlives the undo"
	new_visitor
	visit

	if commands docs/setup.md | grep -vxFf "$tmp/typed"; then fail "these commands of docs/setup.md were not run"; fi
	if commands README.md | grep '^sudo' | sed 's/  *#.*//' | grep -vxFf "$tmp/typed"; then fail "these commands of README.md were not run"; fi
	echo PASS
}

case ${1:-} in
boot) boot ;;
inside) inside ;;
call) "${@:2}" ;;
world | month | changeover | board | restore | move | servers | replicas | takeover) "$1" >>"$tmp/result/log" 2>&1 ;;
*)
	# The cache may also have builds without Debian's unit and settings.
	i2pd=$(printf '%s\n' "${XDG_CACHE_HOME:-$HOME/.cache}"/onelease/routers/i2pd-*/etc/default/i2pd | sort -V | tail -n 1)
	i2pd=${i2pd%/etc/default/i2pd}
	[ -x "$i2pd/i2pd" ] || fail "no i2pd: run make routers"
	export i2pd unified=yes first=${SCENARIO:-world}
	if [ "$first" = board ]; then build_board; fi
	if [ "$first" = restore ]; then build_counter; fi
	if [ "$first" = move ]; then build_notes; fi
	if [ "$first" = servers ]; then require_servers; fi
	if [ "$first" = replicas ]; then require_gitea; fi
	if [ "$first" = world ]; then
		# shellcheck disable=SC2317 # outside calls it
		build_extras() { install_browser_scripts; }
	fi
	versions=(1.0)
	if [ "$first" = changeover ]; then versions+=(release-0.6 release-0.7); fi
	seconds=1200
	if [ "$first" = takeover ]; then
		build_board
		build_notes
		seconds=3600
	fi
	outside "$seconds" "${versions[@]}"
	;;
esac
