//go:build !race

package records_test

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/base/quota"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

func TestLargeRecordsOverGRPC(t *testing.T) {
	const limit = 5 << 19
	n := StartNode(t, t.TempDir())
	CreateOn(t, n, catalog.StreamSpec{Name: "a", RecordLimit: limit})
	CreateOn(t, n, catalog.StreamSpec{Name: "ordinary"})
	c, zeros, noise := LogClient(t, n), make([]byte, 2*limit), make([]byte, 2*limit)
	rand.Read(noise)
	var want []string
	for _, options := range [][]grpc.CallOption{nil, {grpc.UseCompressor(gzip.Name)}} {
		produce := func(subject string, value []byte) error {
			_, err := c.Produce(Short(t), &logv1.ProduceRequest{Message: &logv1.Message{Subject: subject, Value: value}}, options...)
			return err
		}
		for _, value := range [][]byte{zeros, noise} {
			if err := produce("a", value[:limit]); err != nil {
				t.Fatal(err)
			}
			want = append(want, string(value[:limit]))
			for _, refused := range []struct {
				err  error
				code codes.Code
			}{
				{produce("a", value), codes.ResourceExhausted},
				{produce("a", value[:limit+1]), codes.InvalidArgument},
				{produce("ordinary", value[:limit]), codes.InvalidArgument},
			} {
				if status.Code(refused.err) != refused.code || !strings.Contains(refused.err.Error(), "max_record_bytes") {
					t.Errorf("with %d options: got %v, want %v", len(options), refused.err, refused.code)
				}
			}
		}
	}

	s, err := c.ProduceStream(Short(t))
	if err != nil {
		t.Fatal(err)
	}
	values := [][]byte{[]byte("before"), noise[:limit], zeros[:limit], []byte("after")}
	for _, value := range values {
		_ = s.Send(&logv1.ProduceStreamRequest{Messages: []*logv1.Message{{Subject: "a", Value: value}}}) // Recv tells the error
		want = append(want, string(value))
	}
	for acks := 0; acks < len(values); {
		r, err := s.Recv()
		if err != nil {
			t.Fatal(err)
		}
		acks += len(r.Acks)
	}
	got := Next(t, ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "a", Start: FromFirst()}), len(want))
	if !slices.Equal(valuesOf(got), want) {
		t.Error("the stream has other values, or another order")
	}
}

func TestThrottledReaderKeepsNoLargeMemory(t *testing.T) {
	const bucket, size = "made.files", 2 << 20
	key := []byte("large")
	for name, read := range map[string]func(*testing.T, logv1.LogServiceClient) ([]byte, error){
		"GetValue": func(t *testing.T, c logv1.LogServiceClient) ([]byte, error) {
			got, err := c.GetValue(Short(t), &logv1.GetValueRequest{Stream: bucket, Key: key})
			return got.GetEntry().GetValue(), err
		},
		"Consume": func(t *testing.T, c logv1.LogServiceClient) ([]byte, error) {
			got, err := c.Consume(Short(t), &logv1.ConsumeRequest{Stream: bucket, Start: FromFirst()})
			if len(got.GetRecords()) == 0 {
				return nil, err
			}
			return got.Records[0].Value, err
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := NewMatrix(t)
			n, put := m.Node, &logv1.PutValueRequest{Stream: bucket, Key: key, Value: make([]byte, size)}
			CreateOn(t, n, catalog.StreamSpec{Name: bucket, Subjects: []string{bucket}, KeepLatest: 1, RecordLimit: 2 * size})
			if _, err := logv1.NewLogServiceClient(m.Grpc(Administrator)).PutValue(Short(t), put); err != nil {
				t.Fatal(err)
			}
			if err := n.Catalog.SetQuota(t.Context(), auth.Quota{Who: string(Reader), Limits: auth.Amounts{auth.ReadBytes: 1000}}); err != nil {
				t.Fatal(err)
			}
			line := &n.Memory.LargeTransit
			Eventually(t, "the quota applies, and the memory is free", func() bool {
				return len(n.Usage.Meter(string(Reader)).Tabs()) > 0 && line.Used() == 0
			})
			others := line.Hold(int(line.Limit()))
			var meanwhile sync.WaitGroup
			meanwhile.Go(func() {
				defer others.Release()
				Eventually(t, "the call waits for memory", line.Crowded)
				n.Usage.Meter(string(Reader)).Charge(quota.Read, 1, size) // as another call of the client would
			})
			defer meanwhile.Wait()
			if got, err := read(t, logv1.NewLogServiceClient(m.Grpc(Reader))); err != nil || len(got) != size {
				t.Fatalf("got %d bytes, %v", len(got), err)
			}
			Eventually(t, "the memory is free again", func() bool { return line.Used() == 0 })
		})
	}
}

func TestCallerWithoutPermissionsGetsNoLargeMemory(t *testing.T) {
	m := NewMatrix(t)
	CreateOn(t, m.Node, catalog.StreamSpec{Name: "files", RecordLimit: 4 << 20})
	line := &m.Node.Memory.LargeTransit
	defer line.Hold(int(line.Limit())).Release()
	request := &logv1.ProduceRequest{Message: &logv1.Message{Subject: "files", Value: make([]byte, 3<<20)}}
	if _, err := logv1.NewLogServiceClient(m.Grpc(NobodyKnown)).Produce(Short(t), request); !strings.Contains(fmt.Sprint(err), "that you may use") {
		t.Errorf("got %v", err)
	}
}
