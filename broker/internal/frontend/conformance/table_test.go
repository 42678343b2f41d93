//go:build sim || faults

package conformance_test

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// behaviour is a situation, and what each operation does in it.
type behaviour struct {
	name string
	site string
	rows []row
}

// row has either a check, which runs for each way of each door, or the reason why the behaviour does not concern the operations.
type row struct {
	ops   []operation
	check func(*cell)
	why   string
}

func on(check func(*cell), ops ...[]operation) row {
	return row{ops: slices.Concat(ops...), check: check}
}
func not(why string, ops ...[]operation) row { return row{ops: slices.Concat(ops...), why: why} }
func only(ops ...operation) []operation      { return ops }

const (
	readsNothing   = "it reads no stored record"
	storesNothing  = "it stores no record"
	usesNoConsumer = "it uses no stored consumer"
	sharesNothing  = "it uses no client inside the node"
	sameIdentity   = "it gets its identity as the other operations of its protocol do"
	oldDelay       = "the cluster that first stored the record has admitted its delay"
	ownRecord      = "the door makes the record, with the subject of the store and without headers of the client"
)

var table = []behaviour{
	{"audit line", "secure", []row{
		on(leavesOneLine, changes, removals),
		on(leavesNoLine, reads, writes), // the line of a restore is that which creates its stream
	}},
	{"listed client", "secure", []row{
		on(countsOnce, reads, writes),
		not("it moves no record", removals, changes),
	}},
	{"disconnected client", "secure", []row{
		on(goesOnAfterDisconnect, only(publish, read)),
		not("a disconnect ends the connection, whatever the client does on it", only(put, restore, get, newest, consume), removals, changes),
	}},
	{"denied subject", "secure", []row{
		on(isDenied, operations),
	}},
	{"consumer that reads more than the user may", "secure", []row{
		on(keepsWiderConsumer, withConsumer),
		not(usesNoConsumer, withoutConsumer),
	}},
	{"consumer that writes where the user may not", "secure", []row{
		on(keepsPushingConsumer, withConsumer),
		not(usesNoConsumer, withoutConsumer),
	}},
	{"subject of no stream", "secure", []row{
		on(refusesForeignSubject, only(publish, restore)),
		not(ownRecord, only(put)),
		not(storesNothing, reads, removals, changes),
	}},
	{"rollup without the right to purge", "secure", []row{
		on(refusesRollup, only(publish, restore)),
		not(ownRecord, only(put)),
		not(storesNothing, reads, removals, changes),
	}},
	{"key through another subject", "secure", []row{
		on(keepsKey, writes),
		not(storesNothing, reads, removals, changes),
	}},
	{"damaged replica", "cold", []row{
		on(readsGoodCopy, reads),
		on(removesDamaged, removals),
		not(readsNothing, writes, changes),
	}},
	{"record without a good copy", "cold", []row{
		on(tellsOfLoss, reads),
		not("an erasure waits for a good copy", removals),
		not(readsNothing, writes, changes),
	}},
	{"tiered record", "cold", []row{
		on(readsTiered, only(read, get, consume)),
		on(keepsTiered, removals),
		not("a key-value store has no tiers", only(newest)),
		not(readsNothing, writes, changes),
	}},
	{"purged record", "cold", []row{
		on(missesPurged, reads),
		on(removesSeen, only(purge)),
		not("see the erased record", only(erase)),
		not(readsNothing, writes, changes),
	}},
	{"erased record", "cold", []row{
		on(missesErased, reads),
		on(removesSeen, only(erase)),
		not("see the purged record", only(purge)),
		not(readsNothing, writes, changes),
	}},
	{"expired record", "secure", []row{
		on(missesExpired, reads),
		not("it returns no record", writes, removals, changes),
	}},
	{"empty partition", "secure", []row{
		on(readsBesideEmpty, reads),
		not(readsNothing, writes, removals, changes),
	}},
	{"delayed record", "secure", []row{
		on(onlyQueuesWait, reads),
		on(storesDelay, only(publish)),
		not(ownRecord, only(put)),
		not(oldDelay, only(restore)),
		not(storesNothing, removals, changes),
	}},
	{"delay beyond retention", "secure", []row{
		on(refusesLongDelay, only(publish)),
		not(ownRecord, only(put)),
		not(oldDelay, only(restore)),
		not(storesNothing, reads, removals, changes),
	}},
	{"large record", "cold", []row{
		on(readsLarge, reads),
		on(storesLarge, writes),
		on(removesLarge, removals),
		not("it moves no record", changes),
	}},
	{"record above the limit", "cold", []row{
		on(refusesAboveLimit, only(publish, put)),
		on(restoresAboveLimit, only(restore)),
		on(readsAboveLimit, reads),
		not(storesNothing, removals, changes),
	}},
	{"stream at its rate limit", "secure", []row{
		on(waitsForRate, only(publish, put)),
		on(ignoresRate, only(restore, consume, erase, seekConsumer)),
		not(storesNothing, only(read, get, newest, purge, createStream, updateStream, deleteStream, removeConsumer)),
	}},
	{"replaced certificate", "secure", []row{
		on(replacesCertificate, reads, writes),
		not(sharesNothing, removals, changes),
	}},
	{"replaced token", "secure", []row{
		on(replacesToken, reads, writes),
		not(sharesNothing, removals, changes),
	}},
	{"JWT with 200 groups", "secure", []row{
		on(succeedsByGroup, only(publish, read, consume, createStream, erase)),
		not(sameIdentity, only(put, restore, get, newest, updateStream, deleteStream, purge, seekConsumer, removeConsumer)),
	}},
	{"JWT whose group is denied", "secure", []row{
		on(isDeniedByGroup, only(publish)),
		not(sameIdentity, reads, only(put, restore), removals, changes),
	}},
	{"JWT that expires", "secure", []row{
		on(replacesJWT, only(publish, read, consume)),
		not(sameIdentity, only(put, restore, get, newest), removals, changes),
	}},
	{"JWT that is shut out", "secure", []row{
		on(shutsOut, only(publish, read, consume)),
		not(sameIdentity, only(put, restore, get, newest), removals, changes),
	}},
	{"client beside a refused one", "secure", []row{
		on(publishesBesideDenied, only(publish)),
		on(succeedsBesideDenied, reads, only(put, restore)),
		not(sharesNothing, removals, changes),
	}},
	{"no memory for keys", "crowded", []row{
		on(refusesNewKey, only(publish, put)),
		not("the keys of a copy exist already", only(restore)),
		not(storesNothing, reads, removals, changes),
	}},
	{"full disk", "single", []row{
		on(refusesWhenFull, writes, only(createStream)),
		on(goesOnWhenFull, reads, removals, only(updateStream, deleteStream, seekConsumer, removeConsumer)),
	}},
	{"leader that is cut off", "switched", []row{
		on(answersNothingAlone, writes, removals, changes, only(newest)),
		not("any replica may serve the records that it has", only(read, get, consume)),
	}},
}

