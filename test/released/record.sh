#!/bin/bash
# Records a release in testdata/RELEASE, using that commit's own code on a private network.
# Needs root, for namespaces. testdata/README.md has the other steps of a release.
#
#	test/released/record.sh RELEASE
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=test/released/recording.sh
. "$here/recording.sh"

build_programs() {
	cp "$here/testdata/record-setup.go.txt" operator/setup/record_test.go
	replace operator/setup/setup_linux_test.go 'root: t.TempDir\(\)' 'root: os.Getenv("ROOT")'
	go test -vet=off -c -o bin/setup.test ./operator/setup
	cp -r "$here"/{record,linkscript,streamscript} test/released # the release may lack the newest scenarios
	go build -o bin/ ./cmd/onelease ./test/released/record
	go build -o bin/echo.plugin ./plugins/echo/cmd/echo
}

if [ "${1:-}" != --in-namespace ]; then
	release=${1:?usage: record.sh RELEASE}
	if ! commit=$("$here/releases/commit.sh" "$release"); then
		echo "release $release is unknown: add it to releases/releases.txt" >&2
		exit 1
	fi
	record_in_namespace "$release" "$commit"
	exit
fi

enter "$2"
# The plugins' data links to this program. If it were writable, a backup would count it as data that it lacks.
mount --bind -o ro "$tree"/bin/echo.plugin{,}

mkdir link sessions config
run router onelease router --dir router --network network/network.toml --clients 127.0.0.1:7670
await onelease status --dir router
onelease status --dir router --json >router-status.json
record link
record sessions
record streams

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

