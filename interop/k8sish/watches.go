package main

import (
	"context"
	"fmt"
	"hash/fnv"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
)

// event prints what a watcher is told.
func event(e *clientv3.Event) string {
	kind := "modified"
	switch {
	case e.IsCreate():
		kind = "added"
	case e.Type == clientv3.EventTypeDelete:
		kind = "deleted"
	}
	return fmt.Sprintf("%s %s, before: %s", kind, show(e.Kv), show(e.PrevKv))
}

// watchWithPrevious watches a prefix with prev_kv, starting at a revision.
//
// etcd starts a watcher before it records prev_kv, so the first events can lack their previous values. The watch is
// then created again, once.
func watchWithPrevious(ctx context.Context, w *world, prefix string, revision int64, options ...clientv3.OpOption) clientv3.WatchChan {
	open := func(ctx context.Context, revision int64) clientv3.WatchChan {
		return w.client.Watch(ctx, prefix, append(options, clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithRev(revision))...)
	}
	first, cancelFirst := context.WithCancel(ctx)
	responses, forwarded := open(first, revision), make(chan clientv3.WatchResponse)
	go func() {
		defer close(forwarded)
		defer cancelFirst()
		for isNew := true; ; {
			response, isOpen := <-responses
			if !isOpen {
				return
			}
			change := slices.IndexFunc(response.Events, func(e *clientv3.Event) bool { return !e.IsCreate() })
			if isNew && change >= 0 {
				isNew = false
				if response.Events[change].PrevKv == nil {
					cancelFirst()
					responses = open(ctx, response.Events[0].Kv.ModRevision)
					continue
				}
			}
			select {
			case forwarded <- response:
			case <-ctx.Done():
				return
			}
		}
	}()
	return forwarded
}

// follow prints the events of a watch up to one of this revision.
func follow(events clientv3.WatchChan, until int64) {
	for answer := range events {
		check(answer.Err())
		for _, e := range answer.Events {
			fmt.Println(event(e))
		}
		// All events of a revision come together.
		if n := len(answer.Events); n > 0 && answer.Events[n-1].Kv.ModRevision >= until {
			return
		}
	}
	panic("the watch has ended")
}

// watches sees objects come, change and go, several in one transaction too.
func watches(w *world) {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(w.ctx))
	defer cancel()
	const prefix = "/registry/pods/watched/"
	start, err := w.client.Kubernetes.List(w.ctx, prefix, kubernetes.ListOptions{})
	check(err)
	live := watchWithPrevious(ctx, w, prefix, start.Revision+1, clientv3.WithProgressNotify())
	a, err := w.client.Kubernetes.OptimisticPut(w.ctx, prefix+"a", []byte("1"), 0, kubernetes.PutOptions{})
	check(err)
	_, err = w.client.Kubernetes.OptimisticPut(w.ctx, prefix+"a", []byte("2"), a.Revision, kubernetes.PutOptions{})
	check(err)
	_, err = w.client.Put(w.ctx, "/registry/pods/elsewhere", "unseen")
	check(err)
	txn, err := w.client.Txn(w.ctx).Then(
		clientv3.OpPut(prefix+"b", "1"),
		clientv3.OpDelete(prefix+"a"),
		clientv3.OpPut(prefix+"c", ""),
	).Commit()
	check(err)
	follow(live, txn.Header.Revision)
	last, err := w.client.Delete(w.ctx, prefix, clientv3.WithPrefix())
	check(err)
	follow(live, last.Header.Revision)
	fmt.Println("-- again, from the past")
	again := watchWithPrevious(ctx, w, prefix, start.Revision+1)
	follow(again, last.Header.Revision)
	fmt.Println("-- only deletions, without values before")
	filtered := w.client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithFilterPut(), clientv3.WithRev(start.Revision+1))
	follow(filtered, last.Header.Revision)
	progress(w)
}

// progress asks a watch how far it is; what other keys did counts.
func progress(w *world) {
	// A stream of its own: progress is told to all watchers of a stream.
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(context.WithoutCancel(w.ctx)))
	defer cancel()
	watcher := clientv3.NewWatcher(w.client.Client)
	defer watcher.Close()
	quiet := watcher.Watch(ctx, "/registry/quiet/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	created := <-quiet
	fmt.Println("created:", created.Created, failure(created.Err()))
	put, err := w.client.Put(w.ctx, "/registry/loud/a", "1")
	check(err)
	for {
		check(watcher.RequestProgress(ctx))
		select {
		case answer := <-quiet:
			check(answer.Err())
			if answer.Header.Revision < put.Header.Revision {
				continue
			}
			fmt.Printf("progress: %v, revision %d, events %d\n", answer.IsProgressNotify(), answer.Header.Revision, len(answer.Events))
			return
		case <-time.After(time.Second):
		}
	}
}

