// Writes, reads and lists.

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	writtenPrefix   = "written/"
	preloadedPrefix = "preloaded/"
	putsPerRead     = 2
	// The size of the steady puts, which is more than one packet.
	valueBytes         = 2000
	preloadConcurrency = 16
)

func randomValue(size int) string {
	value := make([]byte, size)
	_, _ = rand.Read(value)
	return string(value)
}

func writerPrefix(index int) string {
	return fmt.Sprint(writtenPrefix, index, "/")
}

// writers returns the steady writer, followed by the scenario's own.
func (l *load) writers() []writer {
	return append([]writer{{PerS: l.Scenario.PutsPerS, Bytes: valueBytes}}, l.Scenario.Writers...)
}

func (l *load) drawValues() {
	l.values = map[string]string{preloadedPrefix: randomValue(l.Scenario.Preload.Bytes)}
	for index, w := range l.writers() {
		l.values[writerPrefix(index)] = randomValue(max(w.Bytes, w.LastBytes))
	}
}

// preloadPuts returns the put of the nth preloaded key, between those of its neighbors if it has any.
func (l *load) preloadPuts(n int) []clientv3.Op {
	put := clientv3.OpPut(fmt.Sprint(preloadedPrefix, n), l.values[preloadedPrefix])
	neighbor := randomValue(l.Scenario.Preload.NeighborBytes)
	if neighbor == "" {
		return []clientv3.Op{put}
	}
	return []clientv3.Op{clientv3.OpPut("overwritten", neighbor), put, clientv3.OpPut(fmt.Sprint("kept/", n), neighbor)}
}

func (l *load) preload(ctx context.Context) error {
	errs := make([]error, preloadConcurrency)
	var workers sync.WaitGroup
	for worker := range preloadConcurrency {
		workers.Go(func() {
			for n := worker; n < l.Scenario.Preload.Keys && errs[worker] == nil; n += preloadConcurrency {
				_, errs[worker] = l.client.Txn(ctx).Then(l.preloadPuts(n)...).Commit()
			}
		})
	}
	workers.Wait()
	return errors.Join(errs...)
}

func (l *load) startWriters() {
	for index, w := range l.writers() {
		kind, burst := "put", max(w.Burst, 1)
		if index > 0 {
			kind = "bulk put"
		}
		value := l.values[writerPrefix(index)]
		l.every(w.PerS/float64(burst), func(round int) {
			for n := round * burst; n < (round+1)*burst; n++ {
				key := fmt.Sprint(writerPrefix(index), w.key(n))
				size := w.size(float64(n) / (w.PerS * l.Scenario.Seconds))
				l.requests.Go(func() { l.put(kind, key, value[:min(size, len(value))]) })
			}
		})
	}
}

// key returns the number of the key that the nth put writes.
func (w writer) key(n int) int {
	if w.Keys == 0 {
		return n
	}
	return n % w.Keys
}

// size returns the size of a value when this share of the run has passed.
func (w writer) size(progress float64) int {
	if w.LastBytes == 0 {
		return w.Bytes
	}
	return int(float64(w.Bytes) * math.Pow(float64(w.LastBytes)/float64(w.Bytes), progress))
}

// put returns the revision of the write, or 0 if it failed.
func (l *load) put(kind, key, value string) (revision int64) {
	l.record(func() { l.ledger.send(key) })
	err := l.request(kind, func(ctx context.Context) error {
		response, err := l.client.Put(ctx, key, value)
		if err == nil {
			revision = response.Header.Revision
		}
		return err
	})
	l.record(func() {
		if err == nil && !l.ledger.acknowledge(key, revision) {
			l.violate("two puts were acknowledged with revision %d", revision)
		}
		if err == nil || errors.Is(err, rpctypes.ErrNoSpace) {
			l.endGap()
		}
	})
	return revision
}

// endGap ends a period without a response to a write. The time after the load does not count. The caller holds the
// mutex.
func (l *load) endGap() {
	now := time.Now()
	if now.After(l.end) {
		now = l.end
	}
	l.result.GapSeconds = max(l.result.GapSeconds, now.Sub(l.lastWrite).Seconds())
	l.lastWrite = now
}

func (l *load) newestRevision() (revision int64) {
	l.record(func() { revision = l.ledger.newest })
	return revision
}

func (l *load) read() {
	_ = l.request("read", func(ctx context.Context) error {
		acknowledged := l.newestRevision()
		response, err := l.client.Get(ctx, quietKey)
		if err == nil && response.Header.Revision < acknowledged {
			l.record(func() {
				l.violate("a read returned revision %d after %d was acknowledged", response.Header.Revision, acknowledged)
			})
		}
		return err
	})
}

func (l *load) list(client *clientv3.Client) {
	_ = l.request("list", func(ctx context.Context) error {
		response, err := client.Get(ctx, preloadedPrefix, clientv3.WithPrefix())
		if err == nil && len(response.Kvs) != l.Scenario.Preload.Keys {
			l.record(func() { l.violate("a list has %d of %d keys", len(response.Kvs), l.Scenario.Preload.Keys) })
		}
		return err
	})
}
