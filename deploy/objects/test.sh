#!/usr/bin/env bash
# Test the package objects, and a cluster that moves old records, on a real S3 server. The server checks secrets, checksums and conditions. It
# needs versitygw. 30 s after the build.
set -euo pipefail
cd "$(dirname "$0")"
PATH=$(../tools/path versitygw)
dir=$(mktemp -d)
export AWS_ACCESS_KEY_ID=tidewire AWS_SECRET_ACCESS_KEY=only-for-this-test
port=${PORT:-22100}
mkdir -p "$dir/buckets/tidewire" "$dir/meta"
ROOT_ACCESS_KEY=$AWS_ACCESS_KEY_ID ROOT_SECRET_KEY=$AWS_SECRET_ACCESS_KEY \
	versitygw --port "127.0.0.1:$port" posix --sidecar "$dir/meta" "$dir/buckets" >"$dir/log" 2>&1 &
server=$!
trap 'kill $server 2>/dev/null; wait $server 2>/dev/null || true; rm -rf "$dir"' EXIT
until (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do
	kill -0 $server 2>/dev/null || { cat "$dir/log"; exit 1; }
	sleep 0.1
done
cd ../..
export OBJECTS_TEST_URL="s3://tidewire/test?endpoint=http://127.0.0.1:$port"
go test -count 1 -run '^(TestStore|TestPutNew|TestList|TestNames|TestWrongSecret)$' ./internal/backup/objects
go test -count 1 -tags faults -run '^TestTiering$' ./broker/internal/testing/integration/upkeep
