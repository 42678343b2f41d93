package plaintext

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"
	"unicode/utf8"
)

// utf16Of is s in UTF-16, with its mark.
func utf16Of(order binary.AppendByteOrder, s string) string {
	b := order.AppendUint16(nil, 0xFEFF)
	for _, u := range utf16.Encode([]rune(s)) {
		b = order.AppendUint16(b, u)
	}
	return string(b)
}

func TestDecode(t *testing.T) {
	const text = "red 1 €\nZoë paid 3.50 😀\n"
	windows := strings.ReplaceAll(text, "\n", "\r\n")
	for name, x := range map[string]struct{ in, want string }{
		"nothing":              {"", ""},
		"plain":                {text, text},
		"no last newline":      {"a\nb", "a\nb"},
		"mark":                 {"\uFEFF" + text, text},
		"mark alone":           {"\uFEFF", ""},
		"part of a mark":       {"\xEF\xBB", "\xEF\xBB"},
		"two marks":            {"\uFEFF\uFEFFa", "\uFEFFa"},
		"CR LF":                {windows, text},
		"mark and CR LF":       {"\uFEFF" + windows, text},
		"UTF-16 little-endian": {utf16Of(binary.LittleEndian, text), text},
		"UTF-16 big-endian":    {utf16Of(binary.BigEndian, windows), text},
		"Latin-1":              {"Zo\xEB\n", "Zo\xEB\n"},
		"LF, then CR LF":       {"a\nb\r\nc\r\n", "a\nb\r\nc\r\n"},
		"CR LF, then others":   {"a\r\nb\nc\rd\r\r\ne\r", "a\nb\nc\rd\r\ne\r"},
		"an empty first line":  {"\r\na\r\n", "\na\n"},
		"CR alone":             {"a\rb\r", "a\rb\r"},
	} {
		got, err := Decode([]byte(x.in))
		if err != nil || string(got) != x.want {
			t.Errorf("%s: %q, %v; want %q", name, got, err, x.want)
		}
		for way, r := range map[string]io.Reader{
			"bytes one by one": iotest.OneByteReader(strings.NewReader(x.in)),
			"the end at once":  iotest.DataErrReader(strings.NewReader(x.in)),
		} {
			if got, err := io.ReadAll(NewReader(r)); err != nil || string(got) != x.want {
				t.Errorf("%s, %s: %q, %v; want %q", name, way, got, err, x.want)
			}
		}
		if got, err := io.ReadAll(iotest.OneByteReader(NewReader(strings.NewReader(x.in)))); err != nil || string(got) != x.want {
			t.Errorf("%s, read by bytes: %q, %v; want %q", name, got, err, x.want)
		}
	}
}

func TestUTF8Reader(t *testing.T) {
	for in, want := range map[string]string{
		"a\r\nb\r\n":                          "a\r\nb\r\n",
		"\uFEFFa\r\n":                         "a\r\n",
		utf16Of(binary.LittleEndian, "€\r\n"): "€\r\n",
		"a\xFF\xFE\x00":                       "a\xFF\xFE\x00",
	} {
		if got, err := io.ReadAll(NewUTF8Reader(iotest.OneByteReader(strings.NewReader(in)))); err != nil || string(got) != want {
			t.Errorf("%q: %q, %v; want %q", in, got, err, want)
		}
	}
}

func TestBrokenUTF16(t *testing.T) {
	for in, want := range map[string]string{
		"\xFF\xFEa":                 "it ends after half a character, at byte 3",
		"\xFF\xFEa\x00\x00\xD8":     "at byte 4 there is half a character",
		"\xFF\xFE\x00\xDCa\x00":     "at byte 2 there is half a character",
		"\xFE\xFF\xD8\x00\x00a\x00": "at byte 2 there is half a character",
	} {
		if got, err := Decode([]byte(in)); !errors.Is(err, ErrUTF16) || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %q, %v; want %q", in, got, err, want)
		}
	}
}

// A program that writes a line and waits has its line read.
func TestNoWaiting(t *testing.T) {
	for _, line := range []string{"a\n", "a\r\n", "\uFEFFa\n", utf16Of(binary.LittleEndian, "a\n")} {
		r, w := io.Pipe()
		go func() { _, _ = w.Write([]byte(line)) }()
		got := make([]byte, 2)
		if _, err := io.ReadFull(NewReader(r), got); err != nil || string(got) != "a\n" {
			t.Errorf("%q: %q, %v", line, got, err)
		}
		r.Close()
	}
}

// Any bytes, cut anywhere, come to the same text; what is UTF-8 without marks and CR comes back as it is.
func FuzzDecode(f *testing.F) {
	for _, s := range []string{"a\r\nb\r\n", "\uFEFFa\n", "\xFF\xFEa\x00\r\x00\n\x00", "\xFE\xFF\x00a", "\r\r\n\n", "\xEF\xBB"} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		whole, err := Decode(b)
		split, splitErr := io.ReadAll(NewReader(iotest.OneByteReader(bytes.NewReader(b))))
		if !bytes.Equal(whole, split) || (err == nil) != (splitErr == nil) {
			t.Errorf("%q, %v; byte by byte %q, %v", whole, err, split, splitErr)
		}
		if utf8.Valid(b) && !bytes.ContainsAny(b, "\r\uFEFF") && !bytes.Equal(whole, b) {
			t.Errorf("%q came to %q", b, whole)
		}
	})
}
