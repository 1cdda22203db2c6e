# shellcheck shell=bash
# The commands of docs/replicated-database.md, on the machines of testedge.sh, which reads this file. Each
# machine then loses power and returns, while three visitors post. Run it with "make test-board".
#
# shellcheck disable=SC2154 # testboot.sh sets here, tmp and group, and testedge.sh init and machines

recipe=docs/replicated-database.md
posters=(1 2 3)
max_pause=60 # seconds between two acknowledged posts of a visitor

# build_board runs outside, and leaves the program beside the repository's other binaries.
build_board() {
	command -v patroni >/dev/null || fail "no Patroni: run .ci/install release"
	CGO_ENABLED=0 nice go -C "$here/../examples/board" build -trimpath -buildvcs=false -gcflags=all=-dwarf=false -o ../../bin/board
}

# The functions below run on a machine.

# apt stands in for "apt install PACKAGE...". The programs are in the host's /usr, so only the effects of
# the packages' scripts are missing. Those start an etcd that is alone, which the recipe must replace.
apt() {
	local package
	for package in "${@:2}"; do
		grep -qxF "$package" /result/installed || fail "the package $package is not installed: run .ci/install release"
	done
	install -d /etc/patroni
	install -d -o etcd -g etcd -m 700 /var/lib/etcd
	install -d -o postgres -g postgres /var/lib/postgresql
	ln -s ../run /var/run 2>/dev/null || true
	systemd-tmpfiles --create postgresql-common.conf
	systemctl enable --quiet --now etcd patroni
}

# run_block SCRIPT runs commands of the page at a terminal, and answers their question.
run_block() {
	{ declare -f apt fail && echo "$1"; } >/run/block
	type_in 'bash -e /run/block'
}

# start_enabled starts the units that a boot would.
start_enabled() {
	local units=(/etc/systemd/system/multi-user.target.wants/*)
	systemctl start --no-block "${units[@]##*/}"
}

keep_logs() {
	local unit
	for unit in etcd patroni; do
		mkdir -p "/etc/systemd/system/$unit.service.d"
		printf '[Service]\nStandardOutput=append:/result/%s\n' "$unit-$1" >"/etc/systemd/system/$unit.service.d/log.conf"
	done
}

query() { setpriv --reuid postgres --regid postgres --clear-groups psql --no-psqlrc --no-align --tuples-only --port 5440 --command "$1" board; }

# stall_replication keeps the primary's changes from its standbys, but lets the boards reach it.
stall_replication() {
	local ports
	ports=$(query "SELECT string_agg(client_port::text, ',') FROM pg_stat_replication")
	nft "add table ip stall; add chain ip stall out { type filter hook output priority 0; }; add rule ip stall out tcp sport 5440 tcp dport { $ports } drop"
}

# write_much writes 300 MB, and lets PostgreSQL recycle the log that it does not have to keep.
write_much() {
	query 'CREATE TABLE ballast (v text); ALTER TABLE ballast ALTER v SET STORAGE EXTERNAL'
	for _ in 1 2 3; do
		query "INSERT INTO ballast SELECT repeat('x', 1000000) FROM generate_series(1, 100)"
		query CHECKPOINT
	done
	query 'DROP TABLE ballast'
}