func TestBehaviours(t *testing.T) {
	// turns limits the cells of all sites that work at the same time. Ten nodes share this process: on a busy machine,
	// more cells would use up each other's patience, and keep the nodes from their heartbeats.
	turns := make(chan struct{}, 4)
	var all sync.WaitGroup // the clusters mostly wait, so they need no turns
	defer all.Wait()
	for name, start := range sites {
		test := func(t *testing.T) {
			s := start(t)
			for _, b := range table {
				if b.site == name {
					t.Run(b.name, func(t *testing.T) { b.run(t, s, turns) })
				}
			}
			if s.issuer != nil {
				t.Run("bad JWT", s.refusesBadJWTs)
			}
		}
		all.Go(func() { t.Run(name, test) })
	}
}

// run runs the cells of the behaviour side by side, so that they share their waits.
func (b behaviour) run(t *testing.T, s *site, turns chan struct{}) {
	var running, preparing sync.WaitGroup
	var struck sync.Once
	preparing.Add(1)
	for _, r := range b.rows {
		for _, d := range doors {
			for i, w := range d.describe().ways {
				if r.check == nil || !slices.Contains(r.ops, w.op) {
					continue
				}
				preparing.Add(1)
				ready := sync.OnceFunc(preparing.Done)
				running.Go(func() {
					defer ready()
					t.Run(fmt.Sprintf("%s/%s/%s", w.op, d.describe().name, w.name), func(t *testing.T) {
						turns <- struct{}{}
						leave := sync.OnceFunc(func() { <-turns })
						t.Cleanup(leave) // after the cell's own cleanup
						c := &cell{t: t, ctx: Short(t), site: s, op: w.op, door: d, way: i}
						c.together = func(fault func()) {
							leave()
							ready()
							preparing.Wait()
							struck.Do(fault)
							c.ctx = Short(t)
						}
						c.plan()
						r.check(c)
					})
				})
			}
		}
	}
	preparing.Done()
	running.Wait()
}

