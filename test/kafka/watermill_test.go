package kafka

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestOtherWatermill runs the tests of Watermill's adapter for Kafka, which include its suite for every Pub/Sub.
// make kafka-others builds them from watermill.mod.
func TestOtherWatermill(t *testing.T) {
	c := startCluster(t, harness.ClusterConfig{Place: func(_ int, node *harness.Config) {
		node.Flags = append(node.Flags, "--kafka-auto-create")
	}}, "")
	// Its tests share one consumer group, so those that run at the same time keep rebalancing each other.
	suite := exec.CommandContext(t.Context(), "../../build/watermill-kafka.test", "-test.v", "-test.short", "-test.parallel=1", "-test.timeout=8m")
	suite.Env = append(os.Environ(), "WATERMILL_TEST_KAFKA_BROKERS="+c.nodes.Addresses())
	out, err := suite.CombinedOutput()
	// The suite skips the tests that do not apply to the adapter, and those that need Docker. Their parents pass, and count here.
	const want = 62
	if passed := strings.Count(string(out), "--- PASS"); err != nil || passed != want {
		t.Errorf("%d tests have passed, want %d: %v\n%s", passed, want, err, out)
	}
}
