// The open loop of writes, and the result of a measured period.

package main

import (
	"context"
	"errors"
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
	// The history is written up to this many times faster than real time, with few writes in flight, so that a server
	// that cannot keep up does not build a backlog.
	historySpeed   = 10
	historyWriters = 32
	// How long responses and events may arrive after the end of a period.
	drainTimeout = time.Minute
	podsPerPage  = 500
	compactions  = 3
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
	ReadP50  float64 `json:"read_p50,omitzero"`
	ReadP99  float64 `json:"read_p99,omitzero"`
	ListTime float64 `json:"list_seconds,omitzero"`
}

// period describes a phase of the load.
type period struct {
	// duration is the time that the writes take at the real rate; speed is the factor on that rate.
	duration time.Duration
	speed    float64
	writers  int
	// reads is the number of consistent reads per second.
	reads                float64
	list, paged, compact bool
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
	cursors               []int
	caches                []*watchCache
	writes, events, reads latencies
	// retained is the number of revisions that a compaction keeps.
	retained int64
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

// measure sends the requests of a period, and waits for all responses and events.
func (l *load) measure(ctx context.Context, p period) (result, error) {
	ctx, cancel := context.WithTimeout(ctx, p.duration+drainTimeout)
	defer cancel()
	var writing, running sync.WaitGroup
	queue := make(chan write)
	for range p.writers {
		writing.Go(func() { l.send(ctx, queue) })
	}
	start := time.Now()
	var listTime time.Duration
	var listing sync.WaitGroup
	if p.list {
		listing.Go(func() { listTime = l.listPods(ctx, p) })
	}
	if p.compact {
		running.Go(func() { l.compact(ctx, start, p, &listing) })
	}
	running.Go(func() { l.readAtRate(ctx, start, p) })
	l.schedule(queue, start, p)
	writing.Wait()
	elapsed := time.Since(start)
	listing.Wait()
	running.Wait()
	for l.events.count() < apiServers*l.writes.count() && l.failure.Load() == nil {
		if ctx.Err() != nil {
			l.check(errors.New("a watcher has missed events"))
		}
		time.Sleep(time.Millisecond)
	}
	if failure := l.failure.Load(); failure != nil {
		return result{}, *failure
	}
	writes, events, reads := l.writes.take(), l.events.take(), l.reads.take()
	return result{
		Writes: len(writes), Seconds: elapsed.Seconds(),
		P50: quantile(writes, 0.5), P99: quantile(writes, 0.99), P999: quantile(writes, 0.999),
		EventP50: quantile(events, 0.5), EventP99: quantile(events, 0.99),
		ReadP50: quantile(reads, 0.5), ReadP99: quantile(reads, 0.99),
		ListTime: listTime.Seconds(),
	}, nil
}

// schedule queues evenly spaced writes, and chooses each one's kind in proportion to the rates.
func (l *load) schedule(queue chan<- write, start time.Time, p period) {
	defer close(queue)
	rates, credits, total := make([]float64, len(l.kinds)), make([]float64, len(l.kinds)), 0.0
	for i, k := range l.kinds {
		rates[i] = float64(len(k.revisions)) / k.period.Seconds()
		total += rates[i]
	}
	for n := range int(total * p.duration.Seconds()) {
		for i, rate := range rates {
			credits[i] += rate
		}
		i := slices.Index(credits, slices.Max(credits))
		credits[i] -= total
		// A prime stride visits every object once per period, in an order unrelated to the keys.
		l.cursors[i] = (l.cursors[i] + 7919) % len(l.kinds[i].revisions)
		due := start.Add(time.Duration(float64(n) / total / p.speed * float64(time.Second)))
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

// interval returns the time between two compactions. Half as much time follows the last one.
func (p period) interval() time.Duration {
	return 2 * p.duration / (2*compactions + 1)
}

// listPods lists the pods at the time of the first compaction, and returns how long that took.
func (l *load) listPods(ctx context.Context, p period) time.Duration {
	pods := slices.IndexFunc(l.kinds, func(k *kind) bool { return k.name == "pods" })
	if pods < 0 {
		return 0
	}
	time.Sleep(p.interval())
	start := time.Now()
	if p.paged {
		l.check(l.kinds[pods].list(ctx, podsPerPage, func(*clientv3.GetResponse) {}))
	} else {
		l.check(l.kinds[pods].stream(ctx))
	}
	return time.Since(start)
}

// compact compacts as an API server does: up to the revision that was current one interval earlier. It keeps the
// retained revisions too, and thus removes as much with a history as without one.
func (l *load) compact(ctx context.Context, start time.Time, p period, listing *sync.WaitGroup) {
	previous := l.revision.Load()
	for number := range time.Duration(compactions) {
		time.Sleep(time.Until(start.Add((number + 1) * p.interval())))
		if number == compactions-1 {
			// This compaction removes the revision of the list, for which a real API server has five minutes.
			listing.Wait()
		}
		current := max(previous, l.revision.Load())
		// Without a write in the interval, the next compaction would repeat this one and fail.
		if current > previous {
			_, err := l.kinds[0].clients[0].Compact(ctx, previous-l.retained, clientv3.WithCompactPhysical())
			l.check(err)
		}
		previous = current
	}
}
