// The audit at the end of a run, which compares the store and the watches with the acknowledged writes.

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// How long the watchers may take for their last events. It exceeds gRPC's pause between two connection attempts.
const deliveryTimeout = 15 * time.Second

// The number of each writer's values that the audit reads. All of them would take too long on a thin link.
const sampledValues = 2

// An account has the puts of one key. A put that failed may have been applied, or not.
type account struct {
	sent, acknowledged, revision int64
}

// A ledger has all puts below writtenPrefix.
type ledger struct {
	accounts map[string]*account
	// The revisions of the acknowledged puts, and the highest of them.
	revisions map[int64]bool
	newest    int64
}

func newLedger() ledger {
	return ledger{accounts: map[string]*account{}, revisions: map[int64]bool{}}
}

func (b *ledger) send(key string) {
	if b.accounts[key] == nil {
		b.accounts[key] = &account{}
	}
	b.accounts[key].sent++
}

// acknowledge returns false if another put has the same revision.
func (b *ledger) acknowledge(key string, revision int64) bool {
	isNew := !b.revisions[revision]
	b.revisions[revision], b.newest = true, max(b.newest, revision)
	b.accounts[key].acknowledged++
	b.accounts[key].revision = max(b.accounts[key].revision, revision)
	return isNew
}

// check describes each key whose version shows that a put was lost or applied twice.
func (b *ledger) check(stored []*mvccpb.KeyValue) (violations []string) {
	byKey := map[string]*mvccpb.KeyValue{}
	for _, kv := range stored {
		byKey[string(kv.Key)] = kv
	}
	for key, puts := range b.accounts {
		version, revision := byKey[key].GetVersion(), byKey[key].GetModRevision()
		if version < puts.acknowledged || revision < puts.revision {
			violations = append(violations, fmt.Sprintf("lost write: %s has version %d at revision %d, after %d puts up to revision %d",
				key, version, revision, puts.acknowledged, puts.revision))
		}
		if version > puts.sent {
			violations = append(violations, fmt.Sprintf("doubled write: %s has version %d after %d puts", key, version, puts.sent))
		}
	}
	return violations
}

// missedBy returns an acknowledged revision that a busy watch has passed without its event, or 0.
func (b *ledger) missedBy(w *watch) int64 {
	for revision := range b.revisions {
		if w.kind != quietKind && w.created < revision && revision < w.last && !w.revisions[revision] {
			return revision
		}
	}
	return 0
}

func (l *load) audit() error {
	ctx, cancel := context.WithTimeout(context.Background(), auditTimeout)
	defer cancel()
	var stored *clientv3.GetResponse
	err := retry(ctx, func(ctx context.Context) (err error) {
		stored, err = l.client.Get(ctx, writtenPrefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
		return err
	})
	if err != nil {
		return err
	}
	l.record(func() { l.result.Violations = append(l.result.Violations, l.ledger.check(stored.Kvs)...) })
	for prefix := range l.values {
		if err := retry(ctx, func(ctx context.Context) error { return l.auditValues(ctx, prefix) }); err != nil {
			return err
		}
	}
	if err := retry(ctx, l.auditLeases); err != nil {
		return err
	}
	return l.auditWatches(ctx)
}

func (l *load) auditValues(ctx context.Context, prefix string) error {
	response, err := l.client.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithLimit(sampledValues))
	if err != nil {
		return err
	}
	l.record(func() {
		if keys := l.Scenario.Preload.Keys; prefix == preloadedPrefix && response.Count != int64(keys) {
			l.violate("lost write: the store has %d of %d preloaded keys", response.Count, keys)
		}
		for _, kv := range response.Kvs {
			l.checkValue(kv)
		}
	})
	return nil
}

// checkValue records a value that its writer has not sent. The caller holds the mutex.
func (l *load) checkValue(kv *mvccpb.KeyValue) {
	key := string(kv.Key)
	sent, isKnown := l.values[key[:strings.LastIndex(key, "/")+1]]
	if isKnown && !strings.HasPrefix(sent, string(kv.Value)) {
		l.violate("changed value: %s at revision %d", key, kv.ModRevision)
	}
}

func (l *load) auditWatches(ctx context.Context) error {
	// Under the NOSPACE alarm, the quiet watchers get no event and remain unchecked.
	var quietRevision int64
	err := retry(ctx, func(ctx context.Context) error {
		response, err := l.client.Put(ctx, quietKey, "")
		if err == nil {
			quietRevision = response.Header.Revision
		} else if errors.Is(err, rpctypes.ErrNoSpace) {
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}
	for began := time.Now(); l.countStuckWatches(quietRevision) > 0 && time.Since(began) < deliveryTimeout; {
		time.Sleep(retryPause)
	}
	l.record(func() {
		for _, w := range slices.Concat(l.watches, l.lateWatches) {
			if revision := l.ledger.missedBy(w); revision != 0 {
				l.violate("a %s watch missed revision %d", w.kind, revision)
			}
		}
	})
	return nil
}

func (l *load) countStuckWatches(quietRevision int64) (count int) {
	l.record(func() {
		for _, w := range l.watches {
			expected := l.ledger.newest
			if w.kind == quietKind {
				expected = quietRevision
			}
			if !w.isCanceled && max(w.created, w.last) < expected {
				count++
			}
		}
		l.result.StuckWatches = count
	})
	return count
}
