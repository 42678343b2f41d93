package kafka_test

import (
	"crypto/tls"
	"encoding/binary"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
)

func TestVersions(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	c.send(&kmsg.ApiVersionsRequest{Version: 4})
	told := receiveRaw[*kmsg.ApiVersionsResponse](c, &kmsg.ApiVersionsRequest{})
	if wantCode(t, told.ErrorCode, nil, kerr.UnsupportedVersion, ""); len(told.ApiKeys) == 0 {
		t.Fatal("no versions")
	}
	for _, offered := range told.ApiKeys { // every version of every request gets an answer that a client can read
		for version := offered.MinVersion; version <= offered.MaxVersion; version++ {
			req := kmsg.RequestForKey(offered.ApiKey)
			if req.SetVersion(version); offered.ApiKey == kmsg.Produce.Int16() {
				req.(*kmsg.ProduceRequest).Acks = 1
			}
			one := dialRaw(t, n)
			askRaw[kmsg.Response](one, req)
			_ = one.Close()
		}
	}
	for _, req := range []kmsg.Request{&kmsg.ConsumerGroupHeartbeatRequest{}, &kmsg.FetchRequest{Version: 13}, &kmsg.MetadataRequest{Version: 12}} {
		c := dialRaw(t, n)
		c.send(req)
		c.ended()
	}
}

func TestBadRequestsEndTheConnection(t *testing.T) {
	t.Parallel()
	n := loneNode(t, func(c *env.Config) { c.FrameTimeout, c.HandshakeTimeout = time.Second, time.Second })
	c := dialRaw(t, n)
	c.create("a", 1)
	sized := func(b []byte, size int) []byte {
		return append(binary.BigEndian.AppendUint32(nil, uint32(size)), b[4:]...)
	}
	metadata, produce := encodeRequest(&kmsg.MetadataRequest{Version: 1}), encodeRequest(produceRequest("a", sealed(batchOf(valued("x")...))))
	var all []*rawClient
	for _, b := range [][]byte{
		sized(metadata, 2<<20), sized(produce, 200<<20), sized(produce, -1), sized(produce, 30), sized(metadata, len(metadata)-5),
		append(metadata[:len(metadata)-4:len(metadata)-4], 0x7f, 0xff, 0xff, 0xff), // topics
		produce[:len(produce)-20], // and then silence
	} {
		bad := dialRaw(t, n)
		bad.metadata()
		_, _ = bad.Write(b)
		all = append(all, bad)
	}
	for _, bad := range all {
		bad.ended()
	}
	c.holds("a", 0, "") // this client was idle for longer than HandshakeTimeout
	nodetest.Eventually(t, "the memory is free", func() bool { return n.Memory.Transit.Used() == 0 })
}

func TestRequestLargerThanMemory(t *testing.T) {
	t.Parallel()
	n := loneNode(t, func(c *env.Config) { c.MemoryLimit = 96 << 20 })
	c := dialRaw(t, n)
	const partitions = 12
	c.create("a", partitions)
	batches := make([][]byte, partitions)
	for i := range batches {
		batches[i] = sealed(batchOf(valued(strings.Repeat("x", 1_000_000))...))
	}
	if n.Memory.Transit.Limit() >= partitions*1_000_000 {
		t.Fatal("the request fits")
	}
	for _, told := range askRaw[*kmsg.ProduceResponse](c, produceRequest("a", batches...)).Topics[0].Partitions {
		wantCode(t, told.ErrorCode, told.ErrorMessage, nil, "")
	}
	if records := c.fetch("a", 0); len(records) != 1 {
		t.Errorf("%d records", len(records))
	}
}

func dialAsRole(m *nodetest.Matrix, n *node.Node, r nodetest.Role) *rawClient {
	c := dialRaw(m.T, n)
	config := m.Certs[r].ClientConfig("127.0.0.1", "")
	config.NextProtos = nil
	c.Conn = tls.Client(c.Conn, config)
	return c
}

