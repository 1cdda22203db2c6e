# shellcheck shell=bash
# The Gitea of docs/servers.md with replicate-data, on the machines of testedge.sh, which reads this file. Visitors push
# and comment, while each machine in turn loses power as the holder, and returns. Run it with "make test-replicas".
#
# shellcheck disable=SC2154,SC2034 # testboot.sh and testedge.sh set and read variables

# require_gitea runs outside.
require_gitea() { [ -x /usr/local/bin/gitea ] || fail "no Gitea: run .ci/install release"; }

# The functions below run on a machine.

# safe_holder SITE prints the machine whose loss the site would survive.
safe_holder() { { onelease status --site "$1" --all 2>&1 || true; } | grep -oP 'would survive the loss of \K\w+' | sed -n 1p; }

# check_gitea_files runs on the holder.
check_gitea_files() {
	local result
	onelease plugin exec git -- git -C data/gitea-repositories/admin/notes.git fsck --full --strict --no-dangling || fail "git fsck fails"
	result=$(onelease plugin exec git -- sqlite3 -cmd '.timeout 20000' data/gitea.db 'PRAGMA integrity_check')
	[ "$result" = ok ] || fail "the database is damaged: $result"
}

# The functions below run in the world.

# ext4_disk MACHINE makes a disk that can lose writes, unlike a tmpfs.
ext4_disk() {
	truncate --size 8G "$tmp/image-$1"
	mkfs.ext4 -q -E lazy_journal_init "$tmp/image-$1"
	mount_image "$1"
}

mount_image() { mount -o loop,noinit_itable "$tmp/image-$1" "$tmp/disk-$1"; }

# cut_power MACHINE also discards what the machine has not synced.
cut_power() {
	ip link set "$1" down
	ip link set "$1-vpn" down
	python3 - "$tmp/disk-$1" <<-X
		import fcntl, os, struct, sys
		LOOP_MAJOR, EXT4_IOC_SHUTDOWN, NOLOGFLUSH = 7, 0x8004587D, 2
		disk = os.open(sys.argv[1], os.O_RDONLY)
		if not os.path.ismount(sys.argv[1]) or os.major(os.fstat(disk).st_dev) != LOOP_MAJOR: sys.exit("not a disk of the test")
		fcntl.ioctl(disk, EXT4_IOC_SHUTDOWN, struct.pack("I", NOLOGFLUSH))
	X
	power_off "$1"
	umount "$tmp/disk-$1"
}

restore_power() {
	mount_image "$1"
	power_on "$1"
}

# start_cluster_on_disks leaves machines that boot after a power cut.
start_cluster_on_disks() {
	local name
	make_disk=ext4_disk
	start_cluster
	for name in "${machines[@]}"; do on "$name" systemctl enable --quiet i2pd; done
	sync_disks
}

sync_disks() { sync --file-system "$tmp"/disk-*; }

# await_safe SITE prints the holder, once the site would survive its loss.
await_safe() {
	local end=$((SECONDS + 600))
	until on east safe_holder "$1" | grep .; do
		[ "$SECONDS" -lt "$end" ] || fail "$1 would not survive its holder: $(on east onelease status --site "$1" --all)"
		sleep 1
	done
}

# make_holder SITE MACHINE moves the data unless it is there.
make_holder() {
	local holder
	holder=$(await_safe "$1")
	[ "$holder" = "$2" ] || on "$2" onelease cluster choose "$2" --destination "$1"
	holder=$(await_safe "$1")
	[ "$holder" = "$2" ] || fail "$holder holds the data, want $2"
}

