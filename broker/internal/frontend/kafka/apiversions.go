package kafka

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// apiVersions lists the requests that the front end offers, with the newest version of each.
func (c *conn) apiVersions(_ *kmsg.ApiVersionsRequest, resp *kmsg.ApiVersionsResponse) {
	for _, key := range slices.Sorted(maps.Keys(requests)) {
		resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{
			ApiKey:     key.Int16(),
			MaxVersion: requests[key].newest,
		})
	}
}

// olderAPIVersions answers an ApiVersions request that is newer than the front end knows. It answers in version 0,
// which every client can read. The client then asks again with an older version.
func (c *conn) olderAPIVersions(correlation int32) answer {
	return answer{
		keepsReset: true,
		done:       make(chan struct{}),
		finish: func() ([]byte, bool) {
			resp := &kmsg.ApiVersionsResponse{ErrorCode: kerr.UnsupportedVersion.Code}
			c.apiVersions(nil, resp)
			return encode(correlation, resp), true
		},
	}
}
