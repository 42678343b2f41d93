package peer

import (
	"errors"
	"net"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

const testSecret = "a secret of the tests"

// A program that reaches the port and does not know the cluster's secret learns nothing from a node that does.
func TestHandshakeProves(t *testing.T) {
	shake := func(theirSecret string) (dialled, accepted error) {
		a, b := net.Pipe()
		defer a.Close()
		defer b.Close()
		done := make(chan error, 1)
		go func() {
			magic := make([]byte, len(wire.Magic))
			if _, err := b.Read(magic); err != nil {
				done <- err
				return
			}
			f, err := readFrame(b, wire.MaxHelloFrame)
			var h wire.Hello
			if err == nil {
				err = h.Decode(f.Body)
			}
			if err == nil {
				_, err = acceptHandshake(b, testSecret, h.Credentials, Claim{Node: 1, Run: "a"}, func(*Claim) error { return nil })
			}
			if err != nil { // otherwise the dialler still clears its deadline, which a closed pipe refuses
				b.Close()
			}
			done <- err
		}()
		_, dialled = DialHandshake(a, theirSecret, Claim{Node: 2, Run: "b"})
		return dialled, <-done
	}
	if dialled, accepted := shake(testSecret); dialled != nil || accepted != nil {
		t.Errorf("the same secret: %v, %v", dialled, accepted)
	}
	if dialled, accepted := shake("another secret of the tests"); dialled == nil || !errors.Is(accepted, errSecret) {
		t.Errorf("another secret: %v, %v", dialled, accepted)
	}
}
