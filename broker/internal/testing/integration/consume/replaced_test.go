package consume_test

import (
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// After a network partition, a CONSUME of a connection that the client has given up can arrive after that of its new
// connection. It takes the place of the member, which must join again.
func TestMemberSurvivesItsLateConsume(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "jobs"})
	j := connectJobs(t, n)
	j.join()
	api := adminv1.NewConsumerServiceClient(Administer(t, n).Conn)
	got, err := api.GetConsumer(j.ctx, &adminv1.GetConsumerRequest{Consumer: "workers"})
	if err != nil {
		t.Fatal(err)
	}
	late := ConnectConsumer(t, n)
	late.Consume(wire.StreamInfo{ID: st.ID, MapVersion: st.MapVersion}, 0, "workers", got.Consumer.Members[0],
		wire.ConsumerConfig{Kind: wire.KindQueue, Filters: got.Consumer.Filters})
	_ = late.Conn.Close()
	j.add("", "job", 0)
	j.next("job")
}
