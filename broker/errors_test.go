package broker

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/internal/text/explain"
)

// A program finds the errors of this package in what its functions return, however the parts have wrapped them.
func TestErrorsHavePublicTypes(t *testing.T) {
	_, err := Start(t.Context(), Config{MaxConnections: -1})
	var fields []string
	for _, e := range err.(interface{ Unwrap() []error }).Unwrap() {
		fields = append(fields, e.(*FieldError).Field)
	}
	if !slices.Equal(fields, []string{"DataDir", "MaxConnections"}) {
		t.Errorf("bad fields: %q", fields)
	}

	cfg := Config{Address: "127.0.0.1:0", DataDir: t.TempDir()}
	n, err := Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Stop(context.Background())
	_, err = Start(t.Context(), cfg)
	if e, ok := err.(*DataDirError); !ok || e.Pid != os.Getpid() || !errors.Is(err, ErrDataDir) || ErrorID(err) != explain.DataDirInUse {
		t.Errorf("a directory that is in use: %#v", err)
	}
}
