// The cluster client of go-redis, with its default settings, writes fields and reads each back.
// Speaks with clients_test.py as program.js does.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

const repeats = 250

type writer struct {
	client  *redis.ClusterClient
	written atomic.Int64
	ended   atomic.Bool

	// The writing goroutine owns these until it ends.
	errors map[string]int
	faults []string
}

func keyOf(n int64) string { return "writer:" + strconv.FormatInt(n%16, 10) }

// persist repeats a command until it succeeds, and counts its errors.
func (w *writer) persist(command func() redis.Cmder) {
	for err := command().Err(); err != nil; err = command().Err() {
		w.errors[err.Error()]++
		time.Sleep(50 * time.Millisecond)
	}
}

func (w *writer) expect(n int64, fault string) {
	var exists *redis.BoolCmd
	field := strconv.FormatInt(n, 10)
	w.persist(func() redis.Cmder {
		exists = w.client.HExists(context.Background(), keyOf(n), field)
		return exists
	})
	if !exists.Val() && len(w.faults) < 20 {
		w.faults = append(w.faults, fault+" "+field)
	}
}

func (w *writer) run() {
	for n := int64(0); !w.ended.Load(); n = w.written.Add(1) {
		w.persist(func() redis.Cmder { return w.client.HSet(context.Background(), keyOf(n), n, 1) })
		w.expect(n, "stale read of")
	}
	for n := int64(0); n < w.written.Load(); n++ {
		w.expect(n, "lost")
	}
}

func main() {
	address := "127.0.0.1:" + strings.Split(os.Args[3], ",")[0]
	w := writer{
		client: redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{address}}),
		errors: map[string]int{},
	}
	done := make(chan struct{})
	go func() {
		w.run()
		close(done)
	}()

	answers := json.NewEncoder(os.Stdout)
	for questions := bufio.NewScanner(os.Stdin); questions.Scan() && questions.Text() != "end"; {
		for wanted := w.written.Load() + repeats; w.written.Load() < wanted; {
			time.Sleep(10 * time.Millisecond)
		}
		answers.Encode(struct{}{})
	}
	w.ended.Store(true)
	<-done
	answers.Encode(map[string]any{
		"done":       map[string]int64{"write": w.written.Load()},
		"faults":     w.faults,
		"unexpected": nil,
		"errors":     w.errors,
	})
}
