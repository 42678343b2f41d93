package roster

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
)

func fromPort(port uint16) *auth.Identity {
	return &auth.Identity{Name: "shop", Remote: netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), port)}
}

func TestRefusalsOfOneClient(t *testing.T) {
	var rs Refusals
	began := time.Now()
	for i, step := range []struct {
		after time.Duration
		code  string
		log   bool
	}{{0, "A", true}, {time.Second, "A", false}, {time.Second, "B", true}, {59 * time.Second, "A", false}, {time.Minute, "A", true}} {
		if log := rs.Add("kafka", fromPort(uint16(i)), "checkout", step.code, fmt.Sprint("reason ", i), began.Add(step.after)); log != step.log {
			t.Errorf("step %d: logs %t", i, log)
		}
	}
	want := diagnose.Refusal{Door: "kafka", Name: "checkout", User: "shop", Host: "127.0.0.1", Code: "A", Words: "reason 4", Count: 4, Ago: 9*time.Minute + time.Second}
	if got := rs.Recent(began.Add(10*time.Minute + time.Second)); len(got) != 1 || got[0] != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := rs.Recent(began.Add(11 * time.Minute)); len(got) != 0 {
		t.Errorf("old refusals stay: %+v", got)
	}
}

func TestRefusalsAreBounded(t *testing.T) {
	var rs Refusals
	now, logged, long := time.Now(), 0, strings.Repeat("€", 1000)
	for i := range 1000 {
		if now = now.Add(time.Millisecond); rs.Add("kafka", fromPort(1), fmt.Sprint(i, " ", long), "A", long, now) {
			logged++
		}
	}
	got := rs.Recent(now)
	if len(got) != mostRefusals || logged != mostRefusals {
		t.Errorf("%d refusals are kept, and %d logged", len(got), logged)
	}
	for _, r := range got {
		if len(r.Name) > mostName || len(r.Words) > mostWords || !utf8.ValidString(r.Name+r.Words) || r.Ago >= mostRefusals*time.Millisecond {
			t.Errorf("%+v is kept", r)
		}
	}
}

func TestMissingTopicsLeaveRoomForOtherUsers(t *testing.T) {
	var rs Refusals
	now := time.Now()
	for i := range 100 {
		rs.AddMissingTopic(fromPort(1), "app", fmt.Sprint("shop.", i), "", now)
	}
	if log := rs.AddMissingTopic(&auth.Identity{Name: "pay"}, "app", "pay.logs", "", now); !log || len(rs.Recent(now)) != mostMissing+1 {
		t.Errorf("logs %t, keeps %+v", log, rs.Recent(now))
	}
}
