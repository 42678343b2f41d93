package records

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// noteTimeout limits how long the admin call for a note on stderr may delay the reading.
const noteTimeout = 2 * time.Second

// askForNote calls the admin API to find out whether the user needs a warning, unless sub is quiet. If the call
// fails, for example for lack of permission, sub reads without the warning.
func (v *sub) askForNote(ctx context.Context, ask func(context.Context, *grpc.ClientConn) error) {
	if !v.quiet {
		ctx, cancel := context.WithTimeout(ctx, noteTimeout)
		defer cancel()
		_ = v.AskAdmin(ctx, ask)
	}
}

// noteZone warns if no node is in the zone of --zone.
func (v *sub) noteZone(ctx context.Context) {
	zone := v.Zone.Value.String()
	if zone == "" {
		return
	}
	v.askForNote(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		got, err := adminv1.NewClusterServiceClient(conn).GetCluster(ctx, &adminv1.GetClusterRequest{})
		for _, n := range got.GetCluster().GetNodes() {
			if n.Zone == zone {
				return nil
			}
		}
		if err == nil {
			fmt.Fprintf(v.App.Err, "note: no node is in zone %s, so the command reads from any zone\n", zone)
		}
		return err
	})
}

// noteRestoring warns of streams whose restore is not complete, because reading them to the end misses records.
func (v *sub) noteRestoring(ctx context.Context, streams []client.Stream) {
	request := &adminv1.ListStreamsRequest{PageSize: 1000}
	if len(streams) == 1 {
		request.NamePrefix = streams[0].Name
	}
	v.askForNote(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
		for {
			got, err := adminv1.NewStreamServiceClient(conn).ListStreams(ctx, request)
			for _, st := range got.GetStreams() {
				isSame := func(read client.Stream) bool { return read.ID == st.Id }
				if st.Restoring && st.Mirror == nil && slices.ContainsFunc(streams, isSame) {
					fmt.Fprintf(v.App.Err, "note: the restore of stream %s is not complete, "+
						"so records may be missing\n", st.Name)
				}
			}
			request.PageToken = got.GetNextPageToken()
			if request.PageToken == "" {
				return err
			}
		}
	})
}

// notePause says why a member of a paused consumer gets no records. c may be nil.
func (v *sub) notePause(c *adminv1.Consumer) {
	if c.GetPausedUntil() != nil && !v.quiet {
		fmt.Fprintf(v.App.Err, "note: the %s %s is paused, so the command waits; "+
			"to resume it: tidewire consumer resume %[2]s --stream %s\n",
			kindNames[c.Kind], c.Name, c.Streams[0])
	}
}
