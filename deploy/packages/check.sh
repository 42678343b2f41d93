#!/usr/bin/env bash
# Check the services and the contents of the packages for this machine's architecture. 5 s after the first build; needs systemd-analyze.
set -euo pipefail
cd "$(dirname "$0")"
PATH=$(../tools/path systemd-analyze)
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
fail() { echo "$*" >&2; exit 1; }

arch=$(go env GOARCH)
[ -x ../../build/tidewire ] || make -s -C ../.. build
# Without inlining, the libraries compile a third faster.
go run '-gcflags=github.com/...=-l -dwarf=false' . -quick -only archive,deb -program ../../build/tidewire -platforms "linux/$arch" -out "$dir/release" >"$dir/log" || { cat "$dir/log"; exit 1; }
(cd "$dir/release" && sha256sum --quiet --check SHA256SUMS)

dpkg-deb -x "$dir"/release/*.deb "$dir/root"
for file in usr/bin/tidewire usr/share/bash-completion/completions/tidewire usr/share/zsh/vendor-completions/_tidewire \
	usr/share/fish/vendor_completions.d/tidewire.fish usr/share/man/man1/tidewire-server.1.gz usr/share/doc/tidewire/copyright; do
	[ -s "$dir/root/$file" ] || fail "the package has no /$file"
done
mkdir "$dir/archive"
tar -C "$dir/archive" --strip-components 1 -xf "$dir"/release/*.tar.gz
protos=$(git -C ../.. ls-files 'proto/*.proto')
for file in $protos; do
	cmp "../../$file" "$dir/root/usr/share/tidewire/$file" || fail "the package lacks $file"
	cmp "../../$file" "$dir/archive/$file" || fail "the archive lacks $file"
done
# Errors, help, alerts and the service name these pages.
pages=$(grep -aohE 'docs/((guides|reference)/[a-z-]+|runbooks|README)\.md' "$dir/root/usr/bin/tidewire" ../systemd/*.service | sort -u)
for manual in "$dir/root/usr/share/doc/tidewire" "$dir/archive"; do
	for file in $pages; do [ -s "$manual/$file" ] || fail "$manual lacks $file"; done
	links=$(grep -roP --include '*.md' '\]\(\K[\w./-]*[./][\w./-]+(?=[#)])' "$manual")
	while IFS=: read -r page link; do
		[ -e "${page%/*}/$link" ] || fail "$page links to $link, which is not installed"
	done <<<"$links"
done
[ "$(find "$dir/root" -type f -printf '%T@\n' | sort -u | wc -l)" = 1 ] || fail "not every file has the time of the commit, so two builds differ"
# The SBOM has exactly those libraries of npm whose licences the console shows.
diff <(sed -n 's|^Source: .*/package/\(.*\)/v/\(.*\)|\1@\2|p' ../../broker/internal/frontend/console/dist/licences.txt | sort) \
	<(sed -n 's|.*"purl": "pkg:npm/\(.*\)".*|\1|p' "$dir"/release/*_sbom.cdx.json | sed 's/%40/@/' | sort) || fail "the SBOM and the console differ"
dpkg-deb -I "$dir"/release/*.deb conffiles | grep -qx /etc/tidewire/tidewire.yaml || fail "the settings are not a conffile"
"$dir/root/usr/bin/tidewire" config check "$dir/root/etc/tidewire/tidewire.yaml"
for script in ./*.sh ../image/*.sh; do bash -n "$script"; done

# systemd-analyze wants the program and the manual page of the unit to be there.
for name in tidewire.service tidewire-mirror.service; do
	unit=$dir/$name
	sed -e "s|/usr/bin/tidewire|$dir/root/usr/bin/tidewire|" -e '/^Documentation=/d' "$dir/root/usr/lib/systemd/system/$name" >"$unit"
	wrong=$(systemd-analyze verify --man=no "$unit" 2>&1 | grep -F "$name" || true)
	[ -z "$wrong" ] || fail "$wrong"
	systemd-analyze security --offline=yes --threshold=20 "$unit" >"$dir/score" || fail "$name is more exposed than 2.0: $(tail -n 1 "$dir/score")"
	tail -n 1 "$dir/score"
done
