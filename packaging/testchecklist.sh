# shellcheck shell=bash
# The checklist of CHANGELOG.md, on the machines of testedge.sh, which reads this file. A cluster with the last release
# serves a proxy, a private site, a plugin with SQLite and the board. It is restarted, and then upgraded by the
# checklist's commands, while visitors read and write. Run it with "make test-checklist".
#
# shellcheck disable=SC2154 # testboot.sh sets here and tmp, testedge.sh machines, and testboard.sh posters

old_release=0.12
sites=(blog club app board)
needed_steps='3 4 5 7 18 19 20 29' # that config check must name for these sites
usual_pause=15                     # seconds, which docs/upgrading.md promises for a restart
pause_tolerance=5                  # seconds, since a reader takes that long to give up a request

# build_old_plugins runs outside, after build_package has unpacked the last release.
build_old_plugins() {
	local tree=$tmp/release-$old_release flags=(-trimpath -buildvcs=false -gcflags=all=-dwarf=false)
	command -v patroni >/dev/null || fail "no Patroni: run .ci/install release"
	cp -r "$here/../test/notesplugin" "$tree/test/"
	CGO_ENABLED=0 nice go -C "$tree" build "${flags[@]}" -o "$tmp/packages/notes" ./test/notesplugin
	CGO_ENABLED=0 nice go -C "$tree/examples/board" build "${flags[@]}" -o "$tmp/packages/board"
}

# The functions below run on a machine.

# define_sites adds to the site of the setup, as the last release's manual does.
define_sites() {
	check_out
	install /packages/notes /packages/board /root/
	install -m 600 /dev/stdin /root/board.toml <<<'database = "host=10.0.0.1,10.0.0.2,10.0.0.3 port=5440 target_session_attrs=read-write connect_timeout=2 sslmode=disable user=board password=SECOND"'
	append '[[site]]' 'name = "club"' 'private = "x25519"' 'service = [{ builtin = "proxy", settings = { target = "http://127.0.0.1:8080" } }]'
	append '[[site]]' 'name = "app"' 'one-at-a-time = ["east"]' 'service = [{ path = "notes" }]'
	append '[[site]]' 'name = "board"' 'service = [{ path = "board", settings-file = "board.toml", unmanaged-data = true }]'
}

running_version() { "/proc/$(shows onelease-up@site MainPID)/exe" version | sed -n 's/^onelease //p'; }

has_no_files_of_root() {
	if find /var/lib/onelease -user root | grep .; then fail "these files belong to root"; fi
}

# type_with_passphrase LINE is like type_in, for a command that asks for a new passphrase.
type_with_passphrase() {
	for _ in 1 2; do sleep 3 && echo a passphrase for the backup; done | script --quiet --return --echo never --command "${1#sudo }" /dev/null
}

# The functions below run in the world.

# checklist_commands [STEP] prints the commands of one step, or of all.
checklist_commands() {
	awk -v step="${1:-}" '/^## / { release++ } /^##/ { inside = step == "" || $2 == step "." } release == 1 && inside && sub(/^    /, "")' "$here/../CHANGELOG.md"
}

# take_step MACHINE STEP [LINES] types a step's commands, or those that the address for sed selects.
take_step() {
	local lines line typist
	mapfile -t lines < <(checklist_commands "$2" | sed -n "${3:-}p")
	[ "${#lines[@]}" -gt 0 ] || fail "step $2 has no commands"
	for line in "${lines[@]}"; do
		task "step $2 on $1: $line"
		typist=type_in
		if [[ $line = *'onelease backup'* ]]; then typist=type_with_passphrase; fi
		on "$1" "$typist" "$line" || fail "\"$line\" failed on $1"
		echo "$line" >>"$tmp/typed"
	done
}

steps_in() { sed -n 's/^ *step \([0-9]*\): .*/\1/p' "$1" | xargs; }

start_old_cluster() {
	local name
	dpkg-query --show --showformat '${Package}\n' >"$tmp/result/installed"
	start_world
	on east add_tunnel
	for name in "${machines[@]}"; do
		on "$name" start_i2pd
		on "$name" keep_logs "$name"
		on "$name" install_version "$old_release" >/dev/null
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

	task deploy the sites
	on east define_sites
	on east deploy | tee "$tmp/plan"
	tolerates_a_failure west
}

# keep_reading SITE ADDRESS records the time of each response, until the file "quiet" exists.
keep_reading() {
	until [ -e "$tmp/quiet" ]; do
		if curl -sf --max-time "$pause_tolerance" --noproxy '' --proxy http://127.0.0.1:4454 --output /dev/null "http://$2/"; then
			echo "$SECONDS" >>"$tmp/read-$1"
		fi
		sleep 0.5
	done
}