# run_plugin DIR [FLAG...] runs the plugin DIR/notes.plugin.
run_plugin() {
	sed '0,/^service = .*/s||service = [{ name = "notes", path = "'"$out/$1"'/notes.plugin", settings = { port = 7007 } }]|' "$tree/up.toml" >"$tree/plugin.toml"
	run plugin onelease up --config "$tree/plugin.toml" --dir "$1" "${@:2}"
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

# begin_release DIR releases version 3, which changes the data, and opens no port. It fails after refuse_release DIR.
printf '#!/bin/sh\nuntil rm refuse 2>/dev/null; do sleep 0.1; done\nexit 1\n' >"$tree/bin/migrate"
chmod +x "$tree/bin/migrate"
begin_release() {
	run_plugin "$1"
	plugin "$1/notes.plugin" 3
	ln -sf "$tree/bin/migrate" "$1/services/notes/data/program"
	run reload onelease plugin reload notes --dir "$1"
	await grep -q 3 "$1/services/notes/data/starts"
}
refuse_release() {
	touch "$1/services/notes/data/refuse"
	if wait "${pids[reload]}"; then exit 1; fi
}
# mend_copy DIR lets version 2 run again after a refusal.
mend_copy() { ln -sf "$tree/bin/echo.plugin" "$1/services/notes/data.undo/program"; }

# small_disk DIR OPTIONS moves the plugin's directory to a file system with those limits, until leave_small_disk DIR.
small_disk() {
	mv "$1/services/notes" "$tree/notes"
	mkdir "$1/services/notes"
	mount -t tmpfs -o "$2,mode=700" none "$1/services/notes"
	cp -a "$tree/notes/." "$1/services/notes"
	rm -r "$tree/notes"
}
leave_small_disk() {
	cp -a "$1/services/notes" "$tree/notes"
	umount --recursive "$1/services/notes"
	mv -T "$tree/notes" "$1/services/notes"
}

# data.undo: the process dies during that release.
cp -a plugin plugin-undo
begin_release plugin-undo
crash plugin reload
test -d plugin-undo/services/notes/data.undo

# .onelease-linked-0 and its origin: the same, with data that links to a folder.
cp -a plugin plugin-linked
mkdir uploads
echo original >uploads/picture
ln -s "$out/uploads" plugin-linked/services/notes/data/uploads
begin_release plugin-linked
echo converted >uploads/picture
crash plugin reload
test -L plugin-linked/services/notes/data.undo/.onelease-linked-0.origin

# data.displaced-TIME: the release is refused. data.next: a link of 0.12 to what it left, which the operator has yet to use.
cp -a plugin plugin-next
begin_release plugin-next
mend_copy plugin-next
refuse_release plugin-next
stop plugin
(cd plugin-next/services/notes && test -d data.displaced-* && ln -s data.displaced-* data.next)

# .onelease-displaced-*: the data is a mounted folder, and there is no room beside it for what the release has left.
# data.partialTIME: a file of the copy cannot be removed.
cp -a plugin full
notes=full/services/notes
mount -t tmpfs -o nr_inodes=100,mode=700 none $notes
mkdir $notes/data $notes/filler
mount -t tmpfs -o mode=700 none $notes/data
cp -a plugin/services/notes/. $notes
begin_release full
mend_copy full
mount --bind $notes/data.undo/starts $notes/data.undo/starts
touch $notes/filler/{1..100} 2>/dev/null || true
rm $notes/filler/1 # leaves room for an empty data.displaced-TIME
refuse_release full
rm -r $notes/filler
stop plugin
cp -a full plugin-full
umount --recursive $notes
rm -r full
test -d plugin-full/services/notes/data.partial*
grep -q 3 plugin-full/services/notes/data/.onelease-displaced-*/starts

# data.trial: version 3 has had visitors, but the process cannot confirm it.
cp -a plugin plugin-trial
run_plugin plugin-trial
plugin plugin-trial/notes.plugin 3
mount --bind -o ro plugin-trial/services/notes/versions{,}
onelease plugin reload notes --dir plugin-trial
stop plugin
umount plugin-trial/services/notes/versions
test -d plugin-trial/services/notes/data.trial

# data.before-release-TIME: that process starts again with version 2.
cp -a plugin-trial plugin-kept
plugin plugin-kept/notes.plugin 2
run_plugin plugin-kept
stop plugin
test ! -e plugin-kept/services/notes/data.trial

# data.partial-NAME: a large copy is deleted from a nearly full disk, but one of its files cannot be removed.
cp -a plugin plugin-deleted
small_disk plugin-deleted size=32m
copy=$(echo plugin-deleted/services/notes/data.before-release-*)
head -c 4M /dev/zero >"$copy/large"
mount --bind "$copy/starts" "$copy/starts"
run_plugin plugin-deleted
await test ! -e "$copy"
stop plugin
leave_small_disk plugin-deleted
test -f plugin-deleted/services/notes/data.partial-data.before-release-*/starts

# late_plugin FILE VERSION writes a plugin that does not ask for its directory, and saves 60 files there at its exit.
late_plugin() {
	cat >"$1.new" <<-SCRIPT
		#!/bin/sh
		trap : TERM
		$tree/bin/echo.plugin
		cd "\$STATE_DIRECTORY" || exit
		echo $2 >starts
		seq 59 | xargs touch
	SCRIPT
	chmod 500 "$1.new"
	mv -f "$1.new" "$1"
}
# release_late_plugin DIR releases version 2 of that plugin, beside version 1. They overlap only because an earlier
# version has saved nothing at its stop.
release_late_plugin() {
	printf '#!/bin/sh\nexec %s\n' "$tree/bin/echo.plugin" | install -m 500 /dev/stdin "$1/notes.plugin"
	run_plugin "$1"
	stop plugin
	late_plugin "$1/notes.plugin" 1
	run_plugin "$1"
	late_plugin "$1/notes.plugin" 2
	onelease plugin reload notes --dir "$1"
	await grep -q 'files of a replaced process' "$tree/plugin.log"
	stop plugin
}

# data.at-exit-TIME has the files of version 1.
cp -a up plugin-exit
release_late_plugin plugin-exit
grep -qx 1 plugin-exit/services/notes/data.at-exit-*Z/starts

# data.at-exit-TIME.incomplete: the disk has room for only some of them.
cp -a up plugin-incomplete
mkdir -p plugin-incomplete/services/notes
small_disk plugin-incomplete nr_inodes=100
release_late_plugin plugin-incomplete
leave_small_disk plugin-incomplete
test -d plugin-incomplete/services/notes/data.at-exit-*.incomplete

# last-stop is blank in "plugin". Here it has the reason for a failed stop.
cp -a plugin plugin-unclean
sed -i 's|^exec ./program|trap : TERM; ./program; exit 3|' plugin-unclean/notes.plugin
run_plugin plugin-unclean
kill "${pids[plugin]}"
wait "${pids[plugin]}" || true
grep -q 'exit status 3' plugin-unclean/services/notes/last-stop

# last-stop after the process has died while it waited for a plugin that hangs.
cp -a plugin plugin-interrupted
run_plugin plugin-interrupted
kill -STOP "$(pgrep --parent "${pids[plugin]}")"
kill "${pids[plugin]}"
await grep -q 'Onelease exited before' plugin-interrupted/services/notes/last-stop
crash plugin

# running-* names the process group of a plugin that has outlived the process. has-data lists its state directory.
cp -a plugin plugin-orphan
run_plugin plugin-orphan
crash plugin
grep -qx '[0-9]\+' plugin-orphan/services/notes/running-*
grep -qx data plugin-orphan/services/notes/has-data

# The private mark of a key file, for each kind of private site, and in a file that has its keys as text.
mkdir marked
for name in address psk x25519 text; do
	kind=${name/text/psk}
	onelease key generate marked/$name.dat >/dev/null
	if [ $name = text ]; then
		base64 --wrap 0 marked/text.dat | tr +/ -~ >"$tree/text.dat"
		mv "$tree/text.dat" marked/text.dat
	fi
	cp marked/$name.dat "$tree/unmarked.dat"
	{
		echo "keys = '$out/marked/$name.dat'"
		echo "private = '$kind'"
		grep -v '^site ' "$tree/up.toml"
	} >"$tree/marked.toml"
	run marked onelease up --config "$tree/marked.toml" --dir "$tree/marked-$name"
	await onelease status --dir "$tree/marked-$name"
	stop marked
	if cmp -s "marked/$name.dat" "$tree/unmarked.dat"; then exit 1; fi
done

# "programs" in revisions/state.json: a first revision replaces the plugin of the machine's own file.
cp -a plugin plugin-deployed
run_plugin plugin-deployed --follow-revisions
plugin "$tree/notes.plugin" 3
grep -E '^(service|site) ' "$tree/plugin.toml" | sed "s|$out/plugin-deployed/||" >"$tree/sites.toml"
onelease apply "$tree/sites.toml" --dir plugin-deployed --yes
stop plugin
grep -q '"programs"' plugin-deployed/revisions/state.json

# notes.tar is a backup of a plugin's data, with a sparse file, a hard link and a long name. The numbered files have
# sizes that make some of the archive's headers need padding. It ends with a seal.
cp -a plugin archived
data=archived/services/notes/data
mkdir $data/pages
for n in $(seq 16); do head -c $((n * 512)) /dev/zero | tr '\0' x >"$data/pages/$n"; done
echo long >"$data/$(printf 'n%.0s' {1..120})"
ln $data/pages/1 $data/first-page
printf start >$data/sparse
printf middle | dd of=$data/sparse bs=1M seek=4 conv=notrunc status=none
truncate -s 8M $data/sparse
run_plugin archived
onelease plugin backup notes notes.tar --dir archived
stop plugin
rm -r archived
tail -c 512 notes.tar | grep -aq '^onelease archive 1 '

# deploy DIR NUMBER [SETTING] deploys a page and a plugin that both have that number.
deploy() {
	mkdir -p "$tree/definition/www/docs"
	echo "page $2" >"$tree/definition/www/index.html"
	echo "unchanged" >"$tree/definition/www/docs/kept.txt"
	plugin "$tree/definition/notes" "$2"
	cat >"$tree/definition/sites.toml" <<-TOML
		no-load-shedding = true
		service = [
		  { builtin = "site", settings = { root = "www" } },
		  { name = "notes", path = "notes", settings = { port = 7007 }, env = { LANG = "C.UTF-8" }, unconfined = false },
		]
		[[site]]
		name = "blog"
		service = [{ builtin = "echo" }]
		${3:-}
		[[site]]
		name = "shop"
		private = "psk"
		service = [{ builtin = "echo" }]
	TOML
	apply "$1"
}
apply() { onelease apply "$tree/definition/sites.toml" --dir "$1" --yes --drop sites; }
# protect DIR blocks a visitor of blog, and leaves shop with the clients alice and carol, and an emptied list of blocks.
protect() {
	local visitor=ukeu3k5oycgaauneqgtnvselmt4yemvoilkln7jpvamvfx7dnkdq.b32.i2p
	onelease block $visitor --dir "$1" --site blog
	onelease block $visitor --dir "$1" --site shop
	onelease unblock $visitor --dir "$1" --site shop
	for name in alice bob carol; do onelease client add $name --dir "$1" --site shop >/dev/null; done
	onelease client revoke bob --dir "$1" --site shop
}
echo "a passphrase for tests" >passphrase

# Two revisions without a cluster, whose manifests deny the network, and a whole backup with the plugin's data.
cp -a up single
provide single
run single onelease up --config "$tree/up.toml" --dir single --follow-revisions
await onelease status --dir single
deploy single 1
deploy single 2
protect single
onelease backup single.backup --dir single --passphrase-file passphrase
stop single
grep -rq '"denies_network"' single/revisions

# The same on a machine of a cluster, where blog has one live copy: state version 8.
is_chosen() { onelease status --dir machine-v8 --json | grep -q 'one serves alone'; }
cp -a up machine-v8
provide machine-v8
run machine onelease up --config "$tree/up.toml" --dir machine-v8 --follow-revisions --cluster 127.0.0.1:7660 --name one
await onelease status --dir machine-v8
deploy machine-v8 1 'one-at-a-time = ["one"]'
deploy machine-v8 2 'one-at-a-time = ["one"]'
protect machine-v8
await is_chosen
onelease backup machine-v8.backup --dir machine-v8 --passphrase-file passphrase
stop machine

# That machine then erases the keys of shop, reverts a revision with a long failure, and dies during the trial of another.
# on_trial COMMANDS writes a plugin that passes the check on a copy of its data, but runs COMMANDS on the real data.
on_trial() {
	plugin "$tree/definition/notes" 3
	sed -i "2a if [ \"\$PWD\" = $out/machine-trial/services/notes/data ]; then $1; fi" "$tree/definition/notes"
}
cp -a machine-v8 machine-trial
run machine onelease up --config "$tree/up.toml" --dir machine-trial --follow-revisions --cluster 127.0.0.1:7660 --name one
await onelease status --dir machine-trial
head -n -4 "$tree/definition/sites.toml" >"$tree/without-shop.toml"
mv "$tree/without-shop.toml" "$tree/definition/sites.toml"
apply machine-trial
await onelease cluster destination remove shop --dir machine-trial --yes
on_trial 'seq -f %0200g 20 >\&2; exit 1'
if apply machine-trial; then exit 1; fi
await onelease status --dir machine-trial
on_trial 'touch waiting; exec sleep 600'
run apply onelease apply "$tree/definition/sites.toml" --dir machine-trial --yes
await test -e machine-trial/services/notes/data/waiting
crash machine apply

find plugin* single machine-* -name program -type l -delete
find plugin* -type l -printf '%p %l\n' -delete >plugin-links.txt # the tests adapt the targets

# A machine behind a NAT after "setup --cluster", and its invitation. Its unit runs on a router without an edge.
mkdir setup
ROOT=$out/setup setup.test -test.run '^TestRecordSetup$'
sed "s|^edge = .*|access = \"$out/router/router.access\"|" setup/etc/onelease/up-site.toml >"$tree/unit.toml"
run unit onelease up --config "$tree/unit.toml"
await onelease client revoke bob --dir setup/var/lib/onelease/site --site wiki
ROOT=$out/setup setup.test -test.run '^TestRecordInvitation$'
stop unit router
find setup -type l -printf '/%P %l\n' -delete >setup-links.txt # the tests adapt the targets
rm -r setup/run
grep -rlF "$out/setup" setup/etc setup-links.txt invitation | xargs sed -i "s|$out/setup||g"

# The recorded router must have stopped, or it would know more routers than its status.
run_machine() {
	start_machine "$@" --echo
	await onelease status --dir "$1/$2"
}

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
stop two one
rm -r demoted/three

# new-cluster/provisional: the second machine of "joined" is reinstalled with the site's keys, founds a cluster,
# and dies before it has confirmed that.
mkdir -p reinstalled/two
cp joined/one/destination.dat reinstalled/two
start_machine reinstalled two 127.0.0.1:7661 --echo
await bash -c ': </dev/tcp/127.0.0.1/7661'
await test -e reinstalled/two/node.json
crash two
test -s reinstalled/two/new-cluster/provisional

# The choice of a live copy, each time with a backup. Only two is listed, and gets the site, so one has the mark not-live.
# In "counted" two has the data, in "lost" it has been removed, and in "stand-in" a command has chosen one.
start_notes() {
	cat >"$tree/$2.toml" <<-TOML
		one-at-a-time = ["two"]
		service = [{ name = "notes", path = "$out/$1/$2/notes.plugin", settings = { port = 7007 } }]
	TOML
	start_machine "$@" --config "$tree/$2.toml"
}
# save_choice CLUSTER SUFFIX waits until the stored choice has that suffix, and makes a backup.
save_choice() {
	await grep -qF "$2" "$1/one/raft/raft.db"
	await back_up "$1"
}
# back_up CLUSTER also accepts a backup with a gap, as after the loss of the live copy.
back_up() { onelease backup "$1.backup" --dir "$1/one" --passphrase-file passphrase || [ -e "$1.backup" ]; }
provide counted/one
mkdir counted/two
for name in one two; do
	plugin counted/$name/notes.plugin 1
done
start_notes counted one 127.0.0.1:7660
await invite counted
start_notes counted two 127.0.0.1:7661 --join "$tree/token"
await onelease cluster choose two --dir counted/one
await onelease status --dir counted/two
await test -e counted/one/not-live
save_choice counted '[data directories: 1]'
stop two one
rm -r counted/two

cp -a counted lost
start_notes lost one 127.0.0.1:7660
await onelease cluster remove two --dir lost/one
save_choice lost '[lost]'
stop one
test -e lost/one/not-live

cp -a lost stand-in
start_notes stand-in one 127.0.0.1:7660
await onelease cluster choose one --dir stand-in/one
await onelease status --dir stand-in/one
save_choice stand-in '[stand-in]'
stop one

# A choice that has data, but no list: the data alone ties the site to one. It has been moved to two and back, so
# one has live-services, and two has an older copy with the mark not-live.
start_placed() {
	mkdir -p "placed/$1"
	plugin "placed/$1/notes.plugin" 1
	echo "service = [{ name = 'notes', path = '$out/placed/$1/notes.plugin', settings = { port = 7007 } }]" >"$tree/$1.toml"
	start_machine placed "$@" --config "$tree/$1.toml"
}
provide placed/one
start_placed one 127.0.0.1:7660
await test -s placed/one/live-services
await invite placed
start_placed two 127.0.0.1:7661 --join "$tree/token"
for name in two one; do
	await onelease cluster choose $name --dir placed/one
	await test -s placed/$name/live-services
done
await test -e placed/two/not-live
await onelease status --dir placed/one
save_choice placed '[data directories: 1]'
stop two one

# versions/named-paths, and a backup that lacks such a path: the plugin also saves in a directory that its env names.
provide named/one
plugin named/one/notes.plugin 1
# shellcheck disable=SC2016 # the plugin expands it
sed -i '2a echo saved >>"$DB"' named/one/notes.plugin
cat >"$tree/named.toml" <<-TOML
	one-at-a-time = ["one"]
	service = [{ name = "notes", path = "$out/named/one/notes.plugin", settings = { port = 7007 }, env = { DB = "$out/named/db/notes.db" } }]
TOML
start_machine named one 127.0.0.1:7660 --config "$tree/named.toml"
await onelease status --dir named/one
await test -s named/one/services/notes/versions/named-paths
save_choice named '[data directories: 1]'
stop one network
find counted lost stand-in placed named -name program -type l -delete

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
