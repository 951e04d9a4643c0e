// The objects of the cluster: their sizes and rates, and their creation.

package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	apiServers = 3
	// Limits of a transaction that creates objects, and the number of such transactions in flight.
	maxFillObjects = 100
	maxFillBytes   = 1 << 20
	fillWorkers    = 4
	// Page size of the list that finds existing objects.
	keysPerPage = 10000
)

// noise supplies incompressible values. It is larger than the window of common compressors.
var noise = func() []byte {
	bytes := make([]byte, 64<<20)
	_, _ = rand.Read(bytes)
	return bytes
}()

// kind is one kind of Kubernetes object.
type kind struct {
	name   string
	prefix string
	bytes  int
	// period is the time between two writes of an object.
	period time.Duration
	// revisions holds the last known mod revision of each object.
	revisions []atomic.Int64
	// clients holds the connection of each API server.
	clients []*clientv3.Client
}

func connectKinds(o options) ([]*kind, error) {
	var kinds []*kind
	for _, spec := range []struct {
		name         string
		count, bytes int
		period       time.Duration
	}{
		{"leases", o.nodes, 480, 10 * time.Second},
		{"minions", o.nodes, 7000, 5 * time.Minute},
		{"pods", 10 * o.nodes, o.podBytes, 5 * time.Minute},
		{"events", 10 * o.nodes, 700, 5 * time.Minute},
	} {
		if !slices.Contains(o.kinds, spec.name) {
			continue
		}
		k := &kind{name: spec.name, prefix: "/registry/" + spec.name + "/", bytes: spec.bytes, period: spec.period}
		k.revisions = make([]atomic.Int64, spec.count)
		for server := range apiServers {
			client, err := connect(o, o.endpoints[server%len(o.endpoints)])
			if err != nil {
				return nil, err
			}
			k.clients = append(k.clients, client)
		}
		kinds = append(kinds, k)
	}
	return kinds, nil
}

func connect(o options, endpoint string) (*clientv3.Client, error) {
	config := clientv3.Config{
		Endpoints:            []string{endpoint},
		DialTimeout:          20 * time.Second,
		DialKeepAliveTime:    30 * time.Second,
		DialKeepAliveTimeout: 10 * time.Second,
		Logger:               zap.NewNop(),
	}
	if o.tls.TrustedCAFile != "" {
		var err error
		if config.TLS, err = o.tls.ClientConfig(); err != nil {
			return nil, err
		}
	}
	return clientv3.New(config)
}

func (k *kind) key(object int) string {
	return fmt.Sprintf("%sdefault/%08d", k.prefix, object)
}

// value returns a new value whose first eight bytes hold the time at which its write was due.
func (k *kind) value(due time.Time) string {
	value := make([]byte, k.bytes)
	copy(value, noise[mathrand.IntN(len(noise)-k.bytes):])
	binary.BigEndian.PutUint64(value, uint64(due.UnixNano()))
	return string(value)
}

// prepare reads the revisions of the objects that exist, and creates the others.
func (k *kind) prepare(ctx context.Context) error {
	err := k.list(ctx, keysPerPage, func(page *clientv3.GetResponse) {
		for _, kv := range page.Kvs {
			object, err := strconv.Atoi(string(kv.Key[len(kv.Key)-8:]))
			if err == nil && object < len(k.revisions) {
				k.revisions[object].Store(kv.ModRevision)
			}
		}
	}, clientv3.WithKeysOnly())
	if err != nil {
		return err
	}
	var next atomic.Int64
	results := make(chan error)
	for range fillWorkers {
		go func() { results <- k.fill(ctx, &next) }()
	}
	for range fillWorkers {
		err = errors.Join(err, <-results)
	}
	return err
}

func (k *kind) fill(ctx context.Context, next *atomic.Int64) error {
	batch := max(1, min(maxFillObjects, maxFillBytes/k.bytes))
	for {
		first := int(next.Add(int64(batch))) - batch
		if first >= len(k.revisions) {
			return nil
		}
		var objects []int
		var puts []clientv3.Op
		for object := first; object < min(first+batch, len(k.revisions)); object++ {
			if k.revisions[object].Load() == 0 {
				objects = append(objects, object)
				puts = append(puts, clientv3.OpPut(k.key(object), k.value(time.Now())))
			}
		}
		if len(puts) == 0 {
			continue
		}
		response, err := k.clients[0].Txn(ctx).Then(puts...).Commit()
		if err != nil {
			return err
		}
		for _, object := range objects {
			k.revisions[object].Store(response.Header.Revision)
		}
	}
}

// list reads all objects in pages at one revision.
func (k *kind) list(ctx context.Context, limit int64, visit func(*clientv3.GetResponse), extra ...clientv3.OpOption) error {
	from, revision := k.prefix, int64(0)
	for {
		options := append([]clientv3.OpOption{
			clientv3.WithRange(clientv3.GetPrefixRangeEnd(k.prefix)),
			clientv3.WithLimit(limit),
			clientv3.WithRev(revision),
		}, extra...)
		page, err := k.clients[0].Get(ctx, from, options...)
		if err != nil {
			return err
		}
		visit(page)
		if !page.More {
			return nil
		}
		if revision == 0 {
			revision = page.Header.Revision
		}
		from = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
	}
}

// stream reads all objects with RangeStream.
func (k *kind) stream(ctx context.Context) error {
	responses, err := k.clients[0].GetStream(ctx, k.prefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	for response := range responses {
		if err := response.Err(); err != nil {
			return err
		}
	}
	return nil
}

// update rewrites an object as the API server does: it compares the mod revision, and retries after a conflict.
func (k *kind) update(ctx context.Context, server, object int, due time.Time) (int64, error) {
	key, value := k.key(object), k.value(due)
	for expected := k.revisions[object].Load(); ; {
		response, err := k.clients[server].Txn(ctx).
			If(clientv3.Compare(clientv3.ModRevision(key), "=", expected)).
			Then(clientv3.OpPut(key, value)).
			Else(clientv3.OpGet(key)).
			Commit()
		if err != nil {
			return 0, err
		}
		if response.Succeeded {
			k.revisions[object].Store(response.Header.Revision)
			return response.Header.Revision, nil
		}
		current := response.Responses[0].GetResponseRange().Kvs
		if len(current) == 0 {
			return 0, fmt.Errorf("%s has disappeared", key)
		}
		expected = current[0].ModRevision
	}
}
