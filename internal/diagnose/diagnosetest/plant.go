package diagnosetest

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/internal/diagnose"
)

// Planted returns the healthy cluster after changes, one in each line. It panics if a line is wrong.
//
//	node 2 Activity.DiskFull=true           sets a field of a node, a stream, a consumer, or (without a name) the cluster
//	stream orders Groups.*.Leader=0         a number or * chooses elements of a list
//	consumer billing Lag.Oldest=-5m         times are relative; values other than times and durations are JSON, or nil
//	ended 2, frozen 2, unplugged 2          the node does not answer: its port refuses, accepts, or is not reached
//	hidden orders                           the user may not see the stream
//	for 40s                                 the node has seen the state so far for that long
func Planted(lines ...string) *diagnose.Snapshot {
	s := Healthy()
	for _, line := range lines {
		verb, rest, _ := strings.Cut(line, " ")
		name, change, _ := strings.Cut(rest, " ")
		id, _ := strconv.ParseUint(name, 10, 64)
		switch verb {
		case "cluster":
			set(s, s, rest)
		case "node":
			set(s, s.Node(id), change)
		case "stream":
			set(s, s.Named[name], change)
		case "consumer":
			set(s, s.Consumers[0], change)
		case "ended":
			lose(s, s.Node(id), diagnose.PortRefuses)
		case "frozen":
			lose(s, s.Node(id), diagnose.PortAccepts)
		case "unplugged":
			lose(s, s.Node(id), diagnose.PortUnreachable)
		case "hidden":
			s.Hide(func(stream string) bool { return stream == name })
		case "for":
			earlier := *s // the snapshot remembers some of its results
			_, s.Seen = earlier.Watch()
			for key, since := range s.Seen {
				s.Seen[key] = since.Add(-must(time.ParseDuration(name)))
			}
		default:
			panic("no such change: " + line)
		}
	}
	return s
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func lose(s *diagnose.Snapshot, n *diagnose.Node, port diagnose.Port) {
	n.Reachable = false
	n.HeardTime = timestamppb.New(s.Now.Add(-12 * time.Second))
	n.Activity = nil
	n.NodeFacts = diagnose.NodeFacts{Port: port}
	for _, other := range s.Nodes {
		other.Reaches = slices.DeleteFunc(other.Reaches, func(id uint64) bool { return id == n.Id })
	}
	for _, st := range s.Streams {
		for _, g := range st.Groups {
			for i, r := range g.Replicas {
				if r.Node == n.Id {
					g.Replicas[i] = diagnose.Replica{Node: r.Node, Joining: r.Joining}
				}
			}
		}
	}
}

func set(s *diagnose.Snapshot, in any, change string) {
	path, value, _ := strings.Cut(change, "=")
	setField(reflect.ValueOf(in), strings.Split(path, "."), value, s.Now)
}

func setField(v reflect.Value, path []string, value string, now time.Time) {
	if len(path) == 0 {
		setValue(v, value, now)
		return
	}
	if v.Kind() == reflect.Pointer && v.IsNil() {
		v.Set(reflect.New(v.Type().Elem()))
	}
	v = reflect.Indirect(v)
	switch {
	case v.Kind() != reflect.Slice:
		setField(v.FieldByName(path[0]), path[1:], value, now)
	case path[0] == "*":
		for i := range v.Len() {
			setField(v.Index(i), path[1:], value, now)
		}
	default:
		i := must(strconv.Atoi(path[0]))
		if i == v.Len() {
			v.Set(reflect.Append(v, reflect.Zero(v.Type().Elem())))
		}
		setField(v.Index(i), path[1:], value, now)
	}
}

func setValue(v reflect.Value, value string, now time.Time) {
	v.SetZero()
	if value == "nil" {
		return
	}
	switch v.Interface().(type) {
	case *durationpb.Duration:
		v.Set(reflect.ValueOf(durationpb.New(must(time.ParseDuration(value)))))
	case *timestamppb.Timestamp:
		v.Set(reflect.ValueOf(timestamppb.New(now.Add(must(time.ParseDuration(value))))))
	case time.Time:
		v.Set(reflect.ValueOf(now.Add(must(time.ParseDuration(value)))))
	case time.Duration:
		v.SetInt(int64(must(time.ParseDuration(value))))
	case []byte:
		v.SetBytes([]byte(must(strconv.Unquote(value))))
	default:
		if err := json.Unmarshal([]byte(value), v.Addr().Interface()); err != nil {
			panic(fmt.Sprintf("%s: %v", value, err))
		}
	}
}
