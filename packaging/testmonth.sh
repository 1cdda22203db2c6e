# shellcheck shell=bash
# An operator's first month, on the machines of testedge.sh, which reads this file: each task of
# docs/deploying.md under traffic, and then the loss of everything. Run it with "make test-month".
#
# shellcheck disable=SC2154 # testboot.sh sets tmp

# The functions below run on a machine. The operator works in /root, which the unit cannot read.

append() { printf '%s\n' "$@" >>/root/sites.toml; }
deploy() { type_in 'sudo onelease apply /root/sites.toml'; }
publish() { mkdir -p /root/public && echo "$1" >/root/public/index.html; }
check_out() { install -d -m 700 /root && onelease apply --show >/root/sites.toml; }

# address_of SITE also works for a new site that is not ready yet.
address_of() { { onelease status --site "$1" --json || true; } | grep -oE '"destination": *"[a-z2-7]+\.b32\.i2p' | grep -oE '[a-z2-7]{52,}.*' | sed -n 1p; }

# page_shows REVISION checks the status page's data for all three machines.
page_shows() {
	curl -sf --noproxy '*' -H "Authorization: Bearer $(cat /etc/onelease/admin.token)" http://127.0.0.1:7680/status.json | python3 -c '
import json, sys
sys.exit([m.get("revision") for m in json.load(sys.stdin)["status"]["overview"]["machines"]] != [int(sys.argv[1])] * 3)' "$1"
}

refuses_own_edit() {
	local file=/etc/onelease/up-site.toml before
	before=$(cat $file)
	echo "${before/unique-local = true/unique-local = false}" >$file
	if systemctl reload onelease-up@site; then fail "a reload succeeds although a revision overrides the edit"; fi
	echo "$before" >$file
	systemctl reload onelease-up@site
}

lose_everything() {
	systemctl kill --signal KILL onelease-up@site
	systemctl disable --now onelease-up@site
	rm -rf /var/lib/onelease/site /etc/onelease/* /root/*
}

# The functions below run in the world.

fetch() { curl -sf --max-time 60 --noproxy '' --proxy http://127.0.0.1:4444 "http://$1/"; }

# serves ADDRESS TEXT waits for a page.
serves() {
	local end=$((SECONDS + 240))
	until [ "$(fetch "$1")" = "$2" ]; do
		[ "$SECONDS" -lt "$end" ] || fail "$1 does not serve \"$2\""
		sleep 1
	done
}

# browse ADDRESS records the result of each request, until the file "quiet" exists.
browse() {
	until [ -e "$tmp/quiet" ]; do
		if fetch "$1" >/dev/null; then echo served; else echo "failed after $SECONDS s"; fi >>"$tmp/requests"
		sleep 0.5
	done
}

task() { echo "--- after $SECONDS s: $*"; }

# deployments begins with two machines, and sets files and browsers.
deployments() {
	task add a site
	on east check_out
	on east publish one
	on east append '[[site]]' 'name = "files"' '[[site.service]]' 'builtin = "site"' 'settings = { root = "public" }'
	on east deploy
	files=$(on east address_of files)

	task join without content
	follow east 'setup --invite'
	copy_invitation north 10.0.0.3
	follow north 'setup --cluster 10.0.0.3'
	tolerates_a_failure north
	serves "$files" one
	browse "$files" &
	browsers+=($!)

	task update static files, and roll back
	on east publish two
	on east install -m 600 /root/public/index.html /root/public/draft.html
	on east deploy | grep 'not shipped: .*draft.html'
	serves "$files" two
	on west type_in 'sudo onelease apply --rollback'
	serves "$files" one

	task change a setting on a machine without the files
	on north check_out
	on north sed -i 's/^unique-local = true/&\nmax-requests = 8/' /root/sites.toml
	on north deploy | grep 'max-requests = 8'
	on east refuses_own_edit

	task release a plugin, and a broken one
	on north cp /site /root/app
	on north append '[[site]]' 'name = "club"' '[[site.service]]' 'path = "app"' 'settings = { root = "/srv/www" }'
	on north deploy
	on north cp /bin/false /root/app
	if on north deploy; then fail "a broken plugin was deployed"; fi
	on north cp /site /root/app

	task go private, and add a client
	on north sed -i 's/^name = "club"/&\nprivate = "x25519"/' /root/sites.toml
	on north deploy | grep -E '[a-z2-7]{56}\.b32\.i2p'
	on west onelease client add alice --site club >/dev/null
}

month() {
	local name files club browsers=() stranger=aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaq.b32.i2p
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
	follow west 'setup --cluster 10.0.0.2'
	b32=$(on east address_of blog)
	visit

	browse "$b32" &
	browsers+=($!)
	deployments

	task block a visitor, see the page, be notified, and back up
	on west onelease block $stranger --site blog
	on west await "revision 6 on the page" page_shows 6
	on west await "a status for cron" onelease status
	on west sh -c 'umask 077; echo a passphrase for the backup >passphrase'
	on west onelease backup site.backup --passphrase-file passphrase
	if on west onelease restore site.backup; then fail "a restore without --dir has replaced the cluster's state"; fi
	club=$(on west address_of club)

	task test from outside
	on north onelease doctor --quick --visit >"$tmp/doctor" || true # it has no key for the private site
	grep -m 1 'answered in .* with status 200' "$tmp/doctor" || fail "no lease answered: $(cat "$tmp/doctor")"

	touch "$tmp/quiet"
	wait "${browsers[@]}"
	task "$(grep -c served "$tmp/requests") of $(wc -l <"$tmp/requests") requests were served"
	if grep failed "$tmp/requests"; then fail "requests failed"; fi

	task lose one machine, and the others
	on east lose_everything
	visit
	on west await "a warning for cron" sh -c '! onelease status --check'
	on west lose_everything
	on north lose_everything
	on west tar -c site.backup passphrase | on north tar -x
	on north type_in 'sudo onelease setup --restore site.backup --passphrase-file passphrase --cluster 10.0.0.3:7660'
	[ "$(on north address_of club)" = "$club" ] || fail "the private site has another address"
	on north onelease client list --site club | grep alice
	new_visitor
	visit
	serves "$files" one

	task start another cluster from a definition with a plugin
	on east cp /site /root/app
	on east append '[[site]]' 'name = "fresh"' '[[site.service]]' 'path = "app"' 'settings = { root = "/srv/www" }'
	on east type_in 'sudo onelease setup --definition /root/sites.toml --cluster 10.0.0.1:7660'
	serves "$(on east address_of fresh)" '<h1>still here</h1>'
	on east onelease apply /root/sites.toml --dry-run
	echo PASS
}
