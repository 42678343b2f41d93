package forecast

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"math"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// Step is the time of one rate in a Store.
	Step = 5 * time.Minute
	// Keep is how long a Store keeps rates.
	Keep = 8 * 7 * 24 * time.Hour

	steps       = int(24 * time.Hour / Step)
	stepsInSlot = int(Slot / Step)
	keepDays    = int64(Keep / (24 * time.Hour))

	magic       = "TWFR"
	version     = 1
	mostName    = 1024
	fileSuffix  = ".rates"
	asideSuffix = ".damaged"
	mostAside   = 8
)

// Store keeps the rates of many series. Its methods are safe for concurrent use.
type Store struct {
	root *os.Root
	dir  string
	most int

	mu     sync.Mutex
	today  int64 // days since 1970
	latest int   // the last step of today with rates
	series map[string]*series
}

// series is one series: the rates of today and yesterday, and the half-hour means of all days.
type series struct {
	today, yesterday [steps]float32

	days   map[int64]*[day]float32
	weight float64 // about how high the rates are; decides which series stays if there are too many
}

// unknown marks a missing rate. It is NaN, so v == v tests whether a rate is known.
var unknown = float32(math.NaN())

// Open reads a store in the directory dir of root, and creates it if necessary. The store uses root until the last call
// of Save. So if the disk is unmounted, it writes nothing to the directory below.
//
// The store keeps at most so many series: those with the highest rates. A file that it cannot read gets another name,
// and is part of the error. The store can be used in spite of the error.
func Open(root *os.Root, dir string, most int, now time.Time) (*Store, error) {
	s := &Store{root: root, dir: dir, most: most}
	if err := root.MkdirAll(dir, 0o750); err != nil {
		s.series = make(map[string]*series)
		return s, err
	}
	return s, s.readLocked(now.Unix() / 86400)
}

// readLocked reads all files until today.
func (s *Store) readLocked(today int64) (err error) {
	s.today = today
	s.latest = -1
	s.series = make(map[string]*series)
	for _, name := range s.files() {
		date, _ := time.Parse(time.DateOnly, strings.TrimSuffix(name, fileSuffix))
		at := date.Unix() / 86400
		if at > today || at < today-keepDays {
			continue // the clock may be wrong now, or may have been wrong then
		}
		name := path.Join(s.dir, name)
		b, wrong := s.root.ReadFile(name)
		if wrong == nil {
			wrong = s.decode(b, at)
		}
		if wrong != nil {
			err = errors.Join(err, fmt.Errorf("%s is set aside: %w", name, wrong), s.root.Rename(name, name+asideSuffix))
		}
	}
	for _, one := range s.series {
		if one.days[today] == nil {
			one.forget()
		}
	}
	return err
}

// forget makes all rates of today unknown.
func (one *series) forget() {
	for i := range one.today {
		one.today[i] = unknown
	}
}

// files returns the names of the files with rates, oldest first.
func (s *Store) files() []string {
	return slices.DeleteFunc(s.list(fileSuffix), func(name string) bool {
		_, err := time.Parse(time.DateOnly, strings.TrimSuffix(name, fileSuffix))
		return err != nil
	})
}

// list returns the names of the files with this suffix, in order.
func (s *Store) list(suffix string) (names []string) {
	entries, _ := fs.ReadDir(s.root.FS(), s.dir)
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), suffix) {
			names = append(names, e.Name())
		}
	}
	return names
}

// Add stores the rates of the five minutes that end at now. A series that is not among them has an unknown rate. If the
// clock was set back, Add forgets the rates from what is now the future. After a jump to another day it reads the files
// again, and may return an error as Open does.
func (s *Store) Add(now time.Time, rates map[string]float64) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := now.Add(-Step / 2).Unix()
	today := at / 86400
	step := int(at % 86400 / int64(Step/time.Second))
	switch today {
	case s.today:
	case s.today + 1:
		s.nextDayLocked()
	default:
		err = s.readLocked(today)
		s.latest = steps // what the file has after now is from a wrong clock
	}
	back := step < s.latest
	s.latest = step
	for name, rate := range rates {
		if math.IsNaN(rate) || rate < 0 || rate > math.MaxFloat32 || len(name) > mostName {
			continue
		}
		one := s.series[name]
		if one == nil {
			one = s.admitLocked(rate)
			if one == nil {
				continue
			}
			s.series[name] = one
		}
		one.today[step] = float32(rate)
	}
	for _, one := range s.series {
		if back {
			for i := step + 1; i < steps; i++ {
				one.today[i] = unknown
			}
		}
		if v := one.today[step]; v == v {
			one.weight += (float64(v) - one.weight) / float64(steps)
		} else {
			one.weight -= one.weight / float64(steps)
		}
		one.updateMeans(today)
	}
	return err
}

