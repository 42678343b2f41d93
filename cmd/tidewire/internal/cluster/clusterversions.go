package cluster

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// dataFormatJSON is the cluster's data format and the possible rollbacks, as --json prints them.
type dataFormatJSON struct {
	Used       uint32         `json:"used" doc:"newest format that the cluster has written"`
	Allowed    uint32         `json:"allowed" doc:"newest format that it may write; old nodes and cluster.max-format limit it"`
	MaxFormat  uint32         `json:"max_format,omitempty" doc:"lowest cluster.max-format of the nodes; missing if none has the setting"`
	RollbackTo []rollbackJSON `json:"rollback_to" doc:"earlier builds to which a rollback is possible, newest first"`
}

type rollbackJSON struct {
	Build  string `json:"build" doc:"name of the build in the changelog"`
	Format uint32 `json:"format" doc:"newest format that the build reads"`
	Kept   bool   `json:"kept" doc:"cluster.max-format keeps this rollback possible"`
}

func toDataFormatJSON(c *adminv1.Cluster) *dataFormatJSON {
	f := c.GetDataFormat()
	if f == nil {
		return nil
	}
	j := &dataFormatJSON{Used: f.Used, Allowed: f.Allowed, MaxFormat: f.MaxFormat, RollbackTo: []rollbackJSON{}}
	for _, to := range f.RollbackTo {
		kept := f.MaxFormat != 0 && f.MaxFormat <= to.Format
		j.RollbackTo = append(j.RollbackTo, rollbackJSON{Build: to.Name, Format: to.Format, Kept: kept})
	}
	return j
}

// describeVersions returns the paragraph of cluster status about versions and rollbacks.
func describeVersions(c *clusterJSON) string {
	var versions []string
	nodes := make(map[string][]uint64)
	for _, n := range c.Nodes {
		version := cmp.Or(n.Version, "not known")
		if n.NewestFormat != 0 {
			version += fmt.Sprintf(" (reads format %d)", n.NewestFormat)
		}
		if nodes[version] == nil {
			versions = append(versions, version)
		}
		nodes[version] = append(nodes[version], n.ID)
	}
	if len(versions) > 1 {
		for i, version := range versions {
			versions[i] += " on node " + cli.NodeList(nodes[version])
		}
	}
	text := "\nversion: " + strings.Join(versions, "; ") + "\n"
	f := c.DataFormat
	if f == nil {
		return text
	}
	text += fmt.Sprintf("data format: %d in use, up to %d allowed\n", f.Used, f.Allowed)
	for _, to := range f.RollbackTo {
		until := "until all nodes run a newer build"
		if to.Kept {
			until = fmt.Sprintf("kept by cluster.max-format %d", f.MaxFormat)
		}
		text += fmt.Sprintf("rollback: possible to %s (format %d), %s\n", to.Build, to.Format, until)
	}
	return text
}