// watchCache keeps copies as an API server does: a list, then a watch from its revision. Copies begun at different
// moments end equal.
func watchCache(w *world) {
	const prefix, writes = "/registry/cached/", 300
	sums := make(chan string)
	begin := func() {
		list, err := w.client.Kubernetes.List(w.ctx, prefix, kubernetes.ListOptions{})
		check(err)
		go func() { sums <- copyOf(w, prefix, list) }()
	}
	for i := range writes {
		if i%100 == 0 {
			begin()
		}
		key := fmt.Sprintf("%s%02d", prefix, i*7%40)
		if i%5 == 4 {
			_, err := w.client.Delete(w.ctx, key)
			check(err)
			continue
		}
		_, err := w.client.Put(w.ctx, key, fmt.Sprint(i))
		check(err)
	}
	_, err := w.client.Put(w.ctx, prefix+"end", "")
	check(err)
	begin()
	for range writes/100 + 1 {
		fmt.Println(<-sums)
	}
}

// copyOf follows a prefix until its key "end" is there and prints the copy.
func copyOf(w *world, prefix string, list kubernetes.ListResponse) string {
	state := map[string]string{}
	for _, kv := range list.Kvs {
		state[string(kv.Key)] = show(kv)
	}
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(w.ctx))
	defer cancel()
	events := watchWithPrevious(ctx, w, prefix, list.Revision+1)
	for state[prefix+"end"] == "" {
		answer, open := <-events
		if !open {
			panic("the watch has ended")
		}
		check(answer.Err())
		for _, e := range answer.Events {
			key := string(e.Kv.Key)
			// The value before is what the copy has.
			if before := state[key]; before != "" && show(e.PrevKv) != before {
				panic(fmt.Sprintf("the copy has %s, the event %s", before, event(e)))
			}
			if e.Type == clientv3.EventTypeDelete {
				delete(state, key)
			} else {
				state[key] = show(e.Kv)
			}
		}
	}
	sum := fnv.New64a()
	fmt.Fprint(sum, state) // in the order of keys
	return fmt.Sprintf("%d keys, %x", len(state), sum.Sum64())
}

// eventsWithLease attaches several short-lived objects to one lease; they all go together when it ends.
func eventsWithLease(w *world) {
	const prefix = "/registry/events/default/"
	start, err := w.client.Kubernetes.List(w.ctx, prefix, kubernetes.ListOptions{})
	check(err)
	lease, err := w.client.Grant(w.ctx, 2)
	check(err)
	for i := range 3 {
		_, err := w.client.Kubernetes.OptimisticPut(w.ctx, fmt.Sprintf("%se%d", prefix, i), []byte("pulled"), 0,
			kubernetes.PutOptions{LeaseID: lease.ID})
		check(err)
	}
	info, err := w.client.TimeToLive(w.ctx, lease.ID, clientv3.WithAttachedKeys())
	check(err)
	fmt.Printf("granted %d s, %d keys\n", info.GrantedTTL, len(info.Keys))
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(w.ctx))
	defer cancel()
	events := watchWithPrevious(ctx, w, prefix, start.Revision+1)
	gone := map[int64]int{}
	for answer := range events {
		check(answer.Err())
		for _, e := range answer.Events {
			if e.Type == clientv3.EventTypeDelete {
				gone[e.Kv.ModRevision]++
			}
			fmt.Println(event(e))
		}
		if len(gone) > 0 {
			break
		}
	}
	fmt.Println("revisions of the deletions:", len(gone))
	_, err = w.client.Revoke(w.ctx, lease.ID)
	fmt.Println("revoke:", failure(err))
	_, err = w.client.Put(w.ctx, prefix+"late", "x", clientv3.WithLease(lease.ID))
	fmt.Println("put:", failure(err))
	keepAlive(w)
}

// keepAlive renews a lease once and for a while.
func keepAlive(w *world) {
	lease, err := w.client.Grant(w.ctx, 30)
	check(err)
	once, err := w.client.KeepAliveOnce(w.ctx, lease.ID)
	check(err)
	fmt.Println("renewed to", once.TTL)
	ctx, cancel := context.WithCancel(w.ctx)
	answers, err := w.client.KeepAlive(ctx, lease.ID)
	check(err)
	fmt.Println("renewed to", (<-answers).TTL)
	cancel()
	_, err = w.client.Revoke(w.ctx, lease.ID)
	fmt.Println("revoke:", failure(err))
	_, err = w.client.KeepAliveOnce(w.ctx, lease.ID)
	fmt.Println("renewed:", failure(err))
}