func (s *Store) nextDayLocked() {
	s.today++
	s.latest = -1
	for name, one := range s.series {
		delete(one.days, s.today-keepDays-1)
		if len(one.days) == 0 {
			delete(s.series, name)
		}
		one.yesterday = one.today
		one.forget()
	}
}

// admitLocked makes a series. If there are too many, the one with the lowest rates must go; it returns nil if that is
// the new one.
func (s *Store) admitLocked(rate float64) *series {
	one := &series{days: make(map[int64]*[day]float32), weight: rate / float64(steps)}
	one.forget()
	one.yesterday = one.today
	if len(s.series) < s.most {
		return one
	}
	least := ""
	lowest := rate / 2 // a clear margin, so that two series do not keep evicting each other
	for name, other := range s.series {
		if other.weight < lowest {
			least = name
			lowest = other.weight
		}
	}
	if least == "" {
		return nil
	}
	delete(s.series, least)
	return one
}

// updateMeans updates the half-hour means of a day from its rates.
func (one *series) updateMeans(today int64) {
	means := one.days[today]
	if means == nil {
		means = new([day]float32)
		one.days[today] = means
	}
	for i := range means {
		var total, n float32
		for _, v := range one.today[i*stepsInSlot : (i+1)*stepsInSlot] {
			if v == v {
				total += v
				n++
			}
		}
		means[i] = total / n // NaN if none is known
	}
}

// Remove forgets a series.
func (s *Store) Remove(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.series, name)
}

// Names returns the names of all series.
func (s *Store) Names() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.series))
}

// History returns the half-hour means of a series until now, from the first that is known. Unknown ones are NaN. The
// half hour that is not over is not among them.
func (s *Store) History(name string, now time.Time) []float64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	one := s.series[name]
	if one == nil || len(one.days) == 0 {
		return nil
	}
	end := now.Unix() / int64(Slot/time.Second)
	first := max(slices.Min(slices.Collect(maps.Keys(one.days)))*day, end-keepDays*day)
	var y []float64
	for i := first; i < end; i++ {
		v := math.NaN()
		if means := one.days[i/day]; means != nil {
			v = float64(means[i%day])
		}
		if len(y) > 0 || v == v {
			y = append(y, v)
		}
	}
	return y
}

// Recent returns the rates of a series in the last 24 hours, one for each Step, from the first that is known. Unknown
// ones are NaN. The step that is not over is not among them.
func (s *Store) Recent(name string, now time.Time) (rates []float64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	one := s.series[name]
	if one == nil {
		return nil
	}
	end := now.Unix() / int64(Step/time.Second)
	for i := end - int64(steps); i < end; i++ {
		v := unknown
		switch i / int64(steps) {
		case s.today:
			v = one.today[i%int64(steps)]
		case s.today - 1:
			v = one.yesterday[i%int64(steps)]
		}
		if len(rates) > 0 || v == v {
			rates = append(rates, float64(v))
		}
	}
	return rates
}

// Save writes today's rates. After a crash the file has its old content or the new one. It also deletes the files of
// days that are no longer kept.
func (s *Store) Save() error {
	s.mu.Lock()
	today := s.today
	b := s.encodeLocked()
	s.mu.Unlock()
	name := path.Join(s.dir, time.Unix(today*86400, 0).UTC().Format(time.DateOnly)+fileSuffix)
	if err := s.replace(name, b); err != nil {
		return err
	}
	var err error
	files := s.files() // by number, not by date: a clock that is wrong must not delete everything
	for _, old := range files[:max(0, len(files)-int(keepDays)-1)] {
		err = errors.Join(err, s.root.Remove(path.Join(s.dir, old)))
	}
	if aside := s.list(asideSuffix); len(aside) > mostAside {
		err = errors.Join(err, s.root.Remove(path.Join(s.dir, aside[0])))
	}
	return err
}

