// The open loop of writes, the watchers, and the result of a measured period.

package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// Writes in flight. Further writes wait, which counts towards their latency.
	writers = 512
	// How long responses and events may arrive after the end of a period.
	drainTimeout = time.Minute
	podsPerPage  = 500
)

// result describes a measured period. Latencies count from the time at which a write was due, in milliseconds.
type result struct {
	Writes   int     `json:"writes"`
	Seconds  float64 `json:"seconds"`
	P50      float64 `json:"p50"`
	P99      float64 `json:"p99"`
	P999     float64 `json:"p999"`
	EventP50 float64 `json:"event_p50"`
	EventP99 float64 `json:"event_p99"`
}

type latencies struct {
	sync.Mutex
	samples []time.Duration
}

func (l *latencies) add(latency time.Duration) {
	l.Lock()
	defer l.Unlock()
	l.samples = append(l.samples, latency)
}

func (l *latencies) count() int {
	l.Lock()
	defer l.Unlock()
	return len(l.samples)
}

// take returns the samples in ascending order and starts a new period.
func (l *latencies) take() []time.Duration {
	l.Lock()
	defer l.Unlock()
	samples := l.samples
	l.samples = nil
	slices.Sort(samples)
	return samples
}

func quantile(sorted []time.Duration, q float64) float64 {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[int(q*float64(len(sorted)-1))].Seconds() * 1000
}

type write struct {
	kind           *kind
	server, object int
	due            time.Time
}

type load struct {
	kinds []*kind
	// cursors holds the position of each kind in its cycle through the objects.
	cursors        []int
	writes, events latencies
	// revision is that of a recent write.
	revision atomic.Int64
	failure  atomic.Pointer[error]
}

func newLoad(kinds []*kind) *load {
	l := &load{kinds: kinds}
	for _, k := range kinds {
		l.cursors = append(l.cursors, mathrand.IntN(len(k.revisions)))
	}
	return l
}

func (l *load) check(err error) {
	if err != nil {
		l.failure.CompareAndSwap(nil, &err)
	}
}

// watch starts the watchers and waits until they exist.
func (l *load) watch(ctx context.Context) error {
	for _, k := range l.kinds {
		for _, client := range k.clients {
			// A linearizable read brings the member up to date, so that no earlier write arrives as an event.
			if _, err := client.Get(ctx, k.prefix); err != nil {
				return err
			}
			responses := client.Watch(ctx, k.prefix, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
			if created := <-responses; !created.Created {
				return fmt.Errorf("cannot watch %s: %w", k.prefix, created.Err())
			}
			go l.receive(responses)
		}
	}
	return nil
}

func (l *load) receive(responses clientv3.WatchChan) {
	for response := range responses {
		l.check(response.Err())
		now := time.Now()
		for _, event := range response.Events {
			if event.PrevKv == nil {
				l.check(fmt.Errorf("the event for %s has no prev_kv", event.Kv.Key))
			}
			l.events.add(now.Sub(time.Unix(0, int64(binary.BigEndian.Uint64(event.Kv.Value)))))
		}
	}
}

// measure writes for the given time, and waits for all responses and events.
func (l *load) measure(ctx context.Context, duration time.Duration, list, compact bool) (result, error) {
	ctx, cancel := context.WithTimeout(ctx, duration+drainTimeout)
	defer cancel()
	var running sync.WaitGroup
	queue := make(chan write)
	for range writers {
		running.Go(func() { l.send(ctx, queue) })
	}
	running.Go(func() { l.maintain(ctx, duration, list, compact) })
	start := time.Now()
	l.schedule(queue, start, duration)
	running.Wait()
	elapsed := time.Since(start)
	for l.events.count() < apiServers*l.writes.count() && l.failure.Load() == nil {
		if ctx.Err() != nil {
			l.check(errors.New("a watcher has missed events"))
		}
		time.Sleep(time.Millisecond)
	}
	if failure := l.failure.Load(); failure != nil {
		return result{}, *failure
	}
	writes, events := l.writes.take(), l.events.take()
	return result{
		Writes: len(writes), Seconds: elapsed.Seconds(),
		P50: quantile(writes, 0.5), P99: quantile(writes, 0.99), P999: quantile(writes, 0.999),
		EventP50: quantile(events, 0.5), EventP99: quantile(events, 0.99),
	}, nil
}

// schedule queues evenly spaced writes, and chooses each one's kind in proportion to the rates.
func (l *load) schedule(queue chan<- write, start time.Time, duration time.Duration) {
	defer close(queue)
	rates, credits, total := make([]float64, len(l.kinds)), make([]float64, len(l.kinds)), 0.0
	for i, k := range l.kinds {
		rates[i] = float64(len(k.revisions)) / k.period.Seconds()
		total += rates[i]
	}
	for n := range int(total * duration.Seconds()) {
		for i, rate := range rates {
			credits[i] += rate
		}
		i := slices.Index(credits, slices.Max(credits))
		credits[i] -= total
		// A prime stride visits every object once per period, in an order unrelated to the keys.
		l.cursors[i] = (l.cursors[i] + 7919) % len(l.kinds[i].revisions)
		due := start.Add(time.Duration(float64(n) / total * float64(time.Second)))
		time.Sleep(time.Until(due))
		queue <- write{l.kinds[i], mathrand.IntN(apiServers), l.cursors[i], due}
	}
}

func (l *load) send(ctx context.Context, queue <-chan write) {
	for w := range queue {
		revision, err := w.kind.update(ctx, w.server, w.object, w.due)
		l.check(err)
		if err == nil {
			l.writes.add(time.Since(w.due))
			l.revision.Store(revision)
		}
	}
}

// maintain lists the pods after a third of the period, and after two thirds compacts what preceded the list.
func (l *load) maintain(ctx context.Context, duration time.Duration, list, compact bool) {
	start := time.Now()
	time.Sleep(duration / 3)
	revision := l.revision.Load()
	for _, k := range l.kinds {
		if list && k.name == "pods" {
			l.check(k.list(ctx, podsPerPage, func(*clientv3.GetResponse) {}))
		}
	}
	time.Sleep(time.Until(start.Add(2 * duration / 3)))
	if compact {
		_, err := l.kinds[0].clients[0].Compact(ctx, revision, clientv3.WithCompactPhysical())
		l.check(err)
	}
}