// Audit and rights.

func leavesOneLine(c *cell) {
	c.build()
	c.succeeds()
	if c.door == kafkaDoor && c.op == seekConsumer { // a commit forward is the daily work of a consumer
		c.audits()
		if err := dialKafka(c.user).commit(c, c.consumer(), outsider, 0); err != nil {
			c.t.Fatal(err)
		}
	}
	c.audits("ok")
}

func leavesNoLine(c *cell) {
	c.build()
	c.succeeds()
	c.audits()
}

// audits checks the outcomes in all lines about the user, and that none has a key or a value.
func (c *cell) audits(want ...string) {
	c.t.Helper()
	var got []string
	entries := c.site.audited(c.t, cmp.Or(c.user.name, c.name))
	excused := c.repeats // an attempt that met an election has a line of its own
	for _, e := range entries {
		if e.Outcome == "failed" && excused > 0 {
			excused--
		} else {
			got = append(got, e.Outcome)
		}
		for shift := range 3 { // a request may show bytes in base64
			coded := base64.StdEncoding.EncodeToString([]byte(Secret[shift : shift+12]))
			if line := fmt.Sprint(e); strings.Contains(line, Secret) || strings.Contains(line, coded) {
				c.t.Errorf("the audit log has the contents of a record: %s", line)
			}
		}
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("the audit log has %+v, want the outcomes %q", entries, want)
	}
}

// One rule takes a subject away from a user who may otherwise do everything with the stream.
func isDenied(c *cell) {
	denied := c.subject
	if c.op == createStream {
		denied = c.other()
	}
	c.rules = append(c.rules, auth.Rule{Effect: auth.Deny, Who: c.name, Rights: auth.Rights, Subject: denied})
	c.build()
	c.lacksRight()
}

// lacksRight checks the refusal, and its line in the audit log.
func (c *cell) lacksRight() {
	c.t.Helper()
	if c.door == kafkaDoor && c.op == removeConsumer { // the door hides a group whose offsets the user may not fetch
		if err := c.refused(); !errors.Is(err, kerr.GroupIDNotFound) {
			c.t.Errorf("the refusal is %q", err)
		}
		return
	}
	c.refusedWith(wire.CodeDenied)
	c.audits("refused")
	c.countsRefusal()
	if c.door == kafkaDoor {
		c.whyHasRefusal()
	}
}

// The user may read a part of the stream, and gives the name of a consumer that reads all of it.
func keepsWiderConsumer(c *cell) {
	c.theirs, c.wanted = c.filtered(), c.name+".last"
	c.rules = c.allow(auth.Rights, c.wanted)
	c.build()
	c.lacksRight()
}

// The user may do everything with the stream, but may not publish where the consumer pushes its records.
func keepsPushingConsumer(c *cell) {
	c.theirs = c.filtered() + `,"deliver_subject":"elsewhere"`
	c.build()
	if c.door == kafkaDoor && c.op == consume { // no group can use a queue, whatever its rights are
		c.refusedWith(wire.CodeDenied)
	} else {
		c.lacksRight()
	}
}

// Admission.

