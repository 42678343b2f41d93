package kafka

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func (c *conn) apiVersions(_ *kmsg.ApiVersionsRequest, resp *kmsg.ApiVersionsResponse) {
	for _, key := range slices.Sorted(maps.Keys(requests)) {
		resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key.Int16(), MaxVersion: requests[key].newest})
	}
}

// olderAPIVersions answers a version of ApiVersions that the front end does not know. Every client reads version 0, and then asks again.
func (c *conn) olderAPIVersions(correlation int32) answer {
	return answer{early: true, done: make(chan struct{}), finish: func() ([]byte, bool) {
		resp := &kmsg.ApiVersionsResponse{ErrorCode: kerr.UnsupportedVersion.Code}
		c.apiVersions(nil, resp)
		return encode(correlation, resp), true
	}}
}
