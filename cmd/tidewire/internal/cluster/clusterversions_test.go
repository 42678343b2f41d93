package cluster

import (
	"strings"
	"testing"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestDescribeVersions(t *testing.T) {
	builds := []*adminv1.EarlierBuild{{Name: "0.3.0", Format: 21}}
	for want, format := range map[string]*adminv1.DataFormat{
		"version: new on node 1,3; not known (reads format 21) on node 2\n":  nil,
		"possible to 0.3.0 (format 21), kept by cluster.max-format 21\n":     {Used: 21, MaxFormat: 21, RollbackTo: builds},
		"possible to 0.3.0 (format 21), until all nodes run a newer build\n": {Used: 21, RollbackTo: builds},
	} {
		nodes := []*adminv1.Member{{Id: 1, Version: "new"}, {Id: 2, NewestFormat: 21}, {Id: 3, Version: "new"}}
		j := toClusterJSON(&adminv1.Cluster{Nodes: nodes, DataFormat: format}, nil)
		if got := describeVersions(&j); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q in it", got, want)
		}
	}
}
