// The API servers' watch caches: their watchers, and the consistent reads that they serve.

package main

import (
	"context"
	"encoding/binary"
	"fmt"
	mathrand "math/rand/v2"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// progressInterval is the time after which a waiting read repeats its progress request.
const progressInterval = 100 * time.Millisecond

// watchCache tracks how far one API server's watch of one kind has come.
type watchCache struct {
	client *clientv3.Client
	prefix string

	sync.Mutex
	revision int64
	// advanced is closed when the revision changes. It is nil while no read waits.
	advanced chan struct{}
}

// watch starts the watchers and waits until they exist.
func (l *load) watch(ctx context.Context, prevKV bool) error {
	options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithCreatedNotify()}
	if prevKV {
		options = append(options, clientv3.WithPrevKV())
	}
	for _, k := range l.kinds {
		for _, client := range k.clients {
			// A linearizable read brings the member up to date, so that no earlier write arrives as an event.
			if _, err := client.Get(ctx, k.prefix); err != nil {
				return err
			}
			responses := client.Watch(ctx, k.prefix, options...)
			if created := <-responses; !created.Created {
				return fmt.Errorf("cannot watch %s: %w", k.prefix, created.Err())
			}
			cache := &watchCache{client: client, prefix: k.prefix}
			l.caches = append(l.caches, cache)
			go l.receive(cache, responses, prevKV)
		}
	}
	return nil
}

func (l *load) receive(cache *watchCache, responses clientv3.WatchChan, prevKV bool) {
	for response := range responses {
		l.check(response.Err())
		now := time.Now()
		for _, event := range response.Events {
			if prevKV && event.PrevKv == nil {
				l.check(fmt.Errorf("the event for %s has no prev_kv", event.Kv.Key))
			}
			l.events.add(now.Sub(time.Unix(0, int64(binary.BigEndian.Uint64(event.Kv.Value)))))
		}
		if count := len(response.Events); count > 0 {
			cache.advance(response.Events[count-1].Kv.ModRevision)
		} else if response.IsProgressNotify() {
			cache.advance(response.Header.Revision)
		}
	}
}

func (c *watchCache) advance(revision int64) {
	c.Lock()
	defer c.Unlock()
	c.revision = max(c.revision, revision)
	if c.advanced != nil {
		close(c.advanced)
		c.advanced = nil
	}
}

// pending returns nil if the watch has reached the revision, and otherwise a channel that is closed when it advances.
func (c *watchCache) pending(revision int64) <-chan struct{} {
	c.Lock()
	defer c.Unlock()
	if c.revision >= revision {
		return nil
	}
	if c.advanced == nil {
		c.advanced = make(chan struct{})
	}
	return c.advanced
}

// read fetches the current revision, requests progress, and waits until the watch has reached that revision.
func (c *watchCache) read(ctx context.Context) error {
	current, err := c.client.Get(ctx, c.prefix, clientv3.WithLimit(1))
	if err != nil {
		return err
	}
	repeat := time.NewTicker(progressInterval)
	defer repeat.Stop()
	for err = c.client.RequestProgress(ctx); err == nil; {
		advanced := c.pending(current.Header.Revision)
		if advanced == nil {
			return nil
		}
		select {
		case <-advanced:
		case <-repeat.C:
			err = c.client.RequestProgress(ctx)
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	return fmt.Errorf("waiting for the watch of %s: %w", c.prefix, err)
}

// readAtRate sends consistent reads to random caches, and waits for them. They arrive at random times, because evenly
// spaced ones would keep a fixed phase to the writes.
func (l *load) readAtRate(ctx context.Context, start time.Time, p period) {
	var running sync.WaitGroup
	defer running.Wait()
	for offset := 0.0; p.reads > 0 && offset < p.duration.Seconds(); offset += mathrand.ExpFloat64() / p.reads {
		due := start.Add(time.Duration(offset * float64(time.Second)))
		time.Sleep(time.Until(due))
		running.Go(func() {
			l.check(l.caches[mathrand.IntN(len(l.caches))].read(ctx))
			l.reads.add(time.Since(due))
		})
	}
}
