//go:build long

package compat

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// otherClusters are the archives of three nodes that killedClusters lacks.
var otherClusters = archives("*-three-stopped", "*-format20", "*-importing", "*-moving", "*-kafka-bucket")

// TestOtherStoredData is TestStoredData for the other archives.
func TestOtherStoredData(t *testing.T) {
	forEach(t, without(archives("*"), quickWithAll), (*fixture).openWithAll)
}

// TestOtherStoredMajorities is TestStoredMajority for the other clusters.
func TestOtherStoredMajorities(t *testing.T) { forEach(t, otherClusters, (*fixture).openWithTwo) }

// TestRecoverOthersBeforeMigration is TestRecoverBeforeMigration for the other clusters.
func TestRecoverOthersBeforeMigration(t *testing.T) {
	forEach(t, otherClusters, (*fixture).openSurvivor)
}

// TestFirstNodeBecomesCluster makes a node of the release without clusters the first node of a cluster. The two new
// nodes then serve its records.
func TestFirstNodeBecomesCluster(t *testing.T) {
	forEach(t, []string{"9d583a4-killed"}, func(f *fixture) {
		c := harness.NewCluster(f.t, harness.ClusterConfig{Place: func(node int, cfg *harness.Config) {
			if node == 0 {
				cfg.Dir = filepath.Join(f.dir, "d")
			}
		}})
		c.Tidewire("stream", "edit", "numbers", "--replicas", "3", "--yes")
		c.Tidewire("cluster", "status", "--wait", harness.Timeout.String())
		c.Nodes[0].Stop()
		numbers := strings.Fields(c.Tidewire("sub", "numbers", "--from", "first", "--no-follow"))
		f.same("numbers", numbers, countTo(6000))
	})
}
