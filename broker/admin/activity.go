package admin

import (
	"context"
	"slices"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// GetActivity implements adminv1.ClusterServiceServer. It leaves out the streams that the caller may not see.
func (s *Server) GetActivity(ctx context.Context, _ *adminv1.GetActivityRequest) (*adminv1.GetActivityResponse, error) {
	if s.services.Activity != nil {
		out := s.services.Activity(ctx)
		hideActivity(out, s.hides(ctx))
		return out, nil
	}
	look, err := s.look(ctx, s.viewerOf(ctx), nil)
	if err != nil {
		return nil, err
	}
	return look.state.Activity, nil
}

func hideActivity(out *adminv1.GetActivityResponse, hidden func(stream string) bool) {
	out.Streams = slices.DeleteFunc(out.Streams, func(st *adminv1.StreamActivity) bool { return hidden(st.Name) })
	for _, n := range out.Nodes {
		if hidden(n.FillingStream) {
			n.FillingStream = ""
		}
		if hidden(n.LargestStream) {
			n.LargestStream, n.LargestBytes = "", 0
		}
		if n.DiskForecast != nil && hidden(n.DiskForecast.Stream) {
			n.DiskForecast.Stream = ""
		}
		n.ConsumerForecasts = slices.DeleteFunc(n.ConsumerForecasts, func(c *adminv1.ConsumerForecast) bool { return hidden(c.Stream) })
	}
}
