package kafka

import (
	"reflect"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// request is a kind of request that the front end offers.
type request struct {
	newest int16 // it serves all versions up to this one, because some clients send old ones without asking
	serve  func(*conn, kmsg.Request, kmsg.Response)
}

// requests lists the requests that the front end offers. It is set in init, because apiVersions refers to it, which
// would be an initialization cycle.
var requests map[kmsg.Key]request

func init() {
	requests = map[kmsg.Key]request{
		kmsg.ApiVersions:      serves(3, (*conn).apiVersions),
		kmsg.SASLHandshake:    serves(1, (*conn).saslHandshake),
		kmsg.SASLAuthenticate: serves(2, (*conn).saslAuthenticate),

		kmsg.Metadata:       serves(11, (*conn).metadata),
		kmsg.Produce:        {newest: 9}, // next reads it field by field
		kmsg.InitProducerID: serves(4, (*conn).initProducerID),
		kmsg.Fetch:          serves(12, (*conn).fetch),
		kmsg.ListOffsets:    serves(6, (*conn).listOffsets),

		kmsg.FindCoordinator: serves(3, (*conn).findCoordinator),
		kmsg.JoinGroup:       serves(7, (*conn).joinGroup),
		kmsg.SyncGroup:       serves(5, (*conn).syncGroup),
		kmsg.Heartbeat:       serves(4, (*conn).heartbeat),
		kmsg.LeaveGroup:      serves(4, (*conn).leaveGroup),
		kmsg.OffsetCommit:    serves(8, (*conn).offsetCommit),
		kmsg.OffsetFetch:     serves(7, (*conn).offsetFetch),
		kmsg.OffsetDelete:    serves(0, (*conn).offsetDelete),
		kmsg.ListGroups:      serves(4, (*conn).listGroups),
		kmsg.DescribeGroups:  serves(5, (*conn).describeGroups),
		kmsg.DeleteGroups:    serves(2, (*conn).deleteGroups),

		kmsg.CreateTopics:            serves(7, (*conn).createTopics),
		kmsg.DeleteTopics:            serves(6, (*conn).deleteTopics),
		kmsg.CreatePartitions:        serves(3, (*conn).createPartitions),
		kmsg.DeleteRecords:           serves(2, (*conn).deleteRecords),
		kmsg.DescribeCluster:         serves(0, (*conn).describeCluster),
		kmsg.DescribeConfigs:         serves(4, (*conn).describeConfigs),
		kmsg.DescribeLogDirs:         serves(4, (*conn).describeLogDirs),
		kmsg.AlterConfigs:            serves(2, (*conn).alterConfigs),
		kmsg.IncrementalAlterConfigs: serves(1, (*conn).incrementalAlterConfigs),

		kmsg.DescribeACLs:               serves(2, (*conn).describeACLs),
		kmsg.ListPartitionReassignments: serves(0, (*conn).listReassignments),
		kmsg.AlterPartitionAssignments:  serves(0, (*conn).alterReassignments),
	}
}

// serves returns the table entry for a handler that fills in a response, in all versions up to newest. The handler may
// block.
func serves[Q kmsg.Request, A kmsg.Response](newest int16, serve func(*conn, Q, A)) request {
	return request{
		newest: newest,
		serve:  func(c *conn, req kmsg.Request, resp kmsg.Response) { serve(c, req.(Q), resp.(A)) },
	}
}

const (
	// maxProduce is the size of the largest Produce request, as in Kafka. The front end holds only one of its batches
	// at a time.
	maxProduce = 100 << 20
	// maxRequest is the size limit of any other request. With little memory, the limit is lower, except for SyncGroup.
	maxRequest = 1 << 20
	// smallRequest is the size up to which decoding a request needs no extra memory budget. An unauthenticated client
	// may send no larger request, except the one with its token.
	smallRequest = 4 << 10
	// decodeGrowth is how many bytes kmsg may allocate for each byte of a request: it makes each list as long as the
	// rest of the request allows.
	decodeGrowth = 256
)

// next reads a request. After an error, the connection ends without an answer: Kafka's protocol has none for a request
// that cannot be decoded.
func (c *conn) next() (answer, error) {
	f := &frame{conn: c, left: 4}
	f.renewDeadline()
	f.left = int(f.int32())
	if c.sasl == saslBare {
		return c.readBareToken(f)
	}
	if f.left > maxProduce {
		return answer{}, tooLarge(f.left, maxProduce)
	}
	key := kmsg.Key(f.int16())
	version := f.int16()
	correlation := f.int32()
	if name, _ := f.text(); !c.authenticated.Load() && c.unwritten.Load() == 0 {
		c.clientID = name
	}
	kind, offered := requests[key]
	switch {
	case f.err != nil:
		return answer{}, f.err
	case key == kmsg.ApiVersions && version > kind.newest:
		f.skip(f.left)
		return c.olderAPIVersions(correlation), f.err
	case !offered:
		return answer{}, notOffered(key)
	case version < 0 || version > kind.newest:
		return answer{}, refused(kerr.UnsupportedVersion,
			"Tidewire offers %s in the versions 0 to %d, and this client sent version %d. "+
				"Let it ask for the versions, or set its Kafka version to 2.8.", key.Name(), kind.newest, version)
	}
	if err := c.admit(key); err != nil {
		return answer{}, err
	}
	req := key.Request()
	req.SetVersion(version)
	f.flexible = req.IsFlexible()
	f.skipTags()
	if key == kmsg.Produce {
		return c.produce(f, correlation, version)
	}
	if key == kmsg.SASLAuthenticate && f.left > maxSASL && f.left <= maxRequest {
		return c.refuseLargeToken(f, correlation, req.ResponseKind().(*kmsg.SASLAuthenticateResponse))
	}
	if err := c.decode(f, req); err != nil {
		return answer{}, err
	}
	return answer{
		done:       make(chan struct{}),
		keepsReset: key == kmsg.ApiVersions,
		finish: func() ([]byte, bool) {
			resp := req.ResponseKind()
			kind.serve(c, req, resp)
			return encode(correlation, resp), !c.closeAfterAnswer
		},
	}, nil
}

func tooLarge(size, most int) error {
	return refused(kerr.MessageTooLarge, "A request has %d bytes, limit %d. The node closes the connection.", size, most)
}

// decode reads the rest of a request into req.
func (c *conn) decode(f *frame, req kmsg.Request) error {
	limit := smallRequest
	factor := decodeGrowth
	read := req.ReadFrom
	if sync, is := req.(*kmsg.SyncGroupRequest); is {
		factor = 1
		read = func(body []byte) error { return readSyncGroup(sync, body) }
	}
	if _, is := req.(*kmsg.SASLAuthenticateRequest); is {
		limit = maxSASL
		factor = decodeGrowth / 8 // it has no lists, only tags
	} else if c.client != nil {
		limit = int(min(maxRequest, c.server.Memory.Transit.Limit()/2/int64(factor)))
	}
	size := f.left
	switch {
	case f.err != nil:
		return f.err
	case size > limit:
		return tooLarge(size, limit)
	}
	if err := c.reserveMemory(size); err != nil {
		return err
	}
	body := f.fill(make([]byte, size))
	if size > smallRequest && f.err == nil { // only now, or a client that sends slowly would hold this much
		f.err = c.reserveMemory(size * factor)
	}
	if f.err == nil && read(body) != nil {
		f.malformed("it is no " + kmsg.NameForKey(req.Key()))
	}
	if f.err == nil {
		// the front end and the response have an item for each in the request
		c.requestMemory.Set(int64(2*size + 3*listBytes(reflect.ValueOf(req).Elem())))
	}
	return f.err
}

// listBytes returns the size of the lists of structures and strings in v.
func listBytes(v reflect.Value) (n int) {
	switch v.Kind() {
	case reflect.Struct:
		for _, field := range v.Fields() {
			n += listBytes(field)
		}
	case reflect.Slice:
		item := v.Type().Elem()
		n = v.Len() * int(item.Size())
		for i := 0; item.Kind() == reflect.Struct && i < v.Len(); i++ {
			n += listBytes(v.Index(i))
		}
	}
	return n
}
