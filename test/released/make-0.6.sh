#!/bin/bash
# Records release 0.6 in testdata/0.6, using that commit's own code on a private network.
# Needs root, for namespaces. For a later release, copy this script; do not overwrite the data.
set -euo pipefail
release=0.6
here=$(cd "$(dirname "$0")" && pwd)
commit=$("$here/releases/commit.sh" $release)
out=$here/testdata/$release

if [ $# -eq 0 ]; then
	tree=$(mktemp -d)
	trap 'rm -rf "$tree"' EXIT
	git -C "$here/../.." archive "$commit" | tar -x -C "$tree"
	cd "$tree"
	rm -rf "$out" && mkdir "$out"

	# Names, except those that earlier releases list already.
	go test -vet=off ./test/released -run '^TestAPI$' -record
	go test -vet=off ./cmd/onelease -run '^TestReleasedNames$' -record-released
	for list in api.txt commands.txt; do
		cat "$here"/testdata/{0.1,0.2,0.3,0.4,0.5}/"$list" | grep -vxFf - "test/released/$list" >"$out/$list"
	done

	# The only change to the program: certificates and tokens last 70 years, or the tests would expire.
	sed -i 's/caYears = 10/caYears = 70/' internal/cluster/pki/ca.go
	sed -i 's/earlier(now.Add(lifetime), ca.cert.NotAfter)/ca.cert.NotAfter/' internal/cluster/pki/issue.go
	sed -i -E 's/maxInviteLifetime = .*/maxInviteLifetime = 71 * 365 * 24 * time.Hour/' balancer/cluster/admission.go
	sed -i -E 's/\binviteLifetime += time.Hour/inviteLifetime = 600000 * time.Hour/' balancer/cluster/admission.go
	sed 's/\bupd\b/upprocess/; s/Name: "east"/&, Share: []string{"wiki"}/' "$here/testdata/record-setup.go.txt" >internal/app/setup/record_test.go
	sed -i 's/root: t.TempDir()/root: os.Getenv("ROOT")/' internal/app/setup/setup_linux_test.go
	go test -vet=off -c -o bin/setup.test ./internal/app/setup
	go build -o bin/ ./cmd/onelease ./test/released/record
	go build -o bin/echo.plugin ./plugins/echo/cmd/echo
	unshare --net --mount --pid --fork "$here/${0##*/}" "$tree"
	exit
fi

tree=$1
PATH=$tree/bin:$PATH
umask 077
ip link set lo up
# The status files name the directory, so it gets a path that is the same everywhere.
mount --bind "$out" /mnt
out=/mnt
cd "$out"

# run NAME COMMAND... starts a command in the background, until stop NAME.
declare -A pids
run() {
	"${@:2}" >"$tree/$1.log" 2>&1 &
	pids[$1]=$!
}
stop() {
	for name in "$@"; do
		kill "${pids[$name]}"
		wait "${pids[$name]}"
	done
}
# await COMMAND... repeats a command until it succeeds.
await() {
	for _ in $(seq 120); do
		if "$@" >/dev/null 2>&1; then return; fi
		sleep 1
	done
	echo "timed out: $*"
	tail -n 20 "$tree"/*.log
	exit 1
}

mkdir network link sessions config
TMPDIR=$tree run network record network
await test -e network/network.toml
run router onelease router --dir router --network network/network.toml --clients 127.0.0.1:7670
await onelease status --dir router
onelease status --dir router --json >router-status.json
record link
record sessions

# Three sites in one process: the main one, and two with a directory in up/sites.
cat >"$tree/up.toml" <<-TOML
	dir = "$out/up"
	hops = 2
	service = [{ builtin = "echo" }]
	own-router = [{ name = "a", access = "$out/router/router.access" }]
	site = [{ name = "blog", service = [{ builtin = "echo" }] }, { name = "shop", service = [{ builtin = "echo" }] }]
TOML
run up onelease up --config "$tree/up.toml"
await onelease status --dir up
onelease status --dir up --json >up-status.json
stop up

# plugin FILE VERSION writes a plugin that notes each start in its data. A program is too large to record, so
# the script runs one that provide has put there.
plugin() {
	cat >"$1.new" <<-SCRIPT
		#!/bin/sh
		cd "\$STATE_DIRECTORY" || exit
		echo $2 >>starts
		exec ./program
	SCRIPT
	chmod 500 "$1.new"
	mv -f "$1.new" "$1"
}
provide() {
	mkdir -p "$1/services/notes/data"
	ln -s "$tree/bin/echo.plugin" "$1/services/notes/data/program"
}

# A plugin with two confirmed versions, and the same after a rollback.
cp -a up plugin
provide plugin
plugin plugin/notes.plugin 1
sed '0,/^service = .*/s||service = [{ name = "notes", path = "'$out'/plugin/notes.plugin", settings = { port = 7007 } }]|' "$tree/up.toml" >"$tree/plugin.toml"
run plugin onelease up --config "$tree/plugin.toml" --dir plugin
await grep -q confirmed plugin/services/notes/versions/catalog.toml
plugin plugin/notes.plugin 2
onelease plugin reload notes --dir plugin
await grep -q earlier plugin/services/notes/versions/catalog.toml
stop plugin
cp -a plugin plugin-withdrawn
run plugin onelease up --config "$tree/plugin.toml" --dir plugin-withdrawn
await onelease status --dir plugin-withdrawn
onelease plugin rollback notes --dir plugin-withdrawn
stop plugin

# deploy DIR NUMBER [SETTING] deploys a page and a plugin that both have that number.
deploy() {
	mkdir -p "$tree/definition/www/docs"
	echo "page $2" >"$tree/definition/www/index.html"
	echo "unchanged" >"$tree/definition/www/docs/kept.txt"
	plugin "$tree/definition/notes" "$2"
	cat >"$tree/definition/sites.toml" <<-TOML
		service = [{ builtin = "site", settings = { root = "www" } }, { name = "notes", path = "notes", settings = { port = 7007 } }]
		[[site]]
		name = "blog"
		service = [{ builtin = "echo" }]
		${3:-}
		[[site]]
		name = "shop"
		private = "psk"
		service = [{ builtin = "echo" }]
	TOML
	onelease apply "$tree/definition/sites.toml" --dir "$1" --yes
}
# protect DIR blocks a visitor of blog, and leaves shop with the clients alice and carol.
protect() {
	onelease block ukeu3k5oycgaauneqgtnvselmt4yemvoilkln7jpvamvfx7dnkdq.b32.i2p --dir "$1" --site blog
	for name in alice bob carol; do onelease client add $name --dir "$1" --site shop >/dev/null; done
	onelease client revoke bob --dir "$1" --site shop
}
echo "a passphrase for tests" >passphrase

# Two revisions without a cluster, and a whole backup.
cp -a up single
provide single
run single onelease up --config "$tree/up.toml" --dir single --follow-revisions
await onelease status --dir single
deploy single 1
deploy single 2
protect single
onelease backup single.backup --dir single --passphrase-file passphrase
stop single

# The same on a machine of a cluster, where blog has one live copy: state version 8.
is_chosen() { onelease status --dir machine-v8 --json | grep -q 'one serves alone'; }
cp -a up machine-v8
provide machine-v8
run machine onelease up --config "$tree/up.toml" --dir machine-v8 --follow-revisions --cluster 127.0.0.1:7660 --name one
await onelease status --dir machine-v8
deploy machine-v8 1 'one-at-a-time = ["one", "two"]'
deploy machine-v8 2 'one-at-a-time = ["one", "two"]'
protect machine-v8
await is_chosen
onelease backup machine-v8.backup --dir machine-v8 --passphrase-file passphrase
stop machine
find plugin plugin-withdrawn single machine-v8 -name program -type l -delete

# A machine behind a NAT after "setup --cluster", and its invitation. Its unit runs on a router without an edge.
mkdir setup
ROOT=$out/setup setup.test -test.run '^TestRecordSetup$'
sed "s|^edge = .*|access = \"$out/router/router.access\"|" setup/etc/onelease/up-site.toml >"$tree/unit.toml"
run unit onelease up --config "$tree/unit.toml"
await onelease client revoke bob --dir setup/var/lib/onelease/site --site wiki
ROOT=$out/setup setup.test -test.run '^TestRecordInvitation$'
stop unit router network
find setup -type l -printf '/%P %l\n' -delete >setup-links.txt # a Go module cannot have links
rm -r setup/run
grep -rlF "$out/setup" setup/etc setup-links.txt invitation | xargs sed -i "s|$out/setup||g"

for role in balancer frontend backend sam up router; do
	onelease config example $role | sed -E 's/^#([a-z[])/\1/' >config/all-$role.toml
done
cat >config/up.toml <<-'TOML'
	dir = "state"
	cluster = "10.0.0.2:7660"
	listen = "0.0.0.0:7660"
	join = "token"
	name = "two"
	preset = "lan"
	private = "x25519"
	one-at-a-time = ["one", "two"]
	failover-delay = "2m"
	follow-revisions = true
	hops = 2
	[[own-router]]
	name = "a"
	access = "router.access"
	[[service]]
	builtin = "echo"
TOML
onelease config check config/up.toml

find . -type s -delete
chmod -R u+rwX,go+rX .
