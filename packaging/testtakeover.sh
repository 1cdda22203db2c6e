# shellcheck shell=bash
# A benchmark on the machines of testedge.sh, which reads this file. Three visitors post to the board of testboard.sh,
# and three to a plugin with 1 GB of SQLite and replicate-data. One machine has both the database's primary and the
# plugin when it loses power. Two drains before the replication are the control for later ones.
# Run it with "make bench-takeover"; CUTS is the number of power cuts.
#
# shellcheck disable=SC2154,SC2034 # testboot.sh, testedge.sh and testboard.sh set and read variables

# The functions below run on a machine.

fill_notes() {
	onelease plugin exec notes -- sqlite3 -cmd '.timeout 60000' notes.db \
		'pragma journal_mode = off; insert into ballast select randomblob(1000) from generate_series(1, 1000000)'
}

# The functions below run in the world.

# keep_noting N ADDRESS posts with the patience and the rate of keep_posting.
keep_noting() {
	local number=0
	until [ -e "$tmp/quiet" ]; do
		if ask_site "http://$2/?$1-$((++number))" --proxy "http://127.0.0.1:445$1" --max-time 15 --data '' &>/dev/null; then
			echo "$SECONDS $1-$number" >>"$tmp/acknowledged-$1"
		fi
		sleep 0.5
	done
}

# time_pauses EVENT COMMAND... records the longest pause of each poster from the command on.
time_pauses() {
	local n since pauses=()
	await_posts 240
	since=$SECONDS
	"${@:2}"
	await_posts 240

	for n in "${posters[@]}"; do
		pauses[n]=$(longest_pause "$since" "$n")
		echo "${pauses[n]}" >>"$tmp/pauses/$1, $([ "$n" -le 3 ] && echo PostgreSQL || echo SQLite)"
	done
	task "$1: the pauses were ${pauses[*]:1:3} s with PostgreSQL, and ${pauses[*]:4} s with SQLite; load $(cut -d ' ' -f 1 /proc/loadavg)"
}

report_pauses() {
	local file
	for file in "$tmp"/pauses/*; do
		sort -n "$file" | awk -v name="${file##*/}" '
			{ s[NR] = $1 }
			END { printf "%s: median %g s, at most %d s, in %d samples\n", name, (s[int((NR + 1) / 2)] + s[int(NR / 2) + 1]) / 2, s[NR], NR }'
	done
}

# time_drain EVENT MACHINE
time_drain() {
	time_pauses "$1" on "$2" onelease drain "$2" --wait
	on "$2" await_long "the undrain of $2" onelease undrain "$2"
	tolerates_a_failure "$2"
}

time_stop() {
	time_pauses 'a stop' on "$1" systemctl stop onelease-up@site
	on "$1" systemctl start onelease-up@site
	tolerates_a_failure "$1"
}

time_power_cut() {
	local name
	await_database
	name=$(member Leader)
	make_holder app "$name"
	time_pauses 'a power cut' cut_power "$name"
	restore_power "$name"
	tolerates_a_failure "$name"
}

takeover() {
	local n board app page holder posting=()
	make_disk=ext4_disk
	posters=(1 2 3 4 5 6)
	mkdir "$tmp/pauses"
	start_board
	add_proxies

	task deploy a plugin with 1 GB of SQLite
	on east define_notes <"$here/../bin/notesplugin"
	on east deploy
	app=$(on east address_of app)
	page_has "http://$app/check" ok
	holder=$(on east data_holder app)
	on "$holder" fill_notes

	for n in "${posters[@]}"; do
		touch "$tmp/acknowledged-$n"
		if [ "$n" -le 3 ]; then keep_posting "$n"; else keep_noting "$n" "$app"; fi &
		posting+=($!)
	done
	for n in 1 2; do
		time_drain 'a drain without replication' "$(on east data_holder app)"
	done

	task turn replication on
	on east append 'replicate-data = true'
	on east deploy
	await_safe app
	sync_disks
	time_pauses 'no event' sleep 10
	for ((n = 0; n < ${CUTS:-6}; n++)); do
		time_power_cut
		if ((n % 3 == 0)); then
			time_stop "$(await_safe app)"
			time_drain 'a drain' "$(await_safe app)"
		fi
	done
	touch "$tmp/quiet"
	wait "${posting[@]}"

	report_pauses
	page_has "http://$app/check" ok
	page=$(ask_site "http://$app/")
	if lacks_notes "$page" <(cut -d ' ' -f 2 "$tmp"/acknowledged-[456]); then fail "these acknowledged notes are lost"; fi
	echo PASS
}
