package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onelease/onelease"
)

// TestRun checks that the program prints the page and exits, or keeps running with --serve.
func TestRun(t *testing.T) {
	for _, serve := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var out bytes.Buffer
			args := map[bool][]string{true: {"--serve"}}[serve]
			if err := run(ctx, args, &out); err != nil {
				t.Fatal(err)
			}
			if !strings.Contains(out.String(), "one Destination on several routers.\nYou are ") || strings.Count(out.String(), ".b32.i2p") != 2 {
				t.Errorf("output = %q, want the page and two b32 addresses", out.String())
			}
			if serve != (ctx.Err() != nil) {
				t.Errorf("--serve=%v: ctx.Err() after run = %v, want an error only with --serve", serve, ctx.Err())
			}
		})
	}
}

func TestRealRoutersNeedADirectory(t *testing.T) {
	err := run(t.Context(), []string{"--member", "127.0.0.1:1", "--publisher", "127.0.0.1:2"}, nil)
	if !errors.Is(err, onelease.ErrConfig) || !strings.Contains(err.Error(), "Dir") {
		t.Errorf("run with real routers and no directory = %v, want an error that asks for Dir", err)
	}
}

func TestAdmin(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r, w := io.Pipe()
	done := make(chan error, 1)
	go func() {
		defer w.Close()
		done <- run(ctx, []string{"--serve", "--admin", "127.0.0.1:0"}, w)
	}()
	var url string
	out := bufio.NewReader(r)
	if _, err := fmt.Fscanf(out, "the status page is %s", &url); err != nil {
		t.Fatalf("first line of output: %v", err)
	}
	go io.Copy(io.Discard, out)
	response, err := http.Get(url + "metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if body, _ := io.ReadAll(response.Body); !strings.Contains(string(body), "\nonelease_ready ") {
		t.Errorf("metrics = %s, want onelease_ready", body)
	}
	cancel()
	if err := <-done; err != nil {
		t.Errorf("run = %v, want nil", err)
	}
}