func refusesForeignSubject(c *cell) {
	c.record.Subject = c.other() // the user may publish it
	c.build()
	_ = c.refused() // a door that looks for the stream of the subject finds none
}

func refusesRollup(c *cell) {
	notes, err := jsapi.RestoredNotes(fmt.Sprintf(`{"name":%q,"allow_rollup_hdrs":true}`, c.name))
	c.must(nil, err)
	c.spec.Notes = notes
	c.rules = c.allow([]auth.Right{auth.RightPublish, auth.RightRead, auth.RightCreate}, c.name, c.filter())
	c.record.Headers = []client.Header{{Name: "Nats-Rollup", Value: []byte("all")}}
	c.build()
	c.refusedWith(wire.CodeDenied)
	c.audits("refused")
}

// The user may publish one subject below a store, but not that of the store. A door without keys may store the record.
func keepsKey(c *cell) {
	c.planStore()
	c.record.Subject = c.name + ".signup"
	c.rules = slices.Concat(c.allow([]auth.Right{auth.RightRead, auth.RightCreate}, c.name, c.filter()), c.allow([]auth.Right{auth.RightPublish}, c.record.Subject))
	c.build()
	if c.door == natsDoor {
		_, _ = c.do()
	} else {
		_ = c.refused()
	}
	got, err := c.asAdmin().KV(c.name).Get(c.ctx, key)
	if err != nil || string(got.Value) != target {
		c.t.Errorf("the key has the value %q, %v", got.Value, err)
	}
}

// Damage.

// harm damages the target on the leader's disk, and on so many other disks.
func (c *cell) harm(others int) {
	at := slices.Index(c.site.nodes, c.leader())
	for i := range 1 + others {
		n := c.site.nodes[(at+i)%len(c.site.nodes)]
		p := ReplicaOn(c.t, n, c.stream)
		c.must(nil, p.Raft.Log().Roll())
		Harm(c.t, n, p, target)
	}
}

// goodElsewhere reports whether a node says that another replica has the records. NATS clients get that while the other replica takes over.
func goodElsewhere(err error) bool {
	return is(err, wire.CodeDataLoss) && strings.Contains(err.Error(), "corrupt on this node")
}

func readsGoodCopy(c *cell) {
	c.build()
	c.harm(1) // also at the user's node
	c.finds(first, target, last)
}

func removesDamaged(c *cell) {
	c.build()
	c.harm(1)
	c.removesForAll()
}

func tellsOfLoss(c *cell) {
	c.build()
	c.harm(2)
	if got, err := c.do(); !is(err, wire.CodeDataLoss) || goodElsewhere(err) || len(got) > 0 && !slices.Equal(got, []string{first}) {
		c.t.Errorf("got %q, %v; want to be told of the loss at its place", got, err)
	}
}

// Tiers.

// buildTiered builds a stream whose first record and target are only in the object store.
func (c *cell) buildTiered() {
	c.spec.Tiering = &catalog.Tiering{Bytes: 1}
	large := client.Message{Subject: c.name + ".filler", Value: []byte(filler + strings.Repeat("x", 40<<10))}
	c.records = slices.Insert(c.records, targetOffset+1, large, large, large)
	c.build()
	for _, n := range c.site.nodes {
		p := ReplicaOn(c.t, n, c.stream)
		Eventually(c.t, "the node has given up the target", func() bool { return p.Raft.Log().Bounds().Start > targetOffset })
	}
}

func readsTiered(c *cell) {
	c.buildTiered()
	c.finds(first, target, last)
	c.finds(first, target, last) // the first read has hidden nothing
}

// The nodes cannot remove records from the store, so no door may pretend that they have.
func keepsTiered(c *cell) {
	c.buildTiered()
	_ = c.refused()
	c.everyDoorFinds(first, target, last)
}

// Records that are gone. A reader gets no error for them, as it would for damage.

// removesForAll purges or erases, reads through all doors at once, and waits until the records have left the disks.
func (c *cell) removesForAll() {
	c.must(c.do())
	if c.op == purge {
		c.everyDoorFinds(last)
	} else {
		c.everyDoorFinds(first, last)
	}
	Erased(c.t, c.stream.ID, c.site.nodes...)
}

