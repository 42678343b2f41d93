package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/rabbitmq/rabbitmq-stream-go-client/pkg/amqp"
	"github.com/rabbitmq/rabbitmq-stream-go-client/pkg/logs"
	amqpmessage "github.com/rabbitmq/rabbitmq-stream-go-client/pkg/message"
	"github.com/rabbitmq/rabbitmq-stream-go-client/pkg/stream"

	"github.com/tidewire/tidewire/bench"
	client "github.com/tidewire/tidewire/client/go"
)

// rabbitMQ is one node of RabbitMQ with its stream plugin. The benchmark skips it if it is not installed.
type rabbitMQ struct{}

const rabbitServer = "rabbitmq-server"

func (rabbitMQ) Name() string  { return "rabbitmq" }
func (rabbitMQ) Fsync() string { return "left to the kernel" }

// rabbitVersion reads the version from the name of a plugin, because the server has no option that prints it.
func rabbitVersion(server string) string {
	script, _ := filepath.EvalSymlinks(server) // an unknown version stays empty
	plugins, _ := filepath.Glob(filepath.Join(filepath.Dir(script), "..", "plugins", "rabbitmq_stream-*"))
	for _, p := range plugins {
		return "RabbitMQ " + strings.TrimPrefix(filepath.Base(p), "rabbitmq_stream-")
	}
	return "RabbitMQ"
}

// Helper returns the command of Erlang's port mapper. Without it, the server would start one that outlives it.
func (rabbitMQ) Helper(n node) (*exec.Cmd, error) {
	server, err := tool(rabbitServer)
	if err != nil {
		return nil, err
	}
	host, port, err := splitAddress(n.helper)
	return exec.Command(filepath.Join(filepath.Dir(server), "epmd"), "-address", host, "-port", strconv.Itoa(port)), err
}

func (rabbitMQ) Command(nodes []node, i int) (*exec.Cmd, error) {
	n := nodes[i]
	server, err := tool(rabbitServer)
	if err != nil {
		return nil, err
	}
	erlang, err := freeAddress()
	if err != nil {
		return nil, err
	}
	port := func(address string) string { return address[strings.LastIndex(address, ":")+1:] }
	in := func(name string) string { return filepath.Join(n.dir, name) }
	config := fmt.Sprintf("listeners.tcp = none\nstream.listeners.tcp.1 = %s\nstream.advertised_host = 127.0.0.1\n",
		n.address)
	err = errors.Join(os.WriteFile(in("rabbitmq.conf"), []byte(config), 0o600),
		os.WriteFile(in("plugins"), []byte("[rabbitmq_stream].\n"), 0o600))
	cmd := exec.Command(server)
	cmd.Env = append(os.Environ(),
		"PATH="+filepath.Dir(server)+string(filepath.ListSeparator)+os.Getenv("PATH"), // for erl
		"RUNNING_UNDER_SYSTEMD=true", // makes the script exec the server, so that this process is the server
		"HOME="+n.dir, "RABBITMQ_MNESIA_BASE="+in("data"), "RABBITMQ_LOG_BASE="+in("log"),
		"RABBITMQ_CONFIG_FILE="+in("rabbitmq.conf"), "RABBITMQ_ENABLED_PLUGINS_FILE="+in("plugins"),
		"RABBITMQ_NODENAME=bench@localhost", "RABBITMQ_DIST_PORT="+port(erlang), "ERL_EPMD_ADDRESS=127.0.0.1",
		"ERL_EPMD_PORT="+port(n.helper),
		"ERL_FLAGS=-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}")
	return cmd, err
}

// quietLogger drops the client's messages. The calls return the errors that matter.
type quietLogger struct{}

func (quietLogger) Debug(string, ...any) {}
func (quietLogger) Info(string, ...any)  {}
func (quietLogger) Warn(string, ...any)  {}
func (quietLogger) Error(string, ...any) {}

func init() { logs.SetLogger(quietLogger{}) }

func dialRabbit(address string) (*stream.Environment, error) {
	const socketBuffer = 4 << 20 // the default is 8 KiB
	host, port, err := splitAddress(address)
	if err != nil {
		return nil, err
	}
	options := stream.NewEnvironmentOptions().
		SetHost(host).
		SetPort(port).
		SetReadBuffer(socketBuffer).
		SetWriteBuffer(socketBuffer)
	return stream.NewEnvironment(options)
}

func (rabbitMQ) Ready(_ context.Context, address string) error {
	env, err := dialRabbit(address)
	if err != nil {
		return err
	}
	return env.Close()
}

func (rabbitMQ) Prepare(_ context.Context, address string, _ Spec) error {
	env, err := dialRabbit(address)
	if err != nil {
		return err
	}
	defer env.Close()
	return env.DeclareStream(streamName, stream.NewStreamOptions())
}

