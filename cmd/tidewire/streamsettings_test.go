package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// sampleOf returns a valid value of a setting, and the flag that sets it. A higher step gives a higher value.
func sampleOf(s streamsettings.Setting, step uint64) (uint64, string) {
	n := s.Least + step
	switch {
	case s.Unit == streamsettings.Switch:
		return 1, "--" + s.Flag()
	case s.Unit == streamsettings.Duration:
		n = s.Least + step*uint64(time.Hour)
		return n, fmt.Sprintf("--%s=%s", s.Flag(), time.Duration(n))
	case s.Key == "replicas": // there is one node
		n = 1
	}
	return n, fmt.Sprintf("--%s=%d", s.Flag(), n)
}

// Each setting reaches the catalog by its flags, and another cluster by export, backup and mirror. Some settings exclude
// each other, so each has its own stream.
func TestEverySettingIsCopied(t *testing.T) {
	t.Parallel()
	start := func() *shell {
		n := sure(broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), TieringStore: t.TempDir()}))
		t.Cleanup(func() { clitest.StopNode(t, n) })
		return newCLI(t, n)
	}
	check := func(after string, c *shell, s streamsettings.Setting, want uint64) {
		t.Helper()
		conn := sure(grpc.NewClient(c.env["TIDEWIRE_SERVER"], grpc.WithTransportCredentials(insecure.NewCredentials())))
		defer conn.Close()
		st := sure(adminv1.NewStreamServiceClient(conn).GetStream(t.Context(), &adminv1.GetStreamRequest{Name: s.Key})).Stream
		if got := s.Get(st); got != want {
			t.Errorf("after %s, %s is %d, want %d", after, s.Key, got, want)
		}
	}
	source, applied, restored, mirrored, standby, store := start(), start(), start(), start(), start(), t.TempDir()
	all := []string{"--all", "--from", source.env["TIDEWIRE_SERVER"]}
	for step, verb := range []string{"create", "edit --yes"} {
		for _, s := range streamsettings.All {
			want, flag := sampleOf(s, uint64(step+1))
			if verb == "create" && s.Help == "" {
				want, flag = 0, ""
			}
			source.says(fmt.Sprintf("stream %s %s %s", verb, s.Key, flag))
			check(verb, source, s, want)
			applied.typing(source.ok("export")).ok("apply", "-f", "-", "--yes")
			check(verb+" and apply", applied, s, want)
		}
		standby.ok(append([]string{"mirror", "--once"}, all...)...)
	}
	source.ok("backup", "create", store)
	restored.ok("backup", "restore", store)
	for _, s := range streamsettings.All {
		if shown := source.ok("stream", "show", s.Key, "--json"); !strings.Contains(shown, "\n  \""+s.Key) {
			t.Errorf("stream show lacks %s:\n%s", s.Key, shown)
		}
		want, _ := sampleOf(s, 2)
		check("a restore", restored, s, want)
		mirrored.ok("mirror", s.Key, "--from", source.env["TIDEWIRE_SERVER"], "--once")
		mirrored.ok("mirror", "promote", s.Key, "--from", source.env["TIDEWIRE_SERVER"], "--yes")
		if strings.HasPrefix(s.Key, "tier_") { // each cluster has its own object storage
			want = 0
		}
		check("a mirror", mirrored, s, want)
	}
	standby.ok(append([]string{"mirror", "promote", "--yes"}, all...)...)
	for _, s := range streamsettings.All {
		want, _ := sampleOf(s, 2)
		if strings.HasPrefix(s.Key, "tier_") { // each cluster has its own object storage
			want = 0
		}
		check("a move", standby, s, want)
	}

	source.says("stream edit tier_after --tier-bytes 1MiB", "after 2h, or if a partition has more than")
	source.fails(2, []string{"stream", "edit", "max_age", "--seal=false", "--max-age="}, "nothing to change")
}

// The mirror of one stream follows a changed setting, or reports it.
func TestMirrorReportsEveryChangedSetting(t *testing.T) {
	t.Parallel()
	source := clitest.StartNode(t, t.TempDir(), false)
	from, to := newCLI(t, source), newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	for _, s := range streamsettings.All {
		if s.Local || s.Key == "sealed" { // promote seals
			continue
		}
		for step, verb := range []string{"create", "edit --yes"} {
			_, flag := sampleOf(s, uint64(step+1))
			from.says(fmt.Sprintf("stream %s %s %s", verb, s.Key, flag))
			got := to.run("mirror", s.Key, "--from", source.Addr().String(), "--once")
			want := step == 1 && s.Key != "max_record_bytes"
			if got.code != 0 || strings.Contains(got.out+got.err, "the target does not follow") != want {
				t.Errorf("after %s %s: %+v", verb, flag, got)
			}
		}
	}
}
