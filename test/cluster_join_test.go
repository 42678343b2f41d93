package test

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestClusterRefuses starts nodes that may not join the cluster. Each must end and say why, while the cluster goes on.
func TestClusterRefuses(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(harness.Seed(t), 23))
	r := newTestCluster(t, harness.NewCluster(t, harness.ClusterConfig{}), rng, nil).startLoad()
	r.await(1000)

	wrongSecret := harness.NewServer(t, harness.Config{Manual: true, Flags: []string{"--join", r.Addresses()},
		Env: []string{"TIDEWIRE_CLUSTER_SECRET=another one than the cluster's"}})
	refused(t, "a wrong secret", wrongSecret)

	foreign := harness.NewCluster(t, harness.ClusterConfig{Nodes: 1}).Nodes[0]
	foreign.Stop()
	s := r.Others(r.Leader(r.journal, 0))[0]
	s.Stop()
	own := s.Dir() + ".own"
	replaceDir(t, s.Dir(), own, foreign.Dir())
	refused(t, "the data of another cluster", s)

	if err := os.RemoveAll(s.Dir()); err != nil {
		t.Fatal(err)
	}
	refused(t, "an emptied disk", s)

	replaceDir(t, s.Dir(), filepath.Join(t.TempDir(), "none"), own)
	s.Start()
	old := t.TempDir()
	s.Stop()
	if err := os.CopyFS(filepath.Join(old, "data"), os.DirFS(s.Dir())); err != nil {
		t.Fatal(err)
	}
	s.Start()
	r.await(1000)
	s.Stop()
	newest := s.Dir() + ".newest"
	replaceDir(t, s.Dir(), newest, filepath.Join(old, "data"))
	refused(t, "an old copy of its data", s)
	replaceDir(t, s.Dir(), filepath.Join(old, "used"), newest)
	s.Start()
	r.finish()
}

// replaceDir moves a directory away if it exists, and moves another to its place.
func replaceDir(t *testing.T, dir, away, by string) {
	t.Helper()
	if err := os.Rename(dir, away); err != nil && !os.IsNotExist(err) {
		t.Fatal(err)
	}
	if err := os.Rename(by, dir); err != nil {
		t.Fatal(err)
	}
}

// refused fails the test if the node starts.
func refused(t *testing.T, why string, s *harness.Server) {
	t.Helper()
	err := s.TryStart()
	if err == nil {
		t.Errorf("%s: the node started", why)
		s.Stop()
		return
	}
	t.Logf("%s: %v", why, err)
}
