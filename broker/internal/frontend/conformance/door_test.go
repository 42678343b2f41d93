//go:build sim || faults

package conformance_test

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestMain(m *testing.M) { Main(m) }

// operation is something that a client can do with the stream of a cell.
type operation string

const (
	publish operation = "publish" // the record cell.record
	put     operation = "put"     // a change of the target's key in a store
	restore operation = "restore" // the record cell.record, as from a backup

	read    operation = "read"    // from the first record to the last
	get     operation = "get"     // the target, by its offset
	newest  operation = "newest"  // the target, by its key; the door promises the newest value
	consume operation = "consume" // as read, with a new durable consumer

	createStream operation = "create" // another stream, cell.other
	updateStream operation = "update"
	deleteStream operation = "delete"
	purge        operation = "purge" // all records before the last one
	erase        operation = "erase" // the target, by its subject

	seekConsumer   operation = "seek"
	removeConsumer operation = "remove consumer"
)

// Groups of operations.
var (
	writes     = []operation{publish, put, restore}
	reads      = []operation{read, get, newest, consume}
	removals   = []operation{purge, erase}
	changes    = []operation{createStream, updateStream, deleteStream, seekConsumer, removeConsumer}
	operations = slices.Concat(writes, reads, removals, changes)

	withConsumer    = []operation{consume, seekConsumer, removeConsumer}
	withoutConsumer = slices.DeleteFunc(slices.Clone(operations), func(op operation) bool { return slices.Contains(withConsumer, op) })
)

// door is one protocol.
type door interface {
	describe() *description
	// connect returns a function that uses the way with this number. The function returns the values that it has read.
	connect(u *user, way int) func(*cell) ([]string, error)
}

var doors = []door{nativeDoor, framesDoor, grpcDoor, natsDoor, kafkaDoor, httpDoor, consoleDoor}

// description says how the requests of a protocol belong to the operations.
type description struct {
	name     string
	requests func(*testing.T) []string // all that the product has
	ways     []route
	lacks    map[operation]string // why the door has no way for an operation
	beside   map[string]string    // by why they are no way for any operation: requests, with blanks between them
}

// route is one way to do an operation.
type route struct {
	op   operation
	name string
	uses string // requests, with blanks between them
}

// adapter is a door whose connections have the type C.
type adapter[C any] struct {
	description
	dial func(*user) C
	do   []way[C]
}

type way[C any] struct {
	route
	do func(C, *cell) ([]string, error)
}

func (a *adapter[C]) describe() *description {
	d := a.description
	for _, w := range a.do {
		d.ways = append(d.ways, w.route)
	}
	return &d
}

func (a *adapter[C]) connect(u *user, way int) func(*cell) ([]string, error) {
	conn := a.dial(u)
	return func(c *cell) ([]string, error) { return a.do[way].do(conn, c) }
}

// failure returns the error of a call that reads nothing.
func failure[T any](_ T, err error) ([]string, error) { return nil, err }

// is reports whether a door has refused with this code. Each adapter puts the id that `tidewire explain` takes into its errors.
func is(err error, code wire.Code) bool {
	return err != nil && strings.Contains(err.Error(), idOf(code))
}

func idOf(code wire.Code) string { return explain.Wire(uint16(code)).String() }

// inSource returns what the group of a pattern matches in the product's files, for a table that its package does not export.
func inSource(t *testing.T, glob, pattern string) (found []string) {
	names, _ := filepath.Glob(glob)
	for _, name := range names {
		source, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(pattern).FindAllSubmatch(source, -1) {
			if !strings.HasSuffix(name, "_test.go") {
				found = append(found, string(m[1]))
			}
		}
	}
	return found
}

// Each request of a protocol is a way for an operation, and each operation has a way through each door, unless the door says why not.
func TestEveryDoorHasEveryOperation(t *testing.T) {
	for _, door := range doors {
		d := door.describe()
		for _, op := range operations {
			if has := slices.ContainsFunc(d.ways, func(r route) bool { return r.op == op }); has == (d.lacks[op] != "") {
				t.Errorf("%s needs either a way for %q, or a reason in lacks", d.name, op)
			}
		}
		var named []string
		for _, r := range d.ways {
			named = append(named, strings.Fields(r.uses)...)
		}
		for _, requests := range d.beside {
			named = append(named, strings.Fields(requests)...)
		}
		all := d.requests(t)
		for _, request := range all {
			if !slices.Contains(named, request) {
				t.Errorf("%s has the request %s, and no row for it: add a way, or a reason in beside", d.name, request)
			}
		}
		for _, request := range named {
			if !slices.Contains(all, request) {
				t.Errorf("%s has no request %s", d.name, request)
			}
		}
	}
}

// A node has no door that the table does not know: each protocol that it serves has a package that encodes it.
func TestEveryPackageIsKnown(t *testing.T) {
	known := map[string]door{ // nil: the package has no protocol of its own
		"native": nativeDoor, "nats": natsDoor, "kafka": kafkaDoor, "httpapi": httpDoor, "web": httpDoor,
		"admin": grpcDoor, "logapi": grpcDoor, "console": consoleDoor,
		"calls": nil, "clienterror": nil, "conformance": nil, "h2flow": nil, "httprules": nil, "inside": nil, "port": nil, "records": nil,
	}
	found, _ := filepath.Glob("../*/*.go")
	for i, name := range found {
		found[i] = filepath.Base(filepath.Dir(name))
	}
	if got, want := slices.Compact(found), slices.Sorted(maps.Keys(known)); !slices.Equal(got, want) {
		t.Errorf("the front ends are %v, want %v: a new one needs an adapter", got, want)
	}
}

// Each behaviour says what each operation does, or why it does not concern that operation.
func TestEveryBehaviourHasEveryOperation(t *testing.T) {
	for _, b := range table {
		for _, op := range operations {
			count := 0
			for _, r := range b.rows {
				if slices.Contains(r.ops, op) && (r.check != nil) != (r.why != "") {
					count++
				}
			}
			if count != 1 {
				t.Errorf("%s has %d rows for %q, want one with a check or a reason", b.name, count, op)
			}
		}
	}
}