// Publisher returns one of two clients. "sub-entries" packs a batch into one entry of the log. The other one makes each
// record an entry.
func (rabbitMQ) Publisher(_ context.Context, address string, spec Spec) (bench.Publisher, error) {
	env, err := dialRabbit(address)
	if err != nil {
		return nil, err
	}
	options := stream.NewProducerOptions().SetBatchSize(max(spec.Batch, 1)).SetQueueSize(inFlight)
	if spec.Client == "sub-entries" {
		options.SetSubEntrySize(spec.Batch)
	}
	producer, err := env.NewProducer(streamName, options)
	if err != nil {
		return nil, errors.Join(err, env.Close())
	}
	return &rabbitPublisher{env: env, producer: producer, confirms: producer.NotifyPublishConfirmation()}, nil
}

// rabbitPublisher is a producer. One goroutine uses it, with either Publish or PublishAsync.
type rabbitPublisher struct {
	env      *stream.Environment
	producer *stream.Producer
	confirms stream.ChannelPublishConfirm
	// waiting: in the order of the records, which is that of the confirms; nil until PublishAsync is called.
	waiting  chan func(client.Ack, error)
	inFlight sync.WaitGroup
}

func confirmError(c *stream.ConfirmationStatus) error {
	if c.IsConfirmed() {
		return nil
	}
	return fmt.Errorf("RabbitMQ did not confirm a record: %v", c.GetError())
}

// Publish writes the record from the calling goroutine, which is faster than Send.
func (p *rabbitPublisher) Publish(_ context.Context, m client.Message) (client.Ack, error) {
	if err := p.producer.BatchSend([]amqpmessage.StreamMessage{amqp.NewMessage(m.Value)}); err != nil {
		return client.Ack{}, err
	}
	confirms := <-p.confirms
	if len(confirms) != 1 {
		return client.Ack{}, fmt.Errorf("%d confirms for one record", len(confirms))
	}
	return client.Ack{}, confirmError(confirms[0])
}

func (p *rabbitPublisher) PublishAsync(_ context.Context, m client.Message, done func(client.Ack, error)) error {
	if p.waiting == nil {
		p.waiting = make(chan func(client.Ack, error), inFlight)
		go p.complete()
	}
	p.inFlight.Add(1)
	p.waiting <- done
	return p.producer.Send(amqp.NewMessage(m.Value)) // copies the value
}

// complete calls the callbacks, until the producer is closed.
func (p *rabbitPublisher) complete() {
	for confirms := range p.confirms {
		for _, c := range confirms {
			done := <-p.waiting
			done(client.Ack{}, confirmError(c))
			p.inFlight.Done()
		}
	}
}

func (p *rabbitPublisher) Flush(context.Context) error { p.inFlight.Wait(); return nil }
func (p *rabbitPublisher) Close() error                { return errors.Join(p.producer.Close(), p.env.Close()) }

// consumeRabbit calls each with the values from an offset on, until the caller closes the result. The consumer checks
// the CRC of each chunk.
func consumeRabbit(address string, from stream.OffsetSpecification, each func(value []byte)) (*stream.Environment, error) {
	env, err := dialRabbit(address)
	if err != nil {
		return nil, err
	}
	_, err = env.NewConsumer(streamName, func(_ stream.ConsumerContext, m *amqp.Message) { each(m.GetData()) },
		stream.NewConsumerOptions().SetOffset(from).SetCRCCheck(true))
	if err != nil {
		return nil, errors.Join(err, env.Close())
	}
	return env, nil
}

func (rabbitMQ) Replay(ctx context.Context, address string, spec Spec) (*bench.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	r := bench.Result{Workload: replay, Subject: subject, Connections: 1}
	complete := make(chan bench.Result, 1)
	began := time.Now()
	env, err := consumeRabbit(address, stream.OffsetSpecification{}.First(), func(value []byte) {
		r.Bytes += uint64(len(value))
		r.Records++
		if r.Records == spec.Records {
			r.Took = time.Since(began)
			complete <- r
		}
	})
	if err != nil {
		return nil, err
	}
	defer env.Close()
	select {
	case all := <-complete:
		return &all, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (rabbitMQ) Read(context.Context, string, Spec, func(int)) error {
	return errors.New("readers beside a load are not measured for RabbitMQ")
}

func (r rabbitMQ) Route(ctx context.Context, address string, spec Spec) (*bench.Route, error) {
	arrived := make(chan []byte, inFlight)
	in, err := consumeRabbit(address, stream.OffsetSpecification{}.Next(), func(value []byte) { arrived <- value })
	if err != nil {
		return nil, err
	}
	spec.Batch = perBatch
	out, err := r.Publisher(ctx, address, spec)
	if err != nil {
		return nil, errors.Join(err, in.Close())
	}
	values := func(yield func([]byte, error) bool) {
		for more := true; more; {
			select {
			case value := <-arrived:
				more = yield(value, nil)
			case <-ctx.Done():
				yield(nil, ctx.Err())
				return
			}
		}
	}
	closeBoth := func() {
		_ = out.Close()
		_ = in.Close()
	}
	return &bench.Route{Out: out, Values: values, Close: closeBoth}, nil
}
