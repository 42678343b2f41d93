//go:build franz

package kafka

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// exceptions are the tests of franz-go that cannot pass, as patterns of go test -skip. Those of share groups, the new protocol of groups, SCRAM
// and OAuth skip themselves.
var exceptions = []string{
	"^TestTxn",                             // Tidewire has no transactions
	"^TestConsumeRegex$",                   // it expects the topic __consumer_offsets
	"^TestPooling$",                        // it expects compressed answers to Fetch
	"^TestConsumeMaxDecompressBatchBytes$", // a batch has at most 1 MiB unpacked
	"^TestIssueFetchLargerThanBrokerMaxReadBytes$", // likewise
}

// TestFranzSuite runs franz-go's own tests against three nodes. FRANZ_RUN chooses some of them.
func TestFranzSuite(t *testing.T) {
	c := startCluster(t, harness.ClusterConfig{}, "")
	suite := exec.CommandContext(t.Context(), "go", "test", "-count=1", "-vet=off", "-v", "-timeout=15m", "-run", os.Getenv("FRANZ_RUN"),
		"-skip", strings.Join(exceptions, "|"), "github.com/twmb/franz-go/pkg/kgo")
	suite.Env = append(os.Environ(), "KGO_SEEDS="+c.nodes.Addresses(), "KGO_TEST_RF=3", "KGO_TEST_RECORDS=5000", "KGO_LOG_LEVEL=none")
	suite.Stdout, suite.Stderr = os.Stdout, os.Stderr
	must(t, suite.Run())
}