func removesSeen(c *cell) {
	c.build()
	c.everyDoorFinds(first, target, last) // a door may remember what it has seen
	c.removesForAll()
}

func missesPurged(c *cell) {
	c.build()
	c.finds(first, target, last)
	c.must(c.persist(c.admin.purge))
	c.finds(last)
	Erased(c.t, c.stream.ID, c.site.nodes...) // no reader keeps the file
}

func missesErased(c *cell) {
	c.build()
	c.finds(first, target, last)
	c.must(c.persist(c.admin.erase))
	c.finds(first, last)
	Erased(c.t, c.stream.ID, c.site.nodes...)
}

func missesExpired(c *cell) {
	c.records[targetOffset].TTL = time.Millisecond
	c.build()
	Eventually(c.t, "the target has expired", func() bool { got, err := c.admin.get(c, true); return err == nil && len(got) == 0 })
	c.finds(first, last)
}

func refusesNewKey(c *cell) {
	c.planStore()
	c.records = nil
	c.build()
	c.must(nil, ReplicaOn(c.t, c.user.node, c.stream).Latest().Advance()) // until then a client has to send its batch again
	if strings.Contains(strings.ToLower(c.door.describe().ways[c.way].name), "delete") {
		c.succeeds()
	} else if err := c.refused(); !strings.Contains(err.Error(), "takes no new keys") || c.door == kafkaDoor && !c.isFinal(err) {
		c.t.Errorf("the refusal does not name the keys, or is not final: %v", err)
	}
}

// A full disk.

func (c *cell) fillDisk() {
	c.build()
	c.together(func() { FillDisk(c.t, c.user.node); c.site.full.Store(true) })
}

func saysFull(err error) bool {
	return err != nil && strings.Contains(err.Error(), "the disk is almost full")
}

func refusesWhenFull(c *cell) {
	c.fillDisk()
	if err := c.refused(); !saysFull(err) {
		c.t.Errorf("the refusal does not name the disk: %v", err)
	}
}

func goesOnWhenFull(c *cell) {
	if c.door.describe().ways[c.way].name == "CreatePartitions" { // they need room, as a new stream does
		refusesWhenFull(c)
		return
	}
	c.fillDisk()
	c.succeeds()
}

// A leader that is cut off.

// The user asks just after the cut, while the node may still believe that it leads. The other nodes could have a newer value by then.
func answersNothingAlone(c *cell) {
	c.buildStream()
	n := c.site.nodes[0]
	Move(c.t, n, c.stream, 1, 2, 3)
	Eventually(c.t, "the first node leads", func() bool {
		leader := c.leader()
		if leader != n { // the nodes would take their time
			_ = ReplicaOn(c.t, leader, c.stream).Raft.Group().Transfer(c.ctx, n.Self)
		}
		return leader == n
	})
	c.connect(n)
	c.together(func() { c.site.cables.Isolate(n.Addr().String()) })
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	go func() { // some clients wait for a leader as long as their context lasts
		for ctx.Err() == nil && !n.CutOff() {
			<-time.After(10 * time.Millisecond)
		}
		time.AfterFunc(time.Second, cancel)
	}()
	c.ctx = ctx
	if got, err := c.do(); err == nil {
		c.t.Errorf("a node without a majority says that it has succeeded, with the values %q", got)
	}
}

// isNamedBy checks that why can find the stream or the consumer of a denial.
func (c *cell) isNamedBy(a wire.About) {
	ofStream := a.Stream == c.name || a.Subject == c.name || wire.Overlap(a.Subject, c.name+".>")
	switch {
	case c.theirs == "" && !ofStream, c.theirs != "" && !ofStream && a.Consumer != c.consumer():
		c.t.Errorf("the refusal is about %+v", a)
	case c.theirs != "" && c.wanted != "" && a.Subject == c.subject:
		c.t.Errorf("%+v has a filter of a consumer that the user may not see", a)
	}
}
