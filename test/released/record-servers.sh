#!/bin/bash
# Records the formats that 0.14 has added in testdata/0.14-servers: servers, the identity of copies, and replicas.
# Needs root, for namespaces.
#
#	test/released/record-servers.sh COMMIT
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=test/released/recording.sh
. "$here/recording.sh"

build_programs() { go build -o bin/ ./cmd/onelease ./test/released/record ./test/notesserver; }

if [ "${1:-}" != --in-namespace ]; then
	record_in_namespace 0.14-servers "${1:?usage: record-servers.sh COMMIT}"
	exit
fi

enter "$2"
echo "a passphrase for tests" >passphrase
cp "$tree/bin/notesserver" .

# deploy CLUSTER VERSION [SETTING] deploys a server whose page has that version. A program is too large to record, so
# a script runs the one that it finds above the machine's directory.
deploy() {
	mkdir -p "$tree/definition/app"
	echo "version $2" >"$tree/definition/app/index.html"
	cat >"$tree/definition/app/start" <<-'SCRIPT'
		touch journal
		dir=$PWD
		while [ -n "$dir" ] && [ ! -x "$dir/notesserver" ]; do dir=${dir%/*}; done
		exec "$dir/notesserver"
	SCRIPT
	cat >"$tree/definition/sites.toml" <<-TOML
		[[service]]
		name = "notes"
		command = ["sh", "\${FILES}/start"]
		files = "app"
		${3:-}
	TOML
	await onelease apply "$tree/definition/sites.toml" --dir "$1/one" --yes
}
# in_data CLUSTER COMMANDS runs shell commands on the live data. The other machines refuse that.
in_data() { await exec_anywhere "$@"; }
exec_anywhere() {
	local dir
	for dir in "$1"/*/; do
		if onelease plugin exec notes --dir "$dir" -- sh -c "$2"; then return; fi
	done
	return 1
}
back_up() { await onelease backup "$1.backup" --dir "$1/one" --passphrase-file passphrase; }
has_status() { { onelease status --all --dir "$1" || true; } | grep -q "$2"; }

declare -A ports=([one]=7660 [two]=7661 [three]=7662)
start() { start_machine "$1" "$2" "127.0.0.1:${ports[$2]}" --follow-revisions "${@:3}"; }
start_all() { for name in "${@:2}"; do start "$1" "$name"; done; }

# Two versions of a server. Its data has been moved to two and back, and has been backed up.
mkdir served
run one onelease up --dir served/one --router own --network network/network.toml --hops 2 --follow-revisions
deploy served 1
stop one
start served one
for name in two three; do
	await invite served
	start served $name --join "$tree/token"
	await onelease status --dir served/$name
done
await has_voters served 3
in_data served 'echo first >>journal'
deploy served 2
for name in two one; do
	await onelease cluster choose $name --dir served/one
	await onelease status --dir served/$name
	in_data served "echo on $name >>journal"
done
back_up served
stop three two one
test -s served/one/services/notes/copy-record
test -s served/one/last-backup
test -d served/one/services/notes/data.outdated-*

# The site has given up the data of one, which has then returned.
cp -a served unmerged
start_all unmerged two three
await onelease cluster choose two --dir unmerged/two --drop data
start unmerged one
await has_status unmerged/two 'one (unmerged'
stop one three two

# The data of "served" is replicated, and gets a folder, a large file and a link. The machines stop one by one.
cp -a served replicated
start_all replicated one two three
deploy replicated 2 'replicate-data = true'
await has_status replicated/one 'would survive the loss of one'
in_data replicated 'mkdir pages && seq 30000 >pages/large && ln -s pages/large link && echo replicated >>journal'
back_up replicated
stop three two one
test -s replicated/one/services/notes/checkout

# They have a further write, and die together.
cp -a replicated crashed
start_all crashed one two three
await has_status crashed/one 'would survive the loss of'
in_data crashed 'echo last >>journal'
crash one two three
stop network

find . -type l -printf '%P %l\n' -delete >links.txt
find . -type s -delete
rm notesserver
