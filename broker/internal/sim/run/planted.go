package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
)

// plantedSeeds is the number of seeds within which the simulator must find each planted fault.
const plantedSeeds = 20

// planted lists the faults, and the failures that count as finding them. Any other failure would prove nothing.
var planted = []struct {
	name    string
	failure *regexp.Regexp
}{
	{"no-fsync", regexp.MustCompile(`\[(lost|ack)\].*`)},
	{"ack-before-commit", regexp.MustCompile(`\[(lost|ack)\].*`)},
	{"read-without-confirm", regexp.MustCompile(`\[stale\].*`)},
}

// plantedEdits put all faults into one build. The environment variable PLANTED turns one on.
var plantedEdits = []edit{
	{file: "storage/planted.go", new: "package storage\nimport \"os\"\nvar Planted = os.Getenv(\"PLANTED\")\n"},
}

// findPlanted proves the checks: it fails unless a seed finds each planted fault.
func findPlanted(ctx context.Context) error {
	j := seedJob
	j.dir = buildDir + "/planted"
	if err := build(ctx, j.dir, plantedEdits, []job{j}); err != nil {
		return err
	}
	var missed error
faults:
	for _, fault := range planted {
		j.env = []string{"PLANTED=" + fault.name}
		for r := range results(ctx, withSeeds([]job{j}, 1, plantedSeeds, nil)) {
			if found := fault.failure.FindString(r.output); r.err != nil && found != "" {
				fmt.Printf("%s: seed %d finds it: %s\n", fault.name, r.seed, found)
				continue faults
			}
		}
		missed = errors.Join(missed, fmt.Errorf("%s: none of %d seeds finds it", fault.name, plantedSeeds))
	}
	return missed
}
