package main

import (
	"fmt"
	"slices"
	"strings"
)

// baseName is the system that runs a second build of Tidewire.
const baseName = "tidewire-base"

// chooseCases returns the cases that match pattern, followed by the events that list names. If both are empty, it
// returns the default cases and all events; a quick run, or one for a given number of nodes, omits the events.
func chooseCases(pattern, list string, all, quick bool, nodes int) (cases []*Case, err error) {
	if pattern != "" || list == "" {
		cases, err = casesLike(pattern, all, nodes)
		if err != nil {
			return nil, err
		}
	}
	if list == "" {
		if pattern != "" || quick || nodes != 0 {
			return cases, nil
		}
		list = "all"
	}
	more, err := eventCases(list)
	return append(cases, more...), err
}

// chooseSystems removes the systems that list does not name from the cases, and drops cases that end up empty. list is
// comma-separated, or "all". If base is set, each entry of tidewire is followed by one for the second build.
func chooseSystems(cases []*Case, list string, base bool) (chosen []*Case, err error) {
	names := strings.Split(list, ",")
	for _, name := range names {
		if _, err := systemNamed(name); err != nil && list != "all" {
			return nil, err
		}
	}
	choose := func(all []Entry) (entries []Entry) {
		for _, e := range all {
			if list == "all" || slices.Contains(names, e.System) {
				entries = append(entries, e)
			}
			if base && e.System == "tidewire" {
				entries = append(entries, Entry{System: baseName, Client: e.Client})
			}
		}
		return entries
	}
	for _, c := range cases {
		c.Entries = choose(c.Entries)
		c.FollowUps = slices.Clone(c.FollowUps)
		for i := range c.FollowUps {
			c.FollowUps[i].Entries = choose(c.FollowUps[i].Entries)
		}
		if len(c.Entries) > 0 {
			chosen = append(chosen, c)
		}
	}
	if len(chosen) == 0 {
		return nil, fmt.Errorf("none of the chosen cases measures %s", list)
	}
	return chosen, nil
}

// canEvaluate reports whether the row has results for the systems that the goal compares.
func (r *Row) canEvaluate(g Goal) bool {
	mine, err := r.tidewireColumn()
	if err != nil {
		return false
	}
	if g.VsSystem == "" {
		return true
	}
	return g.VsSystem != mine.System && r.clients(g.VsSystem) > 0
}