# keep_pushing URL is poster 1. Like the others, it records what is acknowledged, until the file "quiet" exists.
keep_pushing() {
	local number=0
	until [ -e "$tmp/quiet" ]; do
		number=$((number + 1))
		head -c 20000 /dev/urandom >"$tmp/notes/$number"
		visitor_git -C "$tmp/notes" add "$number"
		visitor_git -C "$tmp/notes" commit --quiet --message "$number"

		# Each commit has its own branch, so a later push cannot hide the loss of one.
		if visitor_git -C "$tmp/notes" -c http.proxy=127.0.0.1:4451 -c http.lowSpeedLimit=1 -c http.lowSpeedTime=20 \
			push --quiet "$1/admin/notes.git" "main:push-$number" 2>>"$tmp/result/pushes"; then
			echo "$SECONDS $(visitor_git -C "$tmp/notes" rev-parse HEAD)" >>"$tmp/acknowledged-1"
		fi
		sleep 0.5
	done
}

# keep_commenting N URL is poster N.
keep_commenting() {
	local number=0
	until [ -e "$tmp/quiet" ]; do
		if ask_site "$2/api/v1/repos/admin/notes/issues/1/comments" --proxy "http://127.0.0.1:445$1" --max-time 15 \
			--json "{\"body\": \"comment-$1-$((++number))\"}" >/dev/null 2>>"$tmp/result/comments"; then
			echo "$SECONDS comment-$1-$number" >>"$tmp/acknowledged-$1"
		fi
		sleep 0.5
	done
}

# check_acknowledged URL compares the records with what a visitor gets.
check_acknowledged() {
	local missing
	page_has "$1/api/v1/repos/admin/notes/issues/1/comments" comment-
	grep -oP '"body":"\K[^"]+' "$tmp/fetched" >"$tmp/stored"

	visitor_git clone --quiet --mirror "$1/admin/notes.git" "$tmp/clone" || fail "the visitor cannot clone"
	visitor_git -C "$tmp/clone" fsck --full --strict || fail "the clone is damaged"
	visitor_git -C "$tmp/clone" for-each-ref --format '%(objectname)' >>"$tmp/stored"

	missing=$(cut -d ' ' -f 2 "$tmp"/acknowledged-* | sort | comm -23 - <(sort "$tmp/stored"))
	[ -z "$missing" ] || fail "acknowledged pushes or comments are lost: $missing"
	task "all $(wc -l <"$tmp/acknowledged-1") acknowledged pushes and $(cat "$tmp"/acknowledged-[23] | wc -l) comments are stored"
}

# lose_holder MACHINE keeps the machine off until all posters are served without it.
lose_holder() {
	local since holder
	make_holder code "$1"
	await_posts 300

	since=$SECONDS
	cut_power "$1"
	await_posts 300
	task "$1, the holder, has lost power: the longest pause was $(longest_pause "$since") s"

	restore_power "$1"
	tolerates_a_failure "$1"
	holder=$(await_safe code)
	[ "$holder" != "$1" ] || fail "the data has returned to $1 without need"
	on "$holder" check_gitea_files
	task "$1 is back, and the files on $holder are sound"
}

replicas() {
	local site account name posting=()
	start_cluster_on_disks
	add_proxies

	task deploy Gitea
	save_section west Gitea
	on west append 'replicate-data = true'
	on west deploy
	site=http://$(on west address_of code)
	page_has "$site/" Gitea

	task create a user, a repository and an issue
	name=$(await_safe code)
	on "$name" type_in "$(documented docs/servers.md 'gitea admin user create')" | tee "$tmp/screen"
	account=http://admin:$(grep -oP "password is '\K[^']+" "$tmp/screen")@${site#http://}
	ask_site "$account/api/v1/user/repos" --json '{"name": "notes"}' >/dev/null
	ask_site "$account/api/v1/repos/admin/notes/issues" --json '{"title": "Comments"}' >/dev/null
	visitor_git init --quiet --initial-branch main "$tmp/notes"

	touch "$tmp"/acknowledged-{1,2,3}
	keep_pushing "$account" &
	posting+=($!)
	for name in 2 3; do
		keep_commenting "$name" "$account" &
		posting+=($!)
	done

	for name in "${machines[@]}"; do lose_holder "$name"; done
	touch "$tmp/quiet"
	wait "${posting[@]}"
	check_acknowledged "$site"
	echo PASS
}