# wipe_database removes all that the page has created.
wipe_database() {
	systemctl disable --quiet etcd patroni
	rm -rf /var/lib/etcd/* /var/lib/postgresql/board /etc/patroni/* /etc/systemd/system/{etcd,patroni}.service.d/retry.conf
	: >/etc/default/etcd
}

# The functions below run in the world.

# block N prints the page's Nth block of commands.
block() { awk -v want="$1" '/^    / { if (!inside) n++; inside = 1; if (n == want) print substr($0, 5); next } { inside = 0 }' "$here/../$recipe"; }

# follow_block MACHINE N... runs blocks after the first, which gets the machine's name and address.
follow_block() {
	local variables n
	variables=$(block 1 | sed "s/^name=east address=10.0.0.1\$/name=$1 address=10.0.0.${wiring[$1]%% *}/")
	on "$1" run_block "$variables"$'\n'"$(for n in "${@:2}"; do block "$n"; done)"
}

# member ROLE prints the machine that had the role when the database was last complete.
member() { sed -n "s/^| \([a-z]*\) .*| $1 *| \(running\|streaming\) .*/\1/p" "$tmp/members" | grep .; }

# Patroni also calls a replica "running" that cannot catch up.
database_is_complete() {
	follow_block east 4 >"$tmp/members" && member Leader && member 'Sync Standby' && member Replica || return
	[ "$(on "$(member Leader)" query "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'")" = 2 ]
}

await_database() {
	local end=$((SECONDS + 180))
	until database_is_complete >/dev/null; do
		[ "$SECONDS" -lt "$end" ] || fail "the database lacks a member: $(cat "$tmp/members")"
		sleep 3
	done
}

# power_off MACHINE cuts the cables before it kills the processes, so that no connection is reset.
power_off() {
	ip link delete "$1"
	ip link delete "$1-vpn"
	kill -KILL "${init[$1]}"
	await "the end of the processes of $1" find "$group/$1" -depth -type d -exec rmdir {} +
}

# power_on MACHINE [FUNCTION] calls the function on the machine before its units start.
power_on() {
	boot_machine "$1"
	if [ "$1" = west ]; then ip route add 45.200.0.2 via 192.168.1.2; fi
	if [ $# -gt 1 ]; then on "$1" "$2"; fi
	on "$1" start_enabled
}

# add_proxies gives each poster a Destination of its own. In such a small network their router would
# often build its tunnels through the edges, and lose them with a machine.
add_proxies() {
	local n
	for n in "${posters[@]}"; do
		printf '%s\n' "[poster$n]" 'type = httpproxy' "port = 445$n" "keys = poster$n.dat" 'inbound.length = 1' 'outbound.length = 1'
	done >"$tmp/peer-8/tunnels.conf"
	nft 'add table ip posters; add chain ip posters edges { type filter hook output priority 0; }'
	nft 'add rule ip posters edges ip saddr 45.8.0.1 ip daddr { 45.100.0.2, 45.102.0.2, 45.200.0.2, 192.168.1.2 } reject'
	new_visitor
}

# request N PATH [FLAG...] prints the status of poster N's request, and keeps the page.
request() {
	curl -s --max-time 15 --noproxy '' --proxy "http://127.0.0.1:445$1" --cookie "$tmp/cookies-$1" --cookie-jar "$tmp/cookies-$1" \
		--output "$tmp/page-$1" --write-out '%{http_code}' "${@:3}" "http://$board$2" || true
}

# log_in N prints the token for the forms.
log_in() {
	until [ "$(request "$1" /login --data "name=poster$1&password=a-long-password")" = 303 ]; do sleep 1; done
	until [ "$(request "$1" /)" = 200 ]; do sleep 1; done
	sed -n 's/.*name="csrf" value="\([^"]*\)".*/\1/p' "$tmp/page-$1" | sed -n 1p
}

# keep_posting N logs in once, and repeats each post until it is acknowledged. It records the time and the
# text of those, until the file "quiet" exists.
keep_posting() {
	local csrf number=0 status
	csrf=$(log_in "$1")
	until [ -e "$tmp/quiet" ]; do
		status=$(request "$1" /posts --data "csrf=$csrf&key=$number&body=$1-$number")
		case $status in
		303) echo "$SECONDS $1-$((number++))" >>"$tmp/acknowledged-$1" ;;
		4*) echo "poster $1 got status $status: $(cat "$tmp/page-$1")" >>"$tmp/refusals" ;;
		esac
		sleep 0.5
	done
}

# await_posts LIMIT waits until each poster has three more acknowledgements.
await_posts() {
	local n since=$SECONDS
	for n in "${posters[@]}"; do
		until [ "$(awk -v since="$since" '$1 > since' "$tmp/acknowledged-$n" | wc -l)" -ge 3 ]; do
			[ ! -s "$tmp/refusals" ] || fail "$(head -n 1 "$tmp/refusals")"
			[ $((SECONDS - since)) -lt "$1" ] || fail "poster $n cannot post for $1 s"
			sleep 1
		done
	done
}

# longest_pause SINCE [N] prints the longest time that a poster, or poster N, has waited for an acknowledgement since then.
longest_pause() {
	awk -v since="$1" 'FNR > 1 && $1 > since && $1 - last > max { max = $1 - last } { last = $1 } END { print max + 0 }' "$tmp"/acknowledged-*"${2:-}"
}

# write_without MACHINE writes much once Patroni has dropped the slot that kept the log for that replica.
write_without() {
	local primary end=$((SECONDS + 120))
	primary=$(member Leader)
	until [ "$(on "$primary" query "SELECT count(*) FROM pg_replication_slots WHERE slot_name = '$1'")" = 0 ]; do
		[ "$SECONDS" -lt "$end" ] || fail "the primary keeps the slot of $1"
		sleep 2
	done
	on "$primary" write_much >/dev/null
	task "300 MB are written without $1"
}

# replace_north gives north an empty database, and then copies it once more.
replace_north() {
	power_off north
	await_posts $((2 * max_pause))
	follow_block east 7 || fail "the commands for etcd's members failed"
	power_on north wipe_database
	follow_block north 8 2 3 || fail "the database's commands failed on the new machine"
	await_database
	[ "$(on north etcdctl member list | grep -c ', started,')" = 3 ] || fail "etcd lacks a member"
	task "north is replaced"

	follow_block east 6 || fail "reinit failed"
	await_database
	tolerates_a_failure north
	await_posts $((2 * max_pause))
	task "north has copied the database again"
}

# lose ROLE takes the power from the machine with that role, until all posters are served without it.
lose() {
	local name since=$SECONDS
	name=$(member "$1")
	if [ "$1" = Leader ]; then
		on "$name" stall_replication
		sleep 3 # an asynchronous primary would now acknowledge posts that only it has
	fi
	power_off "$name"
	await_posts $((2 * max_pause))
	task "$name, the database's $1, has lost power: the longest pause was $(longest_pause "$since") s"
	if [ "$1" = Replica ]; then write_without "$name"; fi
	since=$SECONDS
	power_on "$name"
	await_database
	tolerates_a_failure "$name"
	await_posts $((2 * max_pause))
	task "$name is back: the longest pause was $(longest_pause "$since") s"
	echo "$name" >>"$tmp/lost"
}

# lose_each begins with the primary, and goes on until each role and each machine has had a turn.
lose_each() {
	local role name
	for role in Leader 'Sync Standby' Replica; do lose "$role"; done
	for name in "${machines[@]}"; do
		for role in Leader 'Sync Standby' Replica; do
			if [ "$(member "$role")" = "$name" ] && ! grep -qx "$name" "$tmp/lost"; then lose "$role"; fi
		done
	done
}

check_posts() {
	local missing
	[ ! -s "$tmp/refusals" ] || fail "$(head -n 1 "$tmp/refusals")"
	on "$(member Leader)" query 'SELECT body FROM posts' | sort >"$tmp/stored"
	missing=$(cut -d ' ' -f 2 "$tmp"/acknowledged-* | sort | comm -23 - "$tmp/stored")
	[ -z "$missing" ] || fail "acknowledged posts are lost: $missing"
	[ -z "$(uniq -d "$tmp/stored")" ] || fail "posts are stored twice: $(uniq -d "$tmp/stored")"
	[ "$(longest_pause 0)" -le "$max_pause" ] || fail "a visitor could not post for $(longest_pause 0) s, want at most $max_pause"
	task "all $(cat "$tmp"/acknowledged-* | wc -l) acknowledged posts are stored"
}

# start_board sets up the machines and the database, and sets board to the site's address.
start_board() {
	local name
	dpkg-query --show --showformat '${Package}\n' >"$tmp/result/installed"
	start_world
	on east add_tunnel
	for name in "${machines[@]}"; do
		on "$name" start_i2pd
		on "$name" systemctl enable --quiet i2pd
		on "$name" keep_logs "$name"
		follow "$name" 'apt install'
	done
	on east await "the tunnels' keys" test -s /var/lib/i2pd/blog.dat -a -s /var/lib/i2pd/ssh.dat
	follow east 'setup --cluster 10.0.0.1'
	follow east 'setup --invite'
	copy_invitation west 10.0.0.2
	copy_invitation north 10.0.0.3
	follow west 'setup --cluster 10.0.0.2'
	follow north 'setup --cluster 10.0.0.3'

	task start the database
	for name in "${machines[@]}"; do follow_block "$name" 2 || fail "the database's commands failed on $name"; done
	for name in "${machines[@]}"; do follow_block "$name" 3 || fail "Patroni does not start on $name"; done
	await_database
	tolerates_a_failure west

	task deploy the board
	on east install /dev/stdin board <"$here/../bin/board"
	follow_block east 5 | tee "$tmp/plan" || fail "the board's commands failed"
	if grep -q SECOND "$tmp/plan" "$tmp/result/nodes"; then fail "the plan or the log shows the database's password"; fi
	board=$(on east address_of board)
	tolerates_a_failure west
}

board() {
	local n board posting=()
	[ -z "$(block 9)" ] || fail "$recipe has commands that this test does not run"
	start_board
	add_proxies
	for n in "${posters[@]}"; do
		touch "$tmp/acknowledged-$n"
		keep_posting "$n" &
		posting+=($!)
	done
	await_posts 240

	replace_north
	lose_each
	touch "$tmp/quiet"
	wait "${posting[@]}"
	check_posts
	echo PASS
}
