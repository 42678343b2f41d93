package auth

import (
	"errors"
	"net/netip"
	"slices"
	"testing"
)

func TestAllowClients(t *testing.T) {
	id := &Identity{Method: "none", Remote: netip.MustParseAddrPort("127.0.0.1:5000")}
	for _, action := range []Action{Publish, Read, Describe, CreateStream, DeleteStream} {
		if err := (AllowClients{}).Authorize(id, action, []byte("orders")); err != nil {
			t.Errorf("%s: %v", action, err)
		}
	}
	err := AllowClients{}.Authorize(id, Peer, nil)
	var denied *DeniedError
	if !errors.Is(err, ErrDenied) || !errors.As(err, &denied) || denied.Identity != "anonymous@127.0.0.1:5000" {
		t.Errorf("a client that asks to be a peer: %v", err)
	}
}

func TestDeniedInWords(t *testing.T) {
	for action, want := range map[Action]string{
		Publish: `ann may not publish "s"`, CreateStream: `ann may not create the stream "s"`, DescribeAccess: `ann may not see ACLs and tokens`,
		Describe: `ann may not see the streams`, DescribeNode: `ann may not see "/metrics"`, TransferLeadership: `ann may not move leaderships of the stream "s"`,
	} {
		resource := map[Action]string{DescribeAccess: "", Describe: "", DescribeNode: "/metrics"}
		on, other := resource[action]
		if !other {
			on = "s"
		}
		if got := (&DeniedError{Identity: "ann", Action: action, Resource: on}).Error(); got != want {
			t.Errorf("%s: %s", action, got)
		}
	}
}

func TestAdministratorNames(t *testing.T) {
	rules := append(DefaultRules(), Rule{Effect: Allow, Who: "ops", Rights: []Right{RightAdmin}, Subject: ">"}, Rule{Effect: Member, Who: "eve", Role: "ops"},
		Rule{Effect: Member, Who: "ann", Role: "ops"}, Rule{Effect: Deny, Who: "eve", Rights: []Right{RightAdmin}, Subject: "orders"},
		Rule{Effect: Allow, Who: "shop", Rights: []Right{RightAdmin}, Subject: "shop.>"})
	if got := Administrators(rules); !slices.Equal(got, []string{"admin", "ann", "ops"}) {
		t.Errorf("%q", got)
	}
}
