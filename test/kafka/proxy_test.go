package kafka

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// proxy stands before the brokers, which advertise its ports. It can lose the answer to a Produce request.
type proxy struct {
	t      *testing.T
	ports  sync.Map // listeners, by the address of their broker
	codecs sync.Map // has a key of topic and codec for each batch that has passed
	losses sync.Map // the results of loseAnswer, by topic
}

// loseAnswer has the proxy close the connection instead of passing on the answer to the next Produce request for a topic. The result is closed
// when that has happened.
func (p *proxy) loseAnswer(topic string) <-chan struct{} {
	lost := make(chan struct{})
	p.losses.Store(topic, lost)
	return lost
}

// port returns the address that a broker has to advertise. Connections through it end when the client or the broker ends.
func (p *proxy) port(broker string) net.Addr {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(p.t, err)
	p.t.Cleanup(func() { l.Close() })
	p.ports.Store(broker, l)
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go p.serve(c, broker)
		}
	}()
	return l.Addr()
}

// kill kills a node and closes its port. franz-go looks for another coordinator if it cannot connect, but not if the connection ends at once.
func (p *proxy) kill(node *harness.Server) {
	l, _ := p.ports.Load(node.Address())
	l.(net.Listener).Close()
	node.Kill()
}

// saw reports whether a batch for the topic had the codec. Some clients silently do without a codec if a broker offers the wrong versions.
func (p *proxy) saw(topic, codec string) bool {
	_, ok := p.codecs.Load([2]string{topic, codec})
	return ok
}

func (p *proxy) serve(client net.Conn, address string) {
	defer client.Close()
	broker, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	defer broker.Close()
	requests := bufio.NewReader(client)
	if first, err := requests.Peek(1); err != nil || first[0] != 0 { // another node, or a command
		go func() { _, _ = io.Copy(broker, requests); broker.Close() }()
		_, _ = io.Copy(client, broker)
		return
	}
	var doomed sync.Map // results of loseAnswer, by correlation id
	go passFrames(broker, requests, func(request []byte) bool {
		for _, topic := range p.produced(request) {
			for _, partition := range topic.Partitions {
				p.codecs.Store([2]string{topic.Topic, allCodecs[partition.Records[codecAt]&7]}, true)
			}
			if lost, ok := p.losses.LoadAndDelete(topic.Topic); ok {
				doomed.Store(string(request[4:8]), lost)
			}
		}
		return true
	})
	passFrames(client, broker, func(answer []byte) bool {
		lost, lose := doomed.Load(string(answer[:4]))
		if lose {
			close(lost.(chan struct{}))
		}
		return !lose
	})
}

// codecAt is the position in a batch of the byte whose three low bits name its codec.
const codecAt = 22

// produced returns the topics of a request, if it is a Produce.
func (p *proxy) produced(request []byte) []kmsg.ProduceRequestTopic {
	if kmsg.Key(binary.BigEndian.Uint16(request)) != kmsg.Produce {
		return nil
	}
	produce := kmsg.ProduceRequest{Version: int16(binary.BigEndian.Uint16(request[2:]))}
	body := request[10+max(int16(binary.BigEndian.Uint16(request[8:])), 0):] // after the id of the client
	if produce.IsFlexible() {
		body = body[1:] // no client sends tags in the header
	}
	if err := produce.ReadFrom(body); err != nil {
		p.t.Errorf("a Produce request: %v", err)
		return nil
	}
	return produce.Topics
}

// passFrames copies frames as long as pass allows it, which gets them without their size. Then it closes to.
func passFrames(to net.Conn, from io.Reader, pass func([]byte) bool) {
	defer to.Close()
	for {
		frame := make([]byte, 4)
		if _, err := io.ReadFull(from, frame); err != nil {
			return
		}
		frame = append(frame, make([]byte, binary.BigEndian.Uint32(frame))...)
		if _, err := io.ReadFull(from, frame[4:]); err != nil || !pass(frame[4:]) {
			return
		}
		if _, err := to.Write(frame); err != nil {
			return
		}
	}
}
