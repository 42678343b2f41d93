package jsapi

import (
	"encoding/json"
	"testing"
	"time"
)

func TestAcks(t *testing.T) {
	for data, want := range map[string]*Ack{
		"":                    {Verb: "+ACK"},
		"+OK":                 {Verb: "+ACK"},
		"+WPI":                {Verb: "+WPI"},
		"-NAK":                {Verb: "-NAK"},
		"-NAK 2s":             {Verb: "-NAK", Delay: 2 * time.Second, Rest: "2s"},
		`-NAK{"delay":5}`:     {Verb: "-NAK", Delay: 5, Rest: `{"delay":5}`},
		"+TERM  no such user": {Verb: "+TERM", Rest: "no such user"},
		"+NXT 3":              {Verb: "+NXT", Rest: "3"},
		"+ACK later":          nil,
		"thanks":              nil,
	} {
		got, err := ParseAck([]byte("$JS.ACK.s.c.2.7.9.0.0"), []byte(data))
		if want != nil {
			want.Stream, want.Consumer, want.Deliveries, want.Offset, want.Number = "s", "c", 2, 6, 9
		}
		if (err != nil) != (want == nil) || want != nil && *got != *want {
			t.Errorf("%q: got %+v, %v", data, got, err)
		}
	}
}

// A request for records is refused if it sets a field that Tidewire does not honour.
func TestPullFields(t *testing.T) {
	for request, taken := range map[string]bool{
		` {"batch":2} `: true, `{"batch":2,"group":"","min_pending":0}`: true, "2": true,
		`{"batch":2,"min_pending":1}`: false, `{"batch":2,"min_ack_pending":1}`: false, `{"batch":2,"id":"a"}`: false, `{"batch":2,"priority":1}`: false,
		`{"batch":2,"group":"a"}`: false, `{"batch":2,"other":true}`: false, `{"batch":2} 3`: false, `{"batch":"2"}`: false,
	} {
		if r, err := ParsePull([]byte(request)); (err == nil) != taken || taken && r.Batch != 2 {
			t.Errorf("%s: got %+v, %v", request, r, err)
		}
	}
}

func FuzzAck(f *testing.F) {
	f.Add("s.c.1.2.3.4.5", []byte(`-NAK {"delay":1}`))
	f.Fuzz(func(t *testing.T, subject string, data []byte) {
		_, _ = ParsePull(data)
		a, err := ParseAck([]byte(AckPrefix+subject), data)
		if err != nil {
			return
		}
		if again, err := ParseAck(a.Subject(time.Unix(1, 0), 0), data); err != nil || *again != *a {
			t.Fatalf("%+v is read again as %+v, %v", a, again, err)
		}
	})
}

// Settings that are accepted can be stored, and a request with the stored ones changes nothing.
func FuzzConsumerConfig(f *testing.F) {
	f.Add([]byte(`{"durable_name":"c","ack_policy":"all","backoff":[1,2],"max_waiting":-3,"pause_until":"2030-01-01T01:00:00+01:00","sample_freq":"5%"}`))
	f.Add([]byte(`{"deliver_policy":"by_start_time","opt_start_time":"0001-01-01T00:00:00Z","deliver_subject":"a","rate_limit_bps":8}`))
	stream := &StreamConfig{Retention: "limits", Replicas: 1}
	f.Fuzz(func(t *testing.T, config []byte) {
		c, err := (&ConsumerRequest{Config: config}).Parse("c", false, stream)
		if err != nil {
			return
		}
		r := ConsumerRequest{Action: "create"}
		if r.Config, err = json.Marshal(c); err != nil {
			t.Fatal(err)
		}
		again, err := r.Parse("c", false, stream)
		if err == nil {
			err = r.CheckAction(c, again)
		}
		if err != nil {
			t.Fatalf("%s: %v", r.Config, err)
		}
	})
}
