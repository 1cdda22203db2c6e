#!/usr/bin/env bash
# Makes dist/onelease_VERSION_ARCH.deb and dist/SHA256SUMS, from the checkout as it is. The same
# input makes the same bytes: the same files and commit, the same Go (go.mod names the
# oldest), the same dpkg. Needs git, Go and dpkg-deb.
#
# VERSION, COMMIT and SOURCE_DATE_EPOCH stand in for what git says; all three are needed
# where there is no git. DIST is the directory to make it in, and COMPRESSION=none is for
# tests, which have no use for a small file.
set -euo pipefail
cd "$(dirname "$0")/.."
umask 022
export LC_ALL=C TZ=UTC CGO_ENABLED=0 GOFLAGS=-buildvcs=false
unset GOOS GOARCH # a page and a completion are made by the program, so it must run here

# dirty is "+dirty" if there is more than what the commit has.
dirty() { [ -z "$(git status --porcelain --untracked-files=normal)" ] || printf +dirty; }

# described is the release's number, followed by the commit's date and name.
described() {
	printf '%s+git%s.%s%s' "$(sed -n 's/^const Number = "\(.*\)"$/\1/p' internal/release/release.go)" \
		"$(git log -1 --date=format-local:%Y%m%d%H%M%S --format=%cd)" "$(git rev-parse --short=10 HEAD)" "$(dirty)"
}

VERSION=${VERSION:-$(described)}
COMMIT=${COMMIT:-$(git rev-parse HEAD)}
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}

arch=$(go env GOARCH)
case $(go env GOOS)/$arch in
linux/amd64 | linux/arm64) ;;
*)
	echo "The package needs 64-bit Linux (amd64 or arm64), but this is $(go env GOOS)/$arch." >&2
	exit 1
	;;
esac

packaging/checkgo.sh "$(go env GOVERSION)"

dist=${DIST:-dist}
mkdir -p "$dist"
stage=$(mktemp -d "$dist/.stage.XXXXXX")
trap 'rm -rf "$stage"' EXIT
chmod 755 "$stage"

put() { install -D -m "$1" "$2" "$stage/$3"; }

program=$stage/usr/bin/onelease
go build -trimpath -gcflags=all=-dwarf=false -ldflags "-s -w -buildid= -X main.version=$VERSION -X main.commit=$COMMIT" -o "$program" ./cmd/onelease

for unit in packaging/systemd/*; do put 644 "$unit" "usr/lib/systemd/system/$(basename "$unit")"; done
for dropin in packaging/dropins/*; do put 644 "$dropin" "usr/share/onelease/systemd/$(basename "$dropin")"; done
put 644 packaging/onelease.sysusers usr/lib/sysusers.d/onelease.conf
put 644 packaging/onelease.tmpfiles usr/lib/tmpfiles.d/onelease.conf
put 644 packaging/onelease.modules usr/lib/modules-load.d/onelease.conf
put 644 packaging/onelease.nftables usr/lib/systemd/system/nftables.service.d/onelease.conf

mkdir -p "$stage/usr/share/man/man1"
"$program" man "$stage/usr/share/man/man1"
gzip -9n "$stage"/usr/share/man/man1/*

for shell in bash zsh fish; do "$program" completion "$shell" >"$stage/$shell"; done
put 644 "$stage/bash" usr/share/bash-completion/completions/onelease
put 644 "$stage/zsh" usr/share/zsh/vendor-completions/_onelease
put 644 "$stage/fish" usr/share/fish/vendor_completions.d/onelease.fish
rm "$stage"/{bash,zsh,fish}

doc=usr/share/doc/onelease
put 644 LICENSE $doc/copyright
packaging/manual.sh "$stage/$doc"
mkdir -p "$stage/$doc/examples"
for role in balancer frontend backend up sam router; do "$program" config example "$role" >"$stage/$doc/examples/$role.toml"; done
# A port in the package would be common to all of its users.
"$program" config example i2pd | sed 's/^port = .*/#port = (a random number from 9151 to 30777)/' >"$stage/$doc/examples/i2pd.conf"
printf 'onelease (%s) unstable; urgency=medium\n\n  * Of commit %s.\n\n -- The Onelease authors <onelease@localhost>  %s\n' \
	"$VERSION" "$COMMIT" "$(date -R -d "@$SOURCE_DATE_EPOCH")" | gzip -9n >"$stage/$doc/changelog.gz"
chmod 644 "$stage/$doc"/changelog.gz

# Sizes of files, not of blocks, which differ from one file system to the next.
size=$(find "$stage" -type f -printf '%s\n' | awk '{s += int(($1 + 1023) / 1024)} END {print s}')
mkdir "$stage/DEBIAN"
cat >"$stage/DEBIAN/control" <<CONTROL
Package: onelease
Version: $VERSION
Architecture: $arch
Maintainer: The Onelease authors <onelease@localhost>
Installed-Size: $size
Section: net
Priority: optional
Recommends: systemd, iproute2, nftables
Suggests: i2pd
Homepage: https://github.com/onelease/onelease
Description: one I2P Destination, many routers, one LeaseSet
 Onelease serves an I2P site through several routers at once, so that it stays
 up when one fails. It merges their inbound tunnels into one LeaseSet, and works
 with i2pd, Java I2P or its built-in router. It has never run on the public
 network, and without i2pd as its edge the built-in router does not hide an
 operator.
CONTROL
(cd "$stage" && find usr -type f -print0 | sort -z | xargs -0 md5sum) >"$stage/DEBIAN/md5sums"
for script in packaging/debian/*; do put 755 "$script" "DEBIAN/$(basename "$script")"; done
find "$stage" -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +

# One thread, since xz's output differs between one and several.
deb=onelease_${VERSION}_$arch.deb
dpkg-deb --root-owner-group --uniform-compression -Z"${COMPRESSION:-xz}" --threads-max=1 --build "$stage" "$dist/$deb" >/dev/null
(cd "$dist" && sha256sum "$deb" >SHA256SUMS)
echo "$dist/$deb"
