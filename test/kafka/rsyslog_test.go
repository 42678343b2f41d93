package kafka

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// These configurations of rsyslog take a file and a broker. The Kafka modules get only their required parameters.
const (
	rsyslogShipper = `module(load="imfile") module(load="omkafka")
		input(type="imfile" file=%q tag="shop:" ruleset="ship")
		ruleset(name="ship") { action(type="omkafka" broker=%q topic="logs") }`
	rsyslogCollector = `module(load="imkafka")
		ruleset(name="collect") { action(type="omfile" file=%q) }
		input(type="imkafka" broker=%q topic="logs" consumergroup="collector" ruleset="collect")`
)

// One rsyslog ships a file to a topic that nobody has created, and another collects it in a group.
func TestOtherRsyslog(t *testing.T) {
	t.Parallel()
	c := startCluster(t, harness.ClusterConfig{Place: func(_ int, node *harness.Config) {
		node.Flags = append(node.Flags, "--kafka-auto-create", fmt.Sprint("--kafka-partitions=", partitions))
	}}, "")
	var sent []string
	for i := range 1000 {
		sent = append(sent, fmt.Sprintf("order %04d is paid", i))
	}
	in, out := filepath.Join(t.TempDir(), "in"), filepath.Join(t.TempDir(), "out")
	must(t, os.WriteFile(in, []byte(strings.Join(sent, "\n")+"\n"), 0o600))
	startRsyslog(t, fmt.Sprintf(rsyslogShipper, in, c.seeds[0]))

	// A group without offsets would start at the end of the topic.
	var start kadm.Offsets
	for p := range int32(partitions) {
		start.AddOffset("logs", p, 0, -1)
	}
	await(t, func() error { return kadm.NewClient(c.client).CommitAllOffsets(t.Context(), "collector", start) })
	startRsyslog(t, fmt.Sprintf(rsyslogCollector, out, c.seeds[1]))

	await(t, func() error {
		text, err := os.ReadFile(out)
		var got []string
		for line := range strings.Lines(string(text)) {
			_, message, _ := strings.Cut(strings.TrimSpace(line), "shop: ")
			got = append(got, strings.TrimSuffix(message, "#012")) // the escaped newline of omkafka's template
		}
		if slices.Sort(got); !slices.Equal(got, sent) {
			return fmt.Errorf("%d lines arrived for %d sent (%v), starting with %.200q", len(got), len(sent), err, text)
		}
		offsets, err := c.committed(t, "collector", "logs")
		if offsets[0]+offsets[1]+offsets[2] != int64(len(sent)) {
			return fmt.Errorf("the group has committed %v for %d lines (%v)", offsets, len(sent), err)
		}
		return nil
	})
}

// startRsyslog runs a private rsyslogd until the test ends. Its own messages go to the test's output.
func startRsyslog(t *testing.T, config string) {
	t.Helper()
	dir := t.TempDir()
	file := filepath.Join(dir, "rsyslog.conf")
	config = fmt.Sprintf("global(workDirectory=%q processInternalMessages=\"on\")\n%s\n", dir, config)
	must(t, os.WriteFile(file, []byte(config), 0o600))
	cmd := exec.CommandContext(t.Context(), "kafka-rsyslogd", "-n", "-iNONE", "-f", file)
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatalf("%v (make kafka-others installs it)", err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
}
