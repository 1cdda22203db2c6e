# shellcheck shell=bash
# A site with a SQLite database on the machines of testedge.sh, which reads this file. Each machine is drained and
# rebooted while a visitor writes. Then all are lost, and one backup is restored. Run it with "make test-move".
#
# shellcheck disable=SC2154 # testboot.sh sets here and tmp, and testedge.sh machines

# build_notes runs outside, and leaves the program beside the repository's other binaries.
build_notes() {
	CGO_ENABLED=0 nice go -C "$here/.." build -trimpath -buildvcs=false -gcflags=all=-dwarf=false -o bin/notesplugin ./test/notesplugin
}

# The functions below run on a machine.

define_notes() {
	check_out
	install /dev/stdin /root/notes
	append '[[site]]' 'name = "app"' '[[site.service]]' 'path = "notes"'
}

# data_holder SITE prints the machine that serves it.
data_holder() { { onelease status --site "$1" || true; } | grep -oP '\w+(?= serves alone, since)' | sed -n 1p; }

# The functions below run in the world.

# lacks_notes PAGE FILE prints the notes in the file that the page lacks, and fails if there are none.
lacks_notes() { grep -vxFf <(echo "$1") "$2"; }

# write_notes ADDRESS posts until the file "quiet" exists. It records each note that is acknowledged, and any that a
# later page lacks.
write_notes() {
	local n=0 page
	until [ -e "$tmp/quiet" ]; do
		n=$((n + 1))
		if page=$(curl -sf --max-time 20 --noproxy '' --proxy http://127.0.0.1:4444 --data '' "http://$1/?note-$n") && grep -qx "note-$n" <<<"$page"; then
			lacks_notes "$page" "$tmp/acknowledged" >>"$tmp/missed" || true
			echo "note-$n" >>"$tmp/acknowledged"
		fi
		sleep 0.5
	done
}

# await_notes waits for five more acknowledged notes.
await_notes() {
	local enough=$(($(wc -l <"$tmp/acknowledged") + 5)) end=$((SECONDS + 240))
	until [ "$(wc -l <"$tmp/acknowledged")" -ge "$enough" ]; do
		[ "$SECONDS" -lt "$end" ] || fail "the visitor cannot write"
		sleep 1
	done
	[ ! -s "$tmp/missed" ] || fail "pages lacked these notes: $(sort -u "$tmp/missed")"
}

# drain_and_reboot MACHINE OTHER keeps the machine off until the site has taken writes without it.
drain_and_reboot() {
	task "drain and reboot $1, while $(on "$2" data_holder app) has the data"
	on "$1" onelease drain "$1" --wait
	on "$1" systemctl stop onelease-up@site
	power_off "$1"
	await_notes
	power_on "$1"
	on "$2" await_long "the undrain of $1" onelease undrain "$1"
	tolerates_a_failure "$1"
	await_notes
}

move() {
	local name app writer page
	start_cluster

	task deploy a plugin with SQLite
	on east define_notes <"$here/../bin/notesplugin"
	on east deploy
	app=$(on east address_of app)
	touch "$tmp/acknowledged" "$tmp/missed"
	write_notes "$app" &
	writer=$!
	await_notes

	for name in "${machines[@]}"; do
		on "$name" onelease cluster choose "$name" --destination app
		drain_and_reboot "$name" "$([ "$name" = east ] && echo west || echo east)"
	done

	task back up on a machine without the data, and lose all three
	on north sh -c 'umask 077; echo a passphrase for the backup >passphrase'
	cp "$tmp/acknowledged" "$tmp/saved"
	on north onelease backup site.backup --passphrase-file passphrase
	await_notes
	touch "$tmp/quiet"
	wait "$writer"
	for name in "${machines[@]}"; do on "$name" lose_everything; done

	task restore
	on north type_in 'sudo onelease setup --restore site.backup --passphrase-file passphrase --cluster 10.0.0.3:7660'
	new_visitor
	serves "$app/check?" ok
	page=$(fetch "$app")
	if lacks_notes "$page" "$tmp/saved"; then fail "the restored site lacks these notes"; fi
	task "all $(wc -l <"$tmp/saved") notes from before the backup are served"
	echo PASS
}
