# shellcheck shell=bash
# The commands of docs/plugin-data.md on the machines of testedge.sh, which reads this file. A single machine keeps
# a plugin's data on a volume, makes its nightly backup, and is lost. Run it with "make test-restore".
#
# shellcheck disable=SC2154 # testboot.sh sets here

# Both sites count their visitors in their state directories.
backups=/var/backups/onelease

# build_counter runs outside, and leaves the program beside the repository's other binaries.
build_counter() {
	CGO_ENABLED=0 nice go -C "$here/.." build -trimpath -buildvcs=false -gcflags=all=-dwarf=false -o bin/plugin-counter ./examples/plugin-counter
}

# The functions below run on a machine.

define_counters() {
	install -d -m 700 /root
	install /dev/stdin /root/counter
	append '[[site]]' 'name = "app"' '[[site.service]]' 'name = "notes"' 'path = "counter"'
	append '[[site]]' 'name = "blog"' '[[site.service]]' 'path = "counter"'
}

mount_volume() { mkdir -p /mnt/volume && mount -t tmpfs -o mode=755 volume /mnt/volume; }

install_nightly_job() {
	install -D /dev/stdin /etc/cron.daily/onelease-backup
	(umask 077 && echo 'a passphrase for the backup' >/root/backup-passphrase)
}

# run_nightly_job gives the file the date of the page's examples.
run_nightly_job() {
	/etc/cron.daily/onelease-backup
	cd $backups || exit
	mv site-*.backup site.new && mv site.new site-2027-01-04.backup
}

# The functions below run in the world.

# block_with TEXT prints the block of commands in docs/plugin-data.md that contains the text.
block_with() {
	awk -v RS= -v text="$1" '/^    / && index($0, text) { print; exit }' "$here/../docs/plugin-data.md" | sed 's/^    //' | grep . ||
		fail "docs/plugin-data.md has no commands with \"$1\""
}

# type_block MACHINE COMMANDS runs commands at a terminal, up to the first that fails.
type_block() {
	task "on $1: $2"
	on "$1" type_in "set -e; $2" || fail "these commands failed on $1: $2"
}

# next_count ADDRESS prints the number that a site gives its next visitor.
next_count() {
	local end=$((SECONDS + 240))
	until fetch "$1" | grep -oP 'visitor number \K\d+'; do
		[ "$SECONDS" -lt "$end" ] || fail "$1 serves no page"
		sleep 1
	done
}

# counts_on MACHINE ADDRESS FILE SAVED checks that a site continues after the count SAVED, and stores its count in the file.
counts_on() {
	local count
	count=$(next_count "$2")
	[ "$count" -gt "$4" ] || fail "$2 shows the count $count, want more than the saved $4"
	[ "$(on "$1" cat "$3")" -ge "$count" ] || fail "$3 lacks the count $count"
}

restore() {
	local name app blog app_count blog_count volume_recipe
	start_world
	for name in east north; do
		on "$name" start_i2pd
		follow "$name" 'apt install'
		on "$name" mount_volume
	done
	on east define_counters <"$here/../bin/plugin-counter"
	on east type_in 'sudo onelease setup --definition /root/sites.toml'
	app=$(on east address_of app)
	blog=$(on east address_of blog)
	for _ in 1 2 3 4 5; do
		app_count=$(next_count "$app")
		blog_count=$(next_count "$blog")
	done

	task move the data to a volume
	volume_recipe=$(block_with ReadWritePaths)
	type_block east "$volume_recipe"
	counts_on east "$app" /mnt/volume/notes/count "$app_count"

	task back up, and lose the machine
	block_with '#!/bin/sh' | on east install_nightly_job
	on east run_nightly_job
	on east await "no warning after the example's stops" onelease status --check
	on east tar -c -C / "${backups#/}" root/backup-passphrase | on north tar -xp -C /
	on east lose_everything

	task restore
	type_block north "$(block_with 'setup --restore')"
	type_block north "$volume_recipe"
	new_visitor
	counts_on north "$app" /mnt/volume/notes/count "$app_count"
	counts_on north "$blog" /var/lib/onelease/site/sites/blog/services/counter/data/count "$blog_count"
	on north await "a status without warnings" onelease status --check
	echo PASS
}
