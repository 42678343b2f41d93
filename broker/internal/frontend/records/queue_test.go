package records_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// answered makes a request that answers one delivery.
func answered(a *logv1.Answer) *logv1.ConsumeStreamRequest {
	return &logv1.ConsumeStreamRequest{Answers: []*logv1.Answer{a}}
}

func done(delivery uint64) *logv1.ConsumeStreamRequest {
	return answered(&logv1.Answer{Delivery: delivery, Outcome: &logv1.Answer_Done{Done: true}})
}

// Programs share a work queue over gRPC. Each gets one record at a time, and says what has become of it.
func TestLogServiceQueue(t *testing.T) {
	n := StartNode(t, t.TempDir())
	c := LogClient(t, n)
	ProduceTo(t, c, "dead", "")
	for i := range 4 {
		if _, err := c.Produce(Short(t), &logv1.ProduceRequest{Message: &logv1.Message{Subject: "jobs.a", Key: []byte("k"), Value: []byte(strconv.Itoa(i))}}); err != nil {
			t.Fatal(err)
		}
	}
	first := &logv1.ConsumeStreamRequest{Queue: "workers", Filter: "jobs.>", QueueSettings: &logv1.QueueSettings{
		Backoff: []*durationpb.Duration{durationpb.New(1e6)}, DeadLetter: "dead"}}
	send := func(s interface {
		Send(*logv1.ConsumeStreamRequest) error
	}, r *logv1.ConsumeStreamRequest) {
		t.Helper()
		if err := s.Send(r); err != nil {
			t.Fatal(err)
		}
	}
	a := ConsumeStream(t, c, first)
	job := Next(t, a, 1)[0]
	if string(job.Value) != "0" || job.Delivery != 1 || job.Deliveries != 1 {
		t.Fatalf("got %v", job)
	}
	send(a, answered(&logv1.Answer{Delivery: 1, Outcome: &logv1.Answer_Extend{Extend: durationpb.New(Patience)}}))
	send(a, answered(&logv1.Answer{Delivery: 1, Outcome: &logv1.Answer_Retry{Retry: durationpb.New(1e6)}}))
	if job = Next(t, a, 1)[0]; string(job.Value) != "0" || job.Delivery != 2 || job.Deliveries != 2 { // the records have one key, so they stay in order
		t.Fatalf("after a failure: %v", job)
	}
	send(a, answered(&logv1.Answer{Delivery: 2, Outcome: &logv1.Answer_Reject{Reject: "broken"}}))
	if job = Next(t, a, 1)[0]; string(job.Value) != "1" {
		t.Fatalf("after a rejected record: %v", job)
	}
	send(a, done(3))
	send(a, done(3)) // only the first answer counts
	if job = Next(t, a, 1)[0]; string(job.Value) != "2" {
		t.Fatalf("after a record that is done: %v", job)
	}
	if err := a.CloseSend(); err != nil { // it has no answer, so another program gets it
		t.Fatal(err)
	}
	if _, err := a.Recv(); !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	first.Credit = 2
	b := ConsumeStream(t, c, first)
	if got := Next(t, b, 1)[0]; string(got.Value) != "2" {
		t.Fatalf("another program got %v", got)
	}
	send(b, done(1))
	if got := Next(t, b, 1)[0]; string(got.Value) != "3" {
		t.Fatalf("another program got %v", got)
	}
	letter := Next(t, ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "dead", Start: FromFirst()}), 2)[1]
	if string(letter.Value) != "0" || !slices.ContainsFunc(letter.Headers, func(h *logv1.Header) bool { return string(h.Value) == "broken" }) {
		t.Errorf("the dead letter is %v", letter)
	}
}

// A job whose workers vanish becomes a dead letter. Each worker sets one setting, and the queue keeps the other.
func TestLogServiceJobKillsWorkers(t *testing.T) {
	c := LogClient(t, StartNode(t, t.TempDir()))
	ProduceTo(t, c, "dead", "")
	ProduceTo(t, c, "jobs", "poison")
	for _, settings := range []*logv1.QueueSettings{{DeadLetter: "dead"}, {MaxDeliveries: 2}} {
		ctx, crash := context.WithCancel(Short(t))
		s, err := c.ConsumeStream(ctx)
		if err == nil {
			err = s.Send(&logv1.ConsumeStreamRequest{Queue: "workers", Filter: "jobs", QueueSettings: settings})
		}
		if err != nil {
			t.Fatal(err)
		}
		Next(t, s, 1)
		crash()
	}
	if letter := Next(t, ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "dead", Start: FromFirst()}), 2)[1]; string(letter.Value) != "poison" {
		t.Errorf("the dead letter is %v", letter)
	}
}

func TestLogServiceQueueRefuses(t *testing.T) {
	c := LogClient(t, StartNode(t, t.TempDir()))
	ProduceTo(t, c, "jobs.a", "0")
	queue := &logv1.ConsumeStreamRequest{Queue: "workers", Filter: "jobs.>"}
	for want, requests := range map[string][]*logv1.ConsumeStreamRequest{
		"not from both":              {{Queue: "workers", Consumer: "billing", Filter: "jobs.>"}},
		"leave the positions out":    {{Queue: "workers", Filter: "jobs.>", Positions: []*logv1.Position{{}}}},
		"only records of a queue":    {{Filter: "jobs.>", Start: FromFirst()}, done(1)},
		"with the number 7":          {queue, done(7)},
		"begin another call":         {queue, queue},
		"answer for each record":     {queue, {Positions: []*logv1.Position{{}}}},
		"what has become of":         {queue, answered(&logv1.Answer{Delivery: 1})},
		"use retry or reject":        {queue, answered(&logv1.Answer{Delivery: 1, Outcome: &logv1.Answer_Done{}})},
		"work*ers":                   {{Queue: "work*ers", Filter: "jobs.>"}},
		"Backoff: -1s is out of ran": {{Queue: "workers", Filter: "jobs.>", QueueSettings: &logv1.QueueSettings{Backoff: []*durationpb.Duration{durationpb.New(-1e9)}}}},
	} {
		s, err := c.ConsumeStream(Short(t))
		for i, r := range requests {
			if i > 0 { // the record that the request may be about has come
				Next(t, s, 1)
			}
			if err == nil {
				err = s.Send(r)
			}
		}
		for err == nil {
			_, err = s.Recv()
		}
		if code, _, _ := Refusal(err); code != codes.InvalidArgument || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q: %v", want, err)
		}
	}
}
