// Leases that clients keep renewing, and leases that they abandon.

package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// The time over which a client grants its leases. It sends the renewals that are due every 500 ms, so leases that
	// are granted at once would be renewed in one burst.
	grantSpread = 1500 * time.Millisecond
	// The TTL of an abandoned lease, and the time between two of them.
	abandonedSeconds = 5
	// A new leader restarts every lease, so two TTLs are legitimate. This is the allowance for its election.
	electionAllowance = 8 * time.Second
)

// startHolders returns once every lease has been renewed.
func (l *load) startHolders(ctx context.Context) ([]*clientv3.Client, error) {
	total := 0
	for _, group := range l.Scenario.Leases {
		total += group.Clients
	}
	clients, errs := make([]*clientv3.Client, total), make([]error, total)
	var started sync.WaitGroup
	first := 0
	for _, group := range l.Scenario.Leases {
		for n := range group.Clients {
			index, count := first+n, (group.Count+group.Clients-1-n)/group.Clients
			started.Go(func() {
				if group.InLoop {
					clients[index], errs[index] = l.startLoop(ctx, group, count)
					return
				}
				clients[index], errs[index] = l.streamFrom(group.Member, n, func(client *clientv3.Client) error {
					return l.holdAll(ctx, client, count, group.TTL)
				})
			})
		}
		first += group.Clients
	}
	started.Wait()
	return clients, errors.Join(errs...)
}

func (l *load) holdAll(ctx context.Context, client *clientv3.Client, count int, ttl int64) error {
	errs := make([]error, count)
	var granted sync.WaitGroup
	for n := range count {
		granted.Go(func() {
			time.Sleep(grantSpread * time.Duration(n) / time.Duration(count))
			errs[n] = l.hold(ctx, client, ttl)
		})
	}
	granted.Wait()
	return errors.Join(errs...)
}

// hold grants a lease and keeps it alive. The lease is lost when the client gives it up, as a session or a lock does:
// either the server has revoked it, or no renewal was acknowledged for a whole TTL.
func (l *load) hold(ctx context.Context, client *clientv3.Client, ttl int64) error {
	lease, err := client.Grant(ctx, ttl)
	if err != nil {
		return err
	}
	renewals, err := client.KeepAlive(context.Background(), lease.ID)
	if err != nil {
		return err
	}
	<-renewals
	l.record(func() { l.held[lease.ID] = true })
	go func() {
		for range renewals {
		}
		l.record(func() { l.lose(lease.ID) })
	}()
	return nil
}

// startLoop grants count leases, and starts a client that renews them one after another.
func (l *load) startLoop(ctx context.Context, group holders, count int) (*clientv3.Client, error) {
	endpoints := l.Endpoints
	if group.Member != nil {
		endpoints = []string{l.Members[*group.Member]}
	}
	client, err := l.connect(endpoints...)
	if err != nil {
		return nil, err
	}
	var ids []clientv3.LeaseID
	for range count {
		lease, err := client.Grant(ctx, group.TTL)
		if err != nil {
			return nil, err
		}
		l.record(func() { l.held[lease.ID] = true })
		ids = append(ids, lease.ID)
	}
	go func() {
		for ticks := time.Tick(seconds(float64(group.TTL) / 3)); ; <-ticks {
			ids = slices.DeleteFunc(ids, func(id clientv3.LeaseID) bool { return !l.renewOnce(client, id) })
		}
	}()
	return client, nil
}

// renewOnce returns false if the lease is lost. After any other error, the next pass of the loop tries again.
func (l *load) renewOnce(client *clientv3.Client, id clientv3.LeaseID) bool {
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	if _, err := client.KeepAliveOnce(ctx, id); errors.Is(err, rpctypes.ErrLeaseNotFound) {
		l.record(func() { l.lose(id) })
		return false
	}
	return true
}

// lose counts a lease as lost, once. The caller holds the mutex.
func (l *load) lose(id clientv3.LeaseID) {
	if l.held[id] {
		delete(l.held, id)
		l.result.LostLeases = append(l.result.LostLeases, l.since(time.Now()))
	}
}

// auditLeases finds the leases that were revoked after their last renewal, which their holders do not know yet.
func (l *load) auditLeases(ctx context.Context) error {
	response, err := l.client.Leases(ctx)
	if err != nil {
		return err
	}
	l.record(func() {
		missing := maps.Clone(l.held)
		for _, lease := range response.Leases {
			delete(missing, lease.ID)
		}
		for id := range missing {
			l.lose(id)
		}
	})
	return nil
}

// abandonLeases grants leases that are never renewed, as those of dead clients, and counts those that outlive their TTL
// by far.
func (l *load) abandonLeases() {
	l.every(1.0/abandonedSeconds, func(n int) {
		key := fmt.Sprint("abandoned/", n)
		var lease *clientv3.LeaseGrantResponse
		err := l.request("grant", func(ctx context.Context) (err error) {
			if lease, err = l.client.Grant(ctx, abandonedSeconds); err == nil {
				_, err = l.client.Put(ctx, key, "", clientv3.WithLease(lease.ID))
			}
			return err
		})
		if err != nil {
			return
		}
		if due := time.Now().Add(2*seconds(float64(lease.TTL)) + electionAllowance); due.Before(l.end) {
			time.Sleep(time.Until(due))
			l.checkExpired(key)
		}
	})
}

func (l *load) checkExpired(key string) {
	ctx, cancel := context.WithDeadline(context.Background(), l.end)
	defer cancel()
	_ = retry(ctx, func(ctx context.Context) error {
		response, err := l.client.Get(ctx, key)
		if err == nil {
			l.record(func() { l.result.OverdueLeases += len(response.Kvs) })
		}
		return err
	})
}
