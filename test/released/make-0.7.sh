#!/bin/bash
# Records release 0.7 in testdata/0.7, using that commit's own code on a private network.
# Needs root, for namespaces. For a later release, copy this script; do not overwrite the data.
set -euo pipefail
release=0.7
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
		cat "$here"/testdata/{0.1,0.2,0.3,0.4,0.5,0.6}/"$list" | grep -vxFf - "test/released/$list" >"$out/$list"
	done

	# The only change to the program: certificates and tokens last 70 years, or the tests would expire.
	sed -i 's/caYears = 10/caYears = 70/' internal/cluster/pki/ca.go
	sed -i 's/earlier(now.Add(lifetime), ca.cert.NotAfter)/ca.cert.NotAfter/' internal/cluster/pki/issue.go
	sed -i -E 's/maxInviteLifetime = .*/maxInviteLifetime = 71 * 365 * 24 * time.Hour/' balancer/cluster/admission.go
	sed -i -E 's/\binviteLifetime += time.Hour/inviteLifetime = 600000 * time.Hour/' balancer/cluster/admission.go
	sed 's#app/upd#app/process/upd#; s/\bupd\b/upprocess/; s/Name: "east"/&, Share: []string{"wiki"}/' "$here/testdata/record-setup.go.txt" >internal/app/setup/record_test.go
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
	for _ in $(seq 240); do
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

# run_plugin DIR runs the plugin DIR/notes.plugin.
run_plugin() {
	sed '0,/^service = .*/s||service = [{ name = "notes", path = "'"$out/$1"'/notes.plugin", settings = { port = 7007 } }]|' "$tree/up.toml" >"$tree/plugin.toml"
	run plugin onelease up --config "$tree/plugin.toml" --dir "$1"
	await onelease status --dir "$1"
}

# A plugin with two confirmed versions, and the same after a rollback.
cp -a up plugin
provide plugin
plugin plugin/notes.plugin 1
run_plugin plugin
await grep -q confirmed plugin/services/notes/versions/catalog.toml
plugin plugin/notes.plugin 2
onelease plugin reload notes --dir plugin
await grep -q earlier plugin/services/notes/versions/catalog.toml
stop plugin
cp -a plugin plugin-withdrawn
run_plugin plugin-withdrawn
onelease plugin rollback notes --dir plugin-withdrawn
stop plugin

# data.undo: the process dies while version 3, which has changed the data, has not opened its port.
cp -a plugin plugin-undo
run_plugin plugin-undo
printf '#!/bin/sh\nexec sleep 600\n' >"$tree/bin/migrate"
chmod +x "$tree/bin/migrate"
ln -sf "$tree/bin/migrate" plugin-undo/services/notes/data/program
plugin plugin-undo/notes.plugin 3
run reload onelease plugin reload notes --dir plugin-undo
await grep -q 3 plugin-undo/services/notes/data/starts
kill -KILL "${pids[plugin]}"
wait "${pids[plugin]}" "${pids[reload]}" || true
test -d plugin-undo/services/notes/data.undo

# data.trial: the process stops in the first minute of version 3.
cp -a plugin plugin-trial
run_plugin plugin-trial
plugin plugin-trial/notes.plugin 3
onelease plugin reload notes --dir plugin-trial
stop plugin
test -d plugin-trial/services/notes/data.trial

# data.before-TIME: that process starts again with version 2.
cp -a plugin-trial plugin-kept
plugin plugin-kept/notes.plugin 2
run_plugin plugin-kept
stop plugin
test -d plugin-kept/services/notes/data.before-*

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
find plugin* single machine-v8 -name program -type l -delete

# A machine behind a NAT after "setup --cluster", and its invitation. Its unit runs on a router without an edge.
mkdir setup
ROOT=$out/setup setup.test -test.run '^TestRecordSetup$'
sed "s|^edge = .*|access = \"$out/router/router.access\"|" setup/etc/onelease/up-site.toml >"$tree/unit.toml"
run unit onelease up --config "$tree/unit.toml"
await onelease client revoke bob --dir setup/var/lib/onelease/site --site wiki
ROOT=$out/setup setup.test -test.run '^TestRecordInvitation$'
stop unit router
find setup -type l -printf '/%P %l\n' -delete >setup-links.txt # a Go module cannot have links
rm -r setup/run
grep -rlF "$out/setup" setup/etc setup-links.txt invitation | xargs sed -i "s|$out/setup||g"

# run_machine CLUSTER NAME ADDRESS FLAG... runs a machine with one site. The recorded router must have stopped,
# or it would know more routers than its status.
run_machine() {
	run "$2" onelease up --dir "$1/$2" --name "$2" --cluster "$3" --router own --network network/network.toml --hops 2 --echo "${@:4}"
	await onelease status --dir "$1/$2"
}
invite() { onelease cluster invite --dir "$1/one" --role node >"$tree/token"; }
has_voters() { [ "$(onelease cluster members --dir "$1/one" --json | grep -c '"voter": true')" = "$2" ]; }

# The two ways to wait for a vote. In "joined", two has never voted. In "demoted", it has lost its vote
# with the removal of a third machine.
mkdir joined
run_machine joined one 127.0.0.1:7660
invite joined
run_machine joined two 127.0.0.1:7661 --join "$tree/token"
stop two one
test -e joined/two/awaits-vote
cp -a joined demoted
run_machine demoted one 127.0.0.1:7660
run_machine demoted two 127.0.0.1:7661
invite demoted
run_machine demoted three 127.0.0.1:7662 --join "$tree/token"
await has_voters demoted 3
await test ! -e demoted/two/awaits-vote
stop three
onelease cluster remove three --dir demoted/one
await has_voters demoted 1
stop two one network
rm -r demoted/three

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
