# shellcheck shell=bash
# The examples of docs/servers.md on the machines of testedge.sh, which reads this file. A visitor pushes to Gitea and
# clones, before and after a release, a drain and a restore. Then the PHP application is deployed, and its unit is
# stopped. Run it with "make test-servers".
#
# shellcheck disable=SC2154 # testboot.sh sets here and tmp, and testedge.sh machines

# The machines share the host's /usr. The packages of the PHP application also have these files.
php_files=(etc/alternatives/php etc/dokuwiki etc/nginx etc/php var/lib/dokuwiki)

# require_servers runs outside.
require_servers() {
	local file
	for file in usr/local/bin/gitea "${php_files[@]}"; do
		[ -e "/$file" ] || fail "no /$file: run .ci/install release"
	done
}

# The functions below run on a machine.

# save FILE stores its input in the operator's directory. It adds to the definition, which lists all sites.
save() {
	if [ "$1" = sites.toml ]; then cat >>/root/sites.toml; else install -D -m 644 /dev/stdin "/root/$1"; fi
}

type_at_home() { cd /root && type_in "$1"; }

# tool_is_like_server SERVICE checks what root's command gets in the unit: its user, confinement, pipes and exit code.
tool_is_like_server() {
	local key=/var/lib/onelease/site/node.key output code=0
	as test -r $key || fail "the unit's user cannot read $key"
	output=$(echo input | onelease plugin exec "$1" -- sh -c "
		cat /dev/stdin >/dev/stdout
		id -un >/dev/stderr
		cat $key 2>/dev/null | wc -c
		exit 7" 2>&1) || code=$?
	[ "$output $code" = $'input\nonelease\n0 7' ] || fail "the tool exits with $code, and prints: $output"
}

# reload_replaces SERVICE PROGRAM checks that Onelease itself ends a daemon, where systemd does not help.
reload_replaces() {
	local before
	before=$(pgrep --uid onelease "$2") || fail "$2 does not run"
	onelease plugin reload "$1"
	if pgrep --uid onelease "$2" | grep -xF "$before"; then fail "these processes of $2 outlive a release"; fi
}

# stop_ends PROGRAM checks that the unit has the program, and that no process outlives its stop.
stop_ends() {
	pgrep --uid onelease "$1" >/dev/null || fail "$1 does not run"
	systemctl stop onelease-up@site
	if systemctl is-failed onelease-up@site >/dev/null; then fail "the unit's stop has failed"; fi
	if pgrep --list-full --uid onelease; then fail "these processes outlive the unit"; fi
}

fpm_exits() { grep -ac 'NOTICE: exiting, bye-bye' /result/nodes || true; }

# The functions below run in the world.

section_of() { sed -n "/^## $1\$/,/^## /p" "$here/../docs/servers.md"; }

# save_section MACHINE HEADING saves the files of a section.
save_section() {
	local section file
	section=$(section_of "$2")
	on "$1" check_out

	# shellcheck disable=SC2016 # the backquotes are Markdown
	grep -oP 'Save this as `\K[^`]+' <<<"$section" | while read -r file; do
		awk -v title="Save this as \`$file\`:" 'index($0, title) { found = 1 } found && /^```/ { if (inside++) exit; next } inside' <<<"$section" |
			on "$1" save "$file"
	done
}

# follow_section MACHINE HEADING also types its commands. The file "screen" gets the output of the last one.
follow_section() {
	local line lines holder
	save_section "$1" "$2"

	mapfile -t lines < <(awk '/^```/ { inside = !inside } !inside && sub(/^    /, "")' <(section_of "$2"))
	[ "${#lines[@]}" -gt 0 ] || fail "docs/servers.md has no commands under \"$2\""
	for line in "${lines[@]}"; do
		type_on "$1" "$line" && continue

		# Any machine may get the data of a new site.
		holder=$(grep -oP 'machine \K\w+(?= has the live copy: run the command there)' "$tmp/screen") || fail "\"$line\" failed on $1"
		type_on "$holder" "$line" || fail "\"$line\" failed on $holder"
	done
}

type_on() {
	task "on $1: $2"
	on "$1" type_at_home "$2" | tee "$tmp/screen"
}

# ask_site URL [FLAG...] is a visitor's request.
ask_site() { curl -sSf --max-time 60 --noproxy '' --proxy http://127.0.0.1:4444 "$@"; }

# page_has URL TEXT waits for a page that contains the text.
page_has() {
	local end=$((SECONDS + 240))
	until ask_site "$1" >"$tmp/fetched" 2>&1 && grep -qF "$2" "$tmp/fetched"; do
		[ "$SECONDS" -lt "$end" ] || fail "$1 lacks \"$2\": $(head -c 2000 "$tmp/fetched")"
		sleep 1
	done
}

# visitor_git ARGUMENT... runs git with the page's option, and without the host's settings and proxies.
visitor_git() {
	env -i PATH="$PATH" GIT_CONFIG_NOSYSTEM=1 timeout 180 git -c http.proxy=127.0.0.1:4444 -c user.name=admin -c user.email=admin@example.i2p "$@"
}

# check_clone URL compares a new clone with the visitor's own repository.
check_clone() {
	rm -rf "$tmp/clone"
	visitor_git clone --quiet "$1/admin/notes.git" "$tmp/clone" || fail "the visitor cannot clone"
	visitor_git -C "$tmp/clone" fsck --full --strict || fail "the clone is damaged"
	diff <(visitor_git -C "$tmp/notes" log) <(visitor_git -C "$tmp/clone" log) || fail "the clone has another history"
	diff -r --exclude .git "$tmp/notes" "$tmp/clone" || fail "the clone has other files"
}

# push_and_clone URL NAME pushes a new file. It exceeds git's buffer of 1 MiB, so the request has no length.
push_and_clone() {
	head -c 1200000 /dev/urandom >"$tmp/notes/$2"
	visitor_git -C "$tmp/notes" add "$2"
	visitor_git -C "$tmp/notes" commit --quiet --message "$2"
	visitor_git -C "$tmp/notes" push --quiet "$1/admin/notes.git" main || fail "the visitor cannot push \"$2\""

	# This list comes from the database, which learns of a push only from Gitea's hooks.
	page_has "$1/api/v1/repos/admin/notes/branches" "$(visitor_git -C "$tmp/notes" rev-parse HEAD)"
	check_clone "$1"
	task "\"$2\" is pushed and cloned"
}

# other_than MACHINE prints another one.
other_than() { if [ "$1" = east ]; then echo west; else echo east; fi; }

# follow_gitea ends with north as the only machine.
follow_gitea() {
	local site account holder successor name
	local list_users='sudo onelease plugin exec git -- gitea admin user list'

	follow_section west Gitea
	site=http://$(on west address_of code)
	account=http://admin:$(grep -oP "password is '\K[^']+" "$tmp/screen")@${site#http://}
	page_has "$site/" Gitea
	ask_site "$account/api/v1/user/repos" --json '{"name": "notes"}' | grep -F "\"clone_url\":\"$site/admin/notes.git\"" >/dev/null ||
		fail "Gitea has created no repository at the site's address"
	visitor_git init --quiet --initial-branch main "$tmp/notes"
	push_and_clone "$account" deployed

	task make a release
	on west sed -i 's/^\[server\]/APP_NAME = Second release\n&/' /root/git/start
	on west deploy
	page_has "$site/" 'Second release'
	check_clone "$site"
	push_and_clone "$account" released

	holder=$(on west data_holder code)
	task "drain $holder, which has the data"
	on "$holder" onelease drain "$holder" --wait
	on "$holder" systemctl stop onelease-up@site
	page_has "$site/" 'Second release'
	check_clone "$site"
	push_and_clone "$account" drained

	task run a tool on each machine
	on "$holder" systemctl start onelease-up@site
	on "$(other_than "$holder")" await_long "the undrain of $holder" onelease undrain "$holder"
	tolerates_a_failure "$holder"
	successor=$(on "$holder" data_holder code)
	on "$successor" type_in "$list_users" | grep admin@example.i2p || fail "the tool lists no administrator on $successor"
	on "$successor" tool_is_like_server git
	if on "$holder" type_in "$list_users" >"$tmp/screen" || ! grep -w "$successor" "$tmp/screen"; then
		fail "on $holder, the tool is not refused with the name $successor: $(cat "$tmp/screen")"
	fi

	task "back up on $holder, which no longer has the data"
	on "$holder" sh -c 'umask 077; echo a passphrase for the backup >passphrase'
	on "$holder" onelease backup site.backup --passphrase-file passphrase
	on "$holder" tar -c site.backup passphrase >"$tmp/backup.tar"
	page_has "$site/" 'Second release'
	check_clone "$site"

	task lose all three machines, and restore
	for name in "${machines[@]}"; do on "$name" lose_everything; done
	on north tar -x <"$tmp/backup.tar"
	on north type_in 'sudo onelease setup --restore site.backup --passphrase-file passphrase --cluster 10.0.0.3:7660'
	new_visitor
	page_has "$site/" 'Second release'
	check_clone "$site"
	push_and_clone "$account" restored
}

follow_php() {
	local site exits
	tar -c -C / "${php_files[@]}" | on north tar -xp -C /
	follow_section north 'A PHP application'
	site=http://$(on north address_of wiki)
	page_has "$site/doku.php" DokuWiki
	ask_site "$site/doku.php" --location --cookie '' --data 'do=login&u=admin&p=change-me' | grep 'do=admin' >/dev/null ||
		fail "the wiki's administrator cannot log in"

	task make a release, and stop the unit
	on north reload_replaces php php-fpm
	exits=$(on north fpm_exits)
	on north stop_ends php-fpm
	[ "$(on north fpm_exits)" -gt "$exits" ] || fail "php-fpm was killed, or its last output is lost"
}

servers() {
	start_cluster
	follow_gitea
	follow_php
	echo PASS
}