func (s *Store) replace(name string, b []byte) error {
	f, err := s.root.OpenFile(name+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o640)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, s.root.Remove(name+".new"))
	}
	return s.root.Rename(name+".new", name)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A file stores each rate in one byte, on a logarithmic scale. growth is the logarithm of the ratio between the rates
// of two neighbouring codes.
var growth = math.Log(1.03)

const (
	highest     = 254
	codeUnknown = 255
)

func (s *Store) encodeLocked() []byte {
	var out bytes.Buffer
	out.WriteString(magic)
	out.WriteByte(version)
	w, _ := flate.NewWriter(&out, flate.DefaultCompression) // fails only for a level that does not exist
	var b []byte
	for _, name := range slices.Sorted(maps.Keys(s.series)) {
		b = s.series[name].encode(b[:0], name)
		_, _ = w.Write(b) // to memory
	}
	_ = w.Close()
	return appendChecksum(out.Bytes())
}

func appendChecksum(b []byte) []byte {
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

func (one *series) encode(b []byte, name string) []byte {
	top := 0.0
	sum := 0.0
	n := 0
	for _, v := range one.today {
		if v == v {
			top = max(top, float64(v))
			sum += float64(v)
			n++
		}
	}
	if n == 0 {
		return b
	}
	b = binary.AppendUvarint(b, uint64(len(name)))
	b = append(b, name...)
	b = binary.LittleEndian.AppendUint32(b, math.Float32bits(float32(sum/float64(n))))
	for _, v := range one.today {
		code := byte(0)
		switch {
		case v != v:
			code = codeUnknown
		case v > 0:
			code = byte(max(0, highest+math.Round(math.Log(float64(v)/top)/growth)))
		}
		b = append(b, code)
	}
	return b
}

var errDamaged = errors.New("the file is corrupt")

// decode adds the series of one day.
func (s *Store) decode(b []byte, at int64) error {
	if len(b) < len(magic)+5 || string(b[:len(magic)]) != magic {
		return errDamaged
	}
	if crc32.Checksum(b[:len(b)-4], castagnoli) != binary.LittleEndian.Uint32(b[len(b)-4:]) {
		return errDamaged
	}
	if b[len(magic)] != version {
		return fmt.Errorf("the file has version %d, and this node reads version %d", b[len(magic)], version)
	}
	limit := int64(s.most+1) * (mostName + int64(steps) + 16)
	data, err := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(b[len(magic)+1:len(b)-4])), limit))
	if err != nil {
		return fmt.Errorf("%w: %w", errDamaged, err)
	}
	for len(data) > 0 {
		length, n := binary.Uvarint(data)
		if n <= 0 || length > mostName || len(data) < n+int(length)+4+steps {
			return errDamaged
		}
		name := string(data[n : n+int(length)])
		data = data[n+int(length):]
		mean := float64(math.Float32frombits(binary.LittleEndian.Uint32(data)))
		if !(mean >= 0 && mean <= math.MaxFloat32) {
			return errDamaged
		}
		s.restore(name, at, mean, data[4:4+steps])
		data = data[4+steps:]
	}
	return nil
}

// restore decodes the rates of one series for the day at, and scales them so that they have the stored mean.
func (s *Store) restore(name string, at int64, mean float64, codes []byte) {
	one := s.series[name]
	if one == nil {
		one = s.admitLocked(mean)
		if one == nil {
			return
		}
		s.series[name] = one
	}
	sum, n := 0.0, 0.0
	for i, c := range codes {
		one.today[i] = unknown
		if c != codeUnknown {
			v := 0.0
			if c > 0 {
				v = math.Exp(float64(int(c)-highest) * growth)
			}
			one.today[i] = float32(v)
			sum += v
			n++
		}
	}
	if sum > 0 {
		for i := range one.today {
			one.today[i] *= float32(mean * n / sum)
		}
	}
	if at == s.today-1 {
		one.yesterday = one.today
	}
	one.weight += (mean - one.weight) / 2
	one.updateMeans(at)
}
