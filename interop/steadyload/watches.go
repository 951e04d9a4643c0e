// Watchers. A quiet one watches a key that does not change under the load, and a busy one watches all writes. A late
// one of either kind begins at an old revision, as a client does that resumes.

package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	quietKey  = "quiet"
	quietKind = "quiet"
	lateKind  = "late"
)

// A watch is what one watcher has received since it was created.
type watch struct {
	kind string
	// The revision at which it was created, and that of its last event.
	created, last int64
	revisions     map[int64]bool
	isCanceled    bool
}

// startWatchers returns once all watchers, except the late ones, are created.
func (l *load) startWatchers() error {
	for _, group := range l.Scenario.Watchers {
		for n := 0; n < group.Count && group.BehindS == 0; n++ {
			_, err := l.streamFrom(group.Member, n, func(client *clientv3.Client) error {
				return l.follow(client, group.Kind)
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// follow creates a watcher, and replaces it in the background whenever it is canceled.
func (l *load) follow(client *clientv3.Client, kind string) error {
	key := writtenPrefix
	if kind == quietKind {
		key = quietKey
	}
	responses := client.Watch(context.Background(), key, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	created := <-responses
	if !created.Created {
		return errors.Join(errors.New("a watch was not created"), created.Err())
	}
	w := &watch{kind: kind, created: created.Header.Revision, revisions: map[int64]bool{}}
	l.record(func() { l.watches = append(l.watches, w) })
	go func() {
		for response := range responses {
			l.record(func() { l.receive(w, response.Events) })
		}
		l.record(func() {
			w.isCanceled = true
			l.result.Canceled[kind]++
		})
		for l.follow(client, kind) != nil {
			time.Sleep(retryPause)
		}
	}()
	return nil
}

// receive records events, each of which has a revision of its own. The caller holds the mutex.
func (l *load) receive(w *watch, events []*clientv3.Event) {
	for _, event := range events {
		revision := event.Kv.ModRevision
		if revision <= w.last {
			l.violate("a %s watch received revision %d after %d", w.kind, revision, w.last)
		}
		l.checkValue(event.Kv)
		w.last, w.revisions[revision] = revision, true
	}
}

func (l *load) startLateWatchers() {
	for index, group := range l.Scenario.Watchers {
		for n := 0; n < group.Count && group.BehindS > 0; n++ {
			key := fmt.Sprint(writtenPrefix, "late/", index, "/", n, "/")
			l.every(1/math.Max(group.BehindS, deadline.Seconds()), func(round int) {
				l.watchLate(group, fmt.Sprint(key, round))
			})
		}
	}
}

// watchLate notes the revision, waits, writes key, and then watches from the noted revision until that write arrives.
func (l *load) watchLate(group watchers, key string) {
	from := l.newestRevision() + 1
	if from == 1 || time.Until(l.end) < seconds(group.BehindS) {
		return
	}
	time.Sleep(seconds(group.BehindS))
	target := l.put("bulk put", key, "")
	if target == 0 || l.isCompacted(from) {
		return
	}
	options := []clientv3.OpOption{clientv3.WithRev(from)}
	if group.Kind != quietKind {
		key, options = writtenPrefix, append(options, clientv3.WithPrefix())
	}
	// The watches of one client would share a stream, and so a member.
	watcher := clientv3.NewWatcher(l.client)
	defer watcher.Close()
	_ = l.request("watch", func(ctx context.Context) error {
		w := &watch{kind: lateKind, created: from - 1, last: from - 1, revisions: map[int64]bool{}}
		if group.Kind != quietKind {
			l.record(func() { l.lateWatches = append(l.lateWatches, w) })
		}
		for response := range watcher.Watch(ctx, key, options...) {
			l.record(func() { l.receive(w, response.Events) })
			if response.CompactRevision != 0 {
				l.record(func() { l.result.Canceled[lateKind]++ })
				return nil
			}
			if w.last >= target {
				return nil
			}
		}
		return errors.New("the watch did not reach its event")
	})
}

// isCompacted returns whether a revision is known to be gone. Any server cancels a watch that begins after its compaction,
// and which comes first depends on the run. Only a watch that a compaction overtakes says something about the server.
func (l *load) isCompacted(revision int64) bool {
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	_, err := l.client.Get(ctx, quietKey, clientv3.WithRev(revision))
	return errors.Is(err, rpctypes.ErrCompacted)
}
