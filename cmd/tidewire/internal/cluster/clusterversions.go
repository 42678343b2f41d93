package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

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
	j := &dataFormatJSON{f.Used, f.Allowed, f.MaxFormat, []rollbackJSON{}}
	for _, to := range append(ownBuild(c), f.RollbackTo...) {
		j.RollbackTo = append(j.RollbackTo, rollbackJSON{to.Name, to.Format, f.MaxFormat != 0 && f.MaxFormat <= to.Format})
	}
	return j
}

// ownBuild returns what a node of 0.2.0 leaves out during an upgrade: the others can return to its own build.
func ownBuild(c *adminv1.Cluster) []*adminv1.EarlierBuild {
	own := &adminv1.EarlierBuild{Name: "0.2.0", Format: catalog.FormatUpgrade - 1}
	upgrading := slices.ContainsFunc(c.Nodes, func(n *adminv1.Member) bool { return n.NewestFormat > own.Format })
	listed := slices.ContainsFunc(c.DataFormat.RollbackTo, func(b *adminv1.EarlierBuild) bool { return b.Format == own.Format })
	if !upgrading || listed || c.DataFormat.Used > own.Format {
		return nil
	}
	return []*adminv1.EarlierBuild{own}
}

// describeVersions returns the paragraph of cluster status about versions and rollbacks.
func describeVersions(c *clusterJSON) string {
	var versions []string
	var newest uint32
	nodes := make(map[string][]uint64)
	for _, n := range c.Nodes {
		newest = max(newest, n.NewestFormat)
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
	if f.Used < catalog.FormatUpgrade {
		text += "rollback: " + f.rollback() + "\n"
	}
	if newest >= catalog.FormatUpgrade && newest > f.Used {
		text += fmt.Sprintf("upgrade: `tidewire cluster upgrade` begins data format %d, and ends the rollback\n", newest)
	}
	return text
}

// version names a build for people. The builds of 0.1.0 differ in their formats, and Build has their commits.
func (r rollbackJSON) version() string {
	if r.Format <= catalog.FormatCommits {
		r.Build = "0.1.0"
	}
	return fmt.Sprintf("%s (format %d)", r.Build, r.Format)
}

func (f *dataFormatJSON) rollback() string {
	const cleanStop = ". It needs a clean stop of each node" // a WAL that runs is not ended by cluster.max-format on another node
	var kept, ways, open []string
	for _, to := range f.RollbackTo {
		switch {
		case to.Kept:
			kept = append(kept, to.version())
		case to.Format+1 >= catalog.FormatUpgrade: // only the command ends it
			ways = append(ways, to.version())
		default:
			open = append(open, to.version())
		}
	}
	if len(open) > 0 {
		ways = append(ways, strings.Join(open, " or ")+" until a newer format is used, which cluster.max-format can prevent")
	}
	switch {
	case len(kept) > 0:
		return fmt.Sprintf("possible to %s, kept by cluster.max-format %d"+cleanStop, strings.Join(kept, " or "), f.MaxFormat)
	case len(ways) > 0:
		return "possible to " + strings.Join(ways, "; also to ") + cleanStop
	}
	return "not possible, no earlier build reads this data format"
}
