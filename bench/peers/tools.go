package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// tools is the directory with the servers that make has built. If a server is not there, tool searches PATH.
var tools string

// binaries has the servers whose paths the user has given, by name.
var binaries = map[string]string{}

// tool returns the path of a server's binary: the one that the user has given, or one in tools or on the PATH.
func tool(name string) (string, error) {
	if path, ok := binaries[name]; ok {
		return path, nil
	}
	if path := filepath.Join(tools, name); tools != "" {
		if _, err := os.Stat(path); err == nil {
			return path, nil
		}
	}
	path, err := exec.LookPath(name)
	if err != nil {
		return "", fmt.Errorf(
			"%w: make bench builds tidewire and nats-server; install redis-server with the package manager",
			err)
	}
	return path, nil
}

// versions returns the version of each server in the cases, as the server prints it.
func versions(cases []*Case) (all []string, err error) {
	for _, ask := range []struct{ system, server, version string }{
		{"tidewire", "tidewire", "version"},
		{baseName, baseName, "version"},
		{"jetstream", "nats-server", "--version"},
		{"redis", "redis-server", "--version"},
	} {
		if !measures(cases, ask.system) {
			continue
		}
		path, err := tool(ask.server)
		if err != nil {
			return nil, err
		}
		output, err := exec.Command(path, ask.version).Output()
		if err != nil {
			return nil, fmt.Errorf("%s %s: %w", path, ask.version, err)
		}
		if ask.system == baseName {
			output = append([]byte(baseName+": "), output...)
		}
		all = append(all, strings.Join(strings.Fields(string(output)), " "))
	}
	if path, err := tool(rabbitServer); err == nil && measures(cases, rabbitMQ{}.Name()) {
		all = append(all, rabbitVersion(path))
	}
	return all, nil
}

// measures reports whether one of the cases measures a system whose name begins with prefix.
func measures(cases []*Case, prefix string) bool {
	return slices.ContainsFunc(cases, func(c *Case) bool {
		return slices.ContainsFunc(c.Entries, func(e Entry) bool { return strings.HasPrefix(e.System, prefix) })
	})
}

// leaveOutMissing takes RabbitMQ out of the cases if it is not installed. It then returns a line for the report.
func leaveOutMissing(cases []*Case) (notes []string) {
	name := rabbitMQ{}.Name()
	if _, err := tool(rabbitServer); err == nil || !measures(cases, name) {
		return nil
	}
	for _, c := range cases {
		c.Entries = slices.DeleteFunc(slices.Clone(c.Entries), func(e Entry) bool { return e.System == name })
	}
	return []string{"RabbitMQ is left out, because rabbitmq-server is not on the PATH: bench/README.md says how to install it"}
}
