package main

import (
	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/problem"
)

// readingConnection is connection for a command that reads records. It also has --zone.
func (a *app) readingConnection(c *cobra.Command) *connection {
	cn := a.connection(c)
	c.Flags().String("zone", "", "`NAME` of your zone, to read from a replica there (see tidewire context --help)")
	_ = c.RegisterFlagCompletionFunc("zone", cobra.NoFileCompletions) // fails only for unknown flags
	cn.zone = c.Flags().Lookup("zone")
	return cn
}

// readZone returns the first that is given of --zone, TIDEWIRE_ZONE and the zone of the context in use.
func (cn *connection) readZone() (string, error) {
	if cn.zone == nil {
		return "", nil
	}
	zone, origin := cn.app.getenv("TIDEWIRE_ZONE"), "TIDEWIRE_ZONE"
	if cn.zone.Changed {
		zone, origin = cn.zone.Value.String(), "--zone"
	} else if e, _ := cn.entry(); zone == "" && e != nil && e.Server == cn.address() { // check reports a bad context
		return e.Zone, nil
	}
	if err := cluster.ValidZone(zone); err != nil {
		return "", &problem.Error{ID: explain.Usage, What: origin + " is wrong", Err: err, Code: problem.ExitUsage}
	}
	return zone, nil
}