func (c *rawClient) signIn(password string) *kmsg.SASLAuthenticateResponse {
	c.t.Helper()
	wantCode(c.t, askRaw[*kmsg.SASLHandshakeResponse](c, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"}).ErrorCode, nil, nil, "")
	return askRaw[*kmsg.SASLAuthenticateResponse](c, &kmsg.SASLAuthenticateRequest{Version: 2, SASLAuthBytes: []byte("\x00anybody\x00" + password)})
}

func TestWhoAClientIs(t *testing.T) {
	t.Parallel()
	ca := nodetest.NewCA(t)
	n := nodetest.StartSecure(t, ca, withDoor)
	m := nodetest.NewMatrixOf(t, ca, n)
	toOrders := batchOf(kmsg.Record{Value: []byte("v"), Headers: []kmsg.Header{{Key: "Tidewire-Record-Subject", Value: []byte("orders.new")}}})

	shop := dialAsRole(m, n, nodetest.Publisher)
	shop.stores("orders", toOrders, 0)
	wantCode(t, shop.tryFetch("orders", 0).ErrorCode, nil, kerr.TopicAuthorizationFailed, "")
	wantCode(t, shop.offsetAt("orders", -1).ErrorCode, nil, kerr.TopicAuthorizationFailed, "")
	if all := shop.metadata().Topics; len(all) != 1 || *all[0].Topic != "orders" || all[0].AuthorizedOperations&(1<<kmsg.ACLOperationRead) != 0 {
		t.Errorf("%+v", all)
	}
	for _, told := range shop.metadata("secret", "missing").Topics {
		wantCode(t, told.ErrorCode, nil, kerr.TopicAuthorizationFailed, "")
	}

	for _, r := range []nodetest.Role{nodetest.Stranger, nodetest.OtherNode} {
		c := dialAsRole(m, n, r)
		c.send(&kmsg.MetadataRequest{})
		c.ended()
	}
	c := dialAsRole(m, n, nodetest.Stranger)
	told := c.signIn("wrong")
	wantCode(t, told.ErrorCode, told.ErrorMessage, kerr.SaslAuthenticationFailed, "not valid here")
	c.ended()
	c = dialAsRole(m, n, nodetest.Stranger)
	wantCode(t, askRaw[*kmsg.SASLHandshakeResponse](c, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "SCRAM-SHA-256"}).ErrorCode, nil, kerr.UnsupportedSaslMechanism, "")
	open := askRaw[*kmsg.SASLHandshakeResponse](dialRaw(t, loneNode(t)), &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
	wantCode(t, open.ErrorCode, nil, kerr.IllegalSaslState, "")

	bare, message := dialAsRole(m, n, nodetest.Stranger), "\x00\x00"+m.Token.String()
	askRaw[*kmsg.SASLHandshakeResponse](bare, &kmsg.SASLHandshakeRequest{Mechanism: "PLAIN"})
	_, _ = bare.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(message))), message...))
	bare.frame()
	bare.holds("orders", 0, "v")
	bare.refuses("orders", toOrders, kerr.TopicAuthorizationFailed, "the permission publish")

	if err := n.Catalog.SetQuota(t.Context(), auth.Quota{Who: string(nodetest.Reader), Limits: auth.Amounts{auth.Connections: 2}}); err != nil {
		t.Fatal(err)
	}
	reader := dialAsRole(m, n, nodetest.Stranger)
	wantCode(t, reader.signIn(m.Token.String()).ErrorCode, nil, nil, "")
	c = dialAsRole(m, n, nodetest.Stranger) // beyond the quota. After any SASL error, it would not try again
	askRaw[*kmsg.SASLHandshakeResponse](c, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
	c.send(&kmsg.SASLAuthenticateRequest{Version: 2, SASLAuthBytes: []byte(message)})
	c.ended()

	// A revoked token ends a fetch that waits, and then the connection.
	req := fetchRequest("orders", 1)
	req.MaxWaitMillis = 600_000
	reader.send(req)
	p := nodetest.ReplicaOn(t, n, n.Catalog.State().Stream("orders"))
	nodetest.Eventually(t, "the fetch waits", func() bool { return p.CommitWatchers.Count.Load() == 1 })
	if _, err := n.Catalog.RevokeToken(t.Context(), m.Token.ID); err != nil {
		t.Fatal(err)
	}
	shop.stores("orders", toOrders, 1)
	wantCode(t, receiveRaw[*kmsg.FetchResponse](reader, req).Topics[0].Partitions[0].ErrorCode, nil, kerr.TopicAuthorizationFailed, "")
	reader.send(&kmsg.MetadataRequest{})
	reader.ended()
}

func TestConnectionsOfAClientHaveOneShare(t *testing.T) {
	t.Parallel()
	ca := nodetest.NewCA(t)
	n := nodetest.StartSecure(t, ca, withDoor, func(c *env.Config) { c.FrameTimeout = time.Second })
	m := nodetest.NewMatrixOf(t, ca, n)
	others := n.Memory.Transit.Open().For(string(nodetest.Publisher))
	defer others.Close()
	others.Add(n.Memory.Transit.Limit() / 8 * 7)
	large := batchOf(kmsg.Record{Value: make([]byte, 16<<10)})
	dialAsRole(m, n, nodetest.Publisher).refuses("orders", large, kerr.RequestTimedOut, "memory.limit")
}
