package imports

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"slices"
)

// spool keeps lines in their order, beyond a limit in a temporary file. The zero value is empty.
//
// A line is seven u64, and its text: the fields of its step, the index of its stream, and the length of the text.
type spool struct {
	buf   []byte // what follows the file
	file  *os.File
	lines int
}

const (
	spoolMemory      = 1 << 20
	spoolHeaderBytes = 7 * 8
)

// SpoolError says that the temporary file for the missing lines has failed.
type SpoolError struct{ err error }

func (e *SpoolError) Error() string {
	return fmt.Sprintf("the missing lines cannot be kept until the input is checked: %v", e.err)
}

func (e *SpoolError) Unwrap() error { return e.err }

func (s *spool) add(at step, stream int, text []byte) error {
	place := uint64(at.action)<<32 | uint64(at.partition)
	for _, n := range [...]uint64{at.line, at.before, at.hash, at.tag, place, uint64(stream), uint64(len(text))} {
		s.buf = binary.LittleEndian.AppendUint64(s.buf, n)
	}
	s.buf = append(s.buf, text...)
	s.lines++
	if len(s.buf) < spoolMemory {
		return nil
	}
	if s.file == nil {
		file, err := os.CreateTemp("", "tidewire-pub-")
		if err != nil {
			return &SpoolError{err}
		}
		s.file = file
		_ = os.Remove(file.Name()) // so that a kill leaves nothing. Windows refuses that, so close tries again
	}
	if _, err := s.file.Write(s.buf); err != nil {
		return &SpoolError{err}
	}
	s.buf = s.buf[:0]
	return nil
}

// drain calls visit for each line, until it fails. text is valid during the call. Afterwards the spool is empty.
func (s *spool) drain(visit func(at step, stream int, text []byte) error) error {
	defer s.close()
	var r io.Reader = bytes.NewReader(s.buf)
	if s.file != nil {
		if _, err := s.file.Seek(0, io.SeekStart); err != nil {
			return &SpoolError{err}
		}
		r = io.MultiReader(bufio.NewReaderSize(s.file, 256<<10), r)
	}
	var header [spoolHeaderBytes]byte
	field := func(i int) uint64 { return binary.LittleEndian.Uint64(header[8*i:]) }
	var text []byte
	for range s.lines {
		if _, err := io.ReadFull(r, header[:]); err != nil {
			return &SpoolError{err}
		}
		text = slices.Grow(text[:0], int(field(6)))[:field(6)]
		if _, err := io.ReadFull(r, text); err != nil {
			return &SpoolError{err}
		}
		at := step{
			mark:      mark{line: field(0), before: field(1), hash: field(2)},
			tag:       field(3),
			partition: uint32(field(4)),
			action:    action(field(4) >> 32),
		}
		if err := visit(at, int(field(5)), text); err != nil {
			return err
		}
	}
	return nil
}

func (s *spool) close() {
	if s.file != nil {
		_ = s.file.Close()
		_ = os.Remove(s.file.Name())
	}
	*s = spool{}
}
