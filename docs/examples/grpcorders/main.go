// Command grpcorders publishes records over gRPC, and reads them again: grpcorders [HOST:PORT]
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

func main() {
	address := "127.0.0.1:7420"
	if len(os.Args) > 1 {
		address = os.Args[1]
	}
	if err := run(context.Background(), address); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, address string) error {
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	service := logv1.NewLogServiceClient(conn)

	// One record. When the call returns, the record is on stable storage.
	order := func(n int) *logv1.Message {
		return &logv1.Message{Subject: "orders.new", Key: []byte("ann"), Value: fmt.Appendf(nil, "order %d", n)}
	}
	r, err := service.Produce(ctx, &logv1.ProduceRequest{Message: order(0)})
	if err != nil {
		return err
	}
	fmt.Printf("%s/%d offset %d\n", r.Ack.Stream, r.Ack.Partition, r.Ack.Offset)

	// Many records. The node acknowledges each of them when it is stored.
	publish, err := service.ProduceStream(ctx)
	if err != nil {
		return err
	}
	go func() {
		for n := 1; n < 1000; n++ {
			if publish.Send(&logv1.ProduceStreamRequest{Messages: []*logv1.Message{order(n)}}) != nil {
				return // Recv says why
			}
		}
		_ = publish.CloseSend()
	}()
	stored := 0
	for {
		r, err := publish.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		stored += len(r.Acks)
	}
	fmt.Println(stored, "more")

	// Read from the first record on. The call goes on with new records until ctx ends.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	read, err := service.ConsumeStream(ctx)
	if err != nil {
		return err
	}
	first := &logv1.Start{From: &logv1.Start_First{First: true}}
	if err := read.Send(&logv1.ConsumeStreamRequest{Filter: "orders.>", Start: first}); err != nil {
		return err
	}
	for count := 0; ; {
		r, err := read.Recv()
		if err != nil {
			return err
		}
		if count += len(r.Records); count == 1000 {
			last := r.Records[len(r.Records)-1]
			fmt.Println(last.Subject, last.Offset, string(last.Value))
			return nil
		}
	}
}