# start_visitors sets app, board and visitors. The readers share a Destination, which is a client of the private site.
start_visitors() {
	local n club
	app=$(on east address_of app)
	board=$(on east address_of board)
	on east onelease client add alice --site club >"$tmp/client"
	club=$(grep -m 1 -oE '[a-z2-7]{56}\.b32\.i2p' "$tmp/client")
	add_proxies
	printf '%s\n' '[reader]' 'type = httpproxy' 'port = 4454' 'keys = reader.dat' 'inbound.length = 1' 'outbound.length = 1' \
		"$(grep -m 1 -o 'i2cp.leaseSetPrivKey = .*' "$tmp/client")" >>"$tmp/peer-8/tunnels.conf"
	new_visitor

	touch "$tmp/acknowledged" "$tmp/missed" "${sites[@]/#/$tmp/read-}"
	for n in "blog $(on east address_of blog)" "club $club" "app $app" "board $board"; do
		keep_reading "${n% *}" "${n#* }" &
		visitors+=($!)
	done
	write_notes "$app" &
	visitors+=($!)
	for n in "${posters[@]}"; do
		touch "$tmp/acknowledged-$n"
		keep_posting "$n" &
		visitors+=($!)
	done
}

was_read_after() { [ "$(awk -v since="$2" '$1 > since' "$tmp/read-$1" | wc -l)" -ge 3 ]; }

# await_visitors waits until each reader and each writer has been served again.
await_visitors() {
	local site since=$SECONDS
	for site in "${sites[@]}"; do
		until was_read_after "$site" "$since"; do
			[ $((SECONDS - since)) -lt 240 ] || fail "site $site is not served"
			sleep 1
		done
	done
	await_notes
	await_posts 240
}

# downtime SITE SINCE prints the longest time between two responses since then.
downtime() { awk -v since="$2" 'NR > 1 && $1 > since && $1 - last > max { max = $1 - last } { last = $1 } END { print max + 0 }' "$tmp/read-$1"; }

# restart_machines sets restart_downtime, which the upgrade is compared with.
restart_machines() {
	local name site since=$SECONDS
	for name in "${machines[@]}"; do
		task "restart $name"
		on "$name" systemctl restart onelease-up@site
		tolerates_a_failure "$name"
		await_visitors
	done
	for site in "${sites[@]}"; do restart_downtime[$site]=$(downtime "$site" "$since"); done
}

# check_machines takes step 1.
check_machines() {
	local name
	for name in "${machines[@]}"; do
		take_step "$name" 1 | tee "$tmp/steps-$name"
		on "$name" has_no_files_of_root
		[ "$(on "$name" running_version)" = "$old_release" ] || fail "step 1 has restarted $name"
	done
	[ "$(steps_in "$tmp/steps-east")" = "$needed_steps" ] || fail "config check names the steps $(steps_in "$tmp/steps-east") on east, want $needed_steps"
}

upgrade_machines() {
	local name
	task step 3: keep 127.0.0.1 for the private site
	on east sed -i '/name = "club"/,/^service/s/8080" }/8080", unique-local = false }/' /root/sites.toml
	on east deploy

	for name in "${machines[@]}"; do
		take_step "$name" 16
		[ "$(on "$name" running_version)" = 1.0 ] || fail "$name does not run the new version"
		await_visitors
		on "$name" onelease config check /etc/onelease/up-site.toml >"$tmp/steps"
		[ -z "$(steps_in "$tmp/steps")" ] || fail "config check names steps on $name after its upgrade: $(cat "$tmp/steps")"
	done

	tolerates_a_failure west
	take_step west 17
	take_step west 18 1
	on west sed -i -E 's/unmanaged-data = true/&, allow-network = true/' sites.toml
	take_step west 18 2
	take_step west 19
	await_visitors
}

# check_downtimes SINCE
check_downtimes() {
	local site limit slow=()
	for site in "${sites[@]}"; do
		echo "site $site: $(wc -l <"$tmp/read-$site") responses; the longest gap was ${restart_downtime[$site]} s in the restarts, and $(downtime "$site" "$1") s in the upgrade"
		limit=$((restart_downtime[$site] + pause_tolerance))
		if [ "$(downtime "$site" "$1")" -gt $((limit > usual_pause ? limit : usual_pause)) ]; then slow+=("$site"); fi
	done
	[ "${#slow[@]}" = 0 ] || fail "these sites were down for longer than in a restart: ${slow[*]}"
}

check_notes() {
	local page
	serves "$app/check?" ok
	page=$(fetch "$app")
	if lacks_notes "$page" "$tmp/acknowledged"; then fail "these acknowledged notes are lost"; fi
	[ -z "$(sort <<<"$page" | uniq -d)" ] || fail "notes are stored twice: $(sort <<<"$page" | uniq -d)"
	task "all $(wc -l <"$tmp/acknowledged") acknowledged notes are stored"
}

checklist() {
	local name app board since visitors=()
	declare -A restart_downtime
	start_old_cluster
	start_visitors
	await_visitors
	restart_machines

	since=$SECONDS
	check_machines
	upgrade_machines
	touch "$tmp/quiet"
	wait "${visitors[@]}"

	check_notes
	await_database
	check_posts
	check_downtimes "$since"
	for name in "${machines[@]}"; do on "$name" has_no_files_of_root; done
	if checklist_commands | grep -vxFf "$tmp/typed"; then fail "these commands of the checklist were not run"; fi
	echo PASS
}
