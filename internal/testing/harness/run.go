package harness

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/testenv"
)

// runsDir, followed by the id of the user, has a directory for each test process, below the directory for temporary
// files. That directory is locked as long as the process lives.
const runsDir = "tidewire-runs"

// keepDir is where the data directories of tests are if they may have to stay.
var keepDir string

// parallelTests is how many tests may run at the same time if the command line does not say it. They mostly wait: for
// disks, for elections, or for a node to notice a fault. Tests that need the whole machine do not call t.Parallel, so
// they run alone.
const parallelTests = 4

// variables control the tests themselves: see ../README.md. Main removes all other variables of Tidewire.
var variables = []string{"TIDEWIRE_FAULTS", "TIDEWIRE_FIGURES", "TIDEWIRE_FILES", "TIDEWIRE_KEEP", "TIDEWIRE_KILLS",
	"TIDEWIRE_MINUTES", "TIDEWIRE_NODES", "TIDEWIRE_OUTAGE_SECONDS", "TIDEWIRE_PARTITIONS", "TIDEWIRE_PAUSE_SECONDS",
	"TIDEWIRE_POWER_CUTS", "TIDEWIRE_RECORDS", "TIDEWIRE_SEED", "TIDEWIRE_TLS", "TIDEWIRE_TRANSFERS", "TIDEWIRE_TROUBLES"}

// Main runs the tests of a package that uses the harness. All temporary files are in one directory, which Main removes.
// If a run was killed, the next run removes what it has left. Main is for TestMain:
//
//	func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
func Main(m *testing.M) int {
	code, err := run(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, "harness:", err)
		return max(code, 1)
	}
	return code
}

func run(m *testing.M) (code int, err error) {
	flag.Parse()
	given := false
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == "test.parallel" })
	if !given {
		if err := flag.Set("test.parallel", strconv.Itoa(parallelTests)); err != nil {
			return 1, err
		}
	}
	keepDir = os.TempDir()
	base := filepath.Join(keepDir, runsDir+"-"+strconv.Itoa(os.Geteuid()))
	if err := os.MkdirAll(base, 0o755); err != nil {
		return 1, err
	}
	dir, end, err := newRun(base)
	if err != nil {
		return 1, err
	}
	defer func() { err = errors.Join(err, end()) }()
	if err := os.Setenv("TMPDIR", dir); err != nil { // also for the processes that the tests start
		return 1, err
	}
	testenv.Clear(variables...)
	return m.Run(), nil
}
