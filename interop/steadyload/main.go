// Steadyload reports what etcd's own client sees of a failing member. It sends a light load at a fixed rate to all
// endpoints, with the client's default balancing and retries.
//
// The program prints the line "start" when the fault should begin. When its standard input closes, it waits for the
// open requests and prints the result as one line of JSON.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	putInterval  = 50 * time.Millisecond
	putsPerRead  = 2
	valueBytes   = 2000 // More than one packet.
	deadline     = 5 * time.Second
	settleTime   = 5 * time.Second // A failure is late if its request began this long after the fault.
	warmupPuts   = 20
	setupTimeout = time.Minute
	leaseCount   = 6
	leaseSeconds = 10
)

type result struct {
	Failures     int     `json:"failures"`
	LateFailures int     `json:"late_failures"`
	RepeatedPuts int     `json:"repeated_puts"`
	LostLeases   int     `json:"lost_leases"`
	NewTerms     uint64  `json:"new_terms"`
	GapSeconds   float64 `json:"gap_seconds"`
}

type load struct {
	client *clientv3.Client
	start  time.Time
	term   uint64

	mutex     sync.Mutex
	lastWrite time.Time
	hasEnded  bool
	result    result
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "steadyload:", err)
		os.Exit(1)
	}
}

func run(endpoints []string) error {
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	l := &load{client: client}
	if err := l.prepare(); err != nil {
		return err
	}
	running, stop := context.WithCancel(context.Background())
	go func() {
		defer stop()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()
	l.start, l.lastWrite = time.Now(), time.Now()
	fmt.Println("start")
	var requests sync.WaitGroup
	for n, ticks := 0, time.Tick(putInterval); running.Err() == nil; n++ {
		requests.Go(func() { l.put(n) })
		if n%putsPerRead == 0 {
			requests.Go(l.read)
		}
		<-ticks
	}
	l.record(func() {
		l.endGap(time.Now())
		l.hasEnded = true
	})
	requests.Wait()
	l.record(func() { err = json.NewEncoder(os.Stdout).Encode(l.result) })
	return err
}

// prepare connects to all members, and begins to renew the leases.
func (l *load) prepare() error {
	ctx, cancel := context.WithTimeout(context.Background(), setupTimeout)
	defer cancel()
	for range warmupPuts {
		response, err := l.client.Put(ctx, "warmup", "")
		if err != nil {
			return err
		}
		l.term = response.Header.RaftTerm
		time.Sleep(putInterval)
	}
	for range leaseCount {
		lease, err := l.client.Grant(ctx, leaseSeconds)
		if err != nil {
			return err
		}
		// Each holder has its own stream, so that round robin spreads them over the members.
		renewals, err := clientv3.NewLease(l.client).KeepAlive(context.Background(), lease.ID)
		if err != nil {
			return err
		}
		<-renewals
		go func() {
			for range renewals {
			}
			l.record(func() { l.result.LostLeases++ })
		}()
	}
	return nil
}

func (l *load) put(n int) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	response, err := l.client.Put(ctx, fmt.Sprint("key/", n), strings.Repeat("v", valueBytes), clientv3.WithPrevKV())
	if err != nil {
		l.fail(began)
		return
	}
	l.record(func() {
		l.endGap(time.Now())
		l.result.NewTerms = max(l.result.NewTerms, max(response.Header.RaftTerm, l.term)-l.term)
		if response.PrevKv != nil {
			l.result.RepeatedPuts++
		}
	})
}

func (l *load) read() {
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	if _, err := l.client.Get(ctx, "warmup"); err != nil {
		l.fail(began)
	}
}

func (l *load) fail(began time.Time) {
	l.record(func() {
		l.result.Failures++
		if began.Sub(l.start) >= settleTime {
			l.result.LateFailures++
		}
	})
}

// endGap ends a period without an acknowledged put. After the load has ended, such periods mean nothing.
func (l *load) endGap(now time.Time) {
	if !l.hasEnded {
		l.result.GapSeconds = max(l.result.GapSeconds, now.Sub(l.lastWrite).Seconds())
		l.lastWrite = now
	}
}

func (l *load) record(change func()) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	change()
}
