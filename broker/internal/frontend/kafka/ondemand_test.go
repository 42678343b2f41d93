package kafka_test

import (
	"crypto/tls"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestTopicsOnDemand(t *testing.T) {
	t.Parallel()
	c := dialRaw(t, loneNode(t, func(c *env.Config) { c.KafkaAutoCreate, c.KafkaPartitions = true, 3 }))
	c.topicID("described") // this request does not allow the creation
	c.create("default", -1)
	wantCode(t, c.metadata("new").Topics[0].ErrorCode, nil, nil, "")
	if all := c.metadata().Topics; len(all) != 2 || len(all[0].Partitions) != 3 || len(all[1].Partitions) != 3 {
		t.Errorf("%+v", all)
	}
	c.describes(kmsg.ConfigResourceTypeBroker, "1", "auto.create.topics.enable=true", "num.partitions=3", "broker.id=1",
		"default.replication.factor=1", "message.max.bytes=1048576")
}

func TestWhyNamesMissingTopics(t *testing.T) {
	t.Parallel()
	n := loneNode(t)
	c := dialRaw(t, n)
	c.topicID("described")
	wantCode(t, c.metadata("a", "b").Topics[0].ErrorCode, nil, kerr.UnknownTopicOrPartition, "")
	whyHas(t, n, "topic-missing", `"raw" at 127.0.0.1 asked node 1 for the missing topic a,`, "missing topic b,")
	c.create("a", 1)
	whyHas(t, n, "topic-missing", "missing topic b,")
}

func TestOnDemandAndLogDirsObeyACLs(t *testing.T) {
	t.Parallel()
	ca := nodetest.NewCA(t)
	n := nodetest.StartSecure(t, ca, withDoor, func(c *env.Config) { c.KafkaAutoCreate = true })
	nodetest.CreateOn(t, n, catalog.StreamSpec{Name: "hidden"})
	nodetest.AddRules(t, n, nodetest.Allow("shop", auth.RightCreate, "own"), nodetest.Allow("shop", auth.RightPublish, "other"))
	certs, err := creds.Open(ca.Client("shop"), creds.Client)
	if err != nil {
		t.Fatal(err)
	}
	c, config := dialRaw(t, n), certs.ClientConfig("127.0.0.1", "")
	config.NextProtos = nil
	c.Conn = tls.Client(c.Conn, config)

	told := c.metadata("own", "other").Topics
	wantCode(t, told[0].ErrorCode, nil, nil, "")
	wantCode(t, told[1].ErrorCode, nil, kerr.TopicAuthorizationFailed, "")
	dirs := askRaw[*kmsg.DescribeLogDirsResponse](c, &kmsg.DescribeLogDirsRequest{Version: 4}).Dirs
	if len(dirs) != 1 || dirs[0].Dir != "/tidewire" || len(dirs[0].Topics) != 1 || dirs[0].Topics[0].Topic != "own" {
		t.Errorf("%+v", dirs)
	}
}

func TestUserSeesOnlyItsOwnMissingTopics(t *testing.T) {
	t.Parallel()
	ca := nodetest.NewCA(t)
	n := nodetest.StartSecure(t, ca, withDoor)
	nodetest.AddRules(t, n, nodetest.Allow("shop", auth.RightPublish, "shop.>"))
	for _, user := range []string{"shop", "pay"} {
		f := failures.Refusal("kafka", &auth.Identity{Name: user}, "app", "UNKNOWN_STREAM", "", wire.About{})
		f.Topic = user + ".logs"
		n.Failures.Add(f)
	}
	certs, err := creds.Open(ca.Client("shop"), creds.Client)
	if err != nil {
		t.Fatal(err)
	}
	config := certs.ClientConfig("127.0.0.1", "h2")
	conn, err := grpc.NewClient(n.Addr().String(), grpc.WithTransportCredentials(credentials.NewTLS(config)))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	got, err := adminv1.NewFindingServiceClient(conn).Examine(t.Context(), new(adminv1.ExamineRequest))
	if report := got.String(); !strings.Contains(report, "shop.logs") || strings.Contains(report, "pay.logs") {
		t.Errorf("%s, %v", report, err)
	}
}
