package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
)

// selfCommand returns a command that runs this binary, even if a build has replaced its file.
func selfCommand(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "/proc/self/exe", args...)
	cmd.Args[0] = os.Args[0]
	killWithParent(cmd)
	return cmd
}

// exchange runs a command that reads a job and writes its result, both as JSON.
func exchange(cmd *exec.Cmd, job, result any) error {
	in, err := json.Marshal(job)
	if err != nil {
		return err
	}
	var out, stderr bytes.Buffer
	cmd.Stdin = bytes.NewReader(in)
	cmd.Stdout = &out
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		if stderr.Len() > 0 {
			err = fmt.Errorf("%w: %s", err, bytes.TrimSpace(stderr.Bytes()))
		}
		return err
	}
	return json.Unmarshal(out.Bytes(), result)
}
