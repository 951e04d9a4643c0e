// What users of Go's clientv3 ask of the transport. Only calls that every release of the library has since 3.3: the test
// builds this once for each folder of pins beside it, with the import path of that release.
//
//	scenario HOST:PORT [--ca=FILE --cert=FILE --key=FILE] PART...
package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"io/ioutil"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// So many calls are under way on the one connection.
const together = 200

var parts = map[string]func(context.Context, *clientv3.Client){
	"keys":        keys,
	"watches":     watches,
	"leases":      leases,
	"maintenance": maintenance,
}

func main() {
	log.SetFlags(log.Lshortfile)
	ca := flag.String("ca", "", "who vouches for the server")
	cert := flag.String("cert", "", "the client's certificate")
	key := flag.String("key", "", "its key")
	must(flag.CommandLine.Parse(os.Args[2:]))
	config := clientv3.Config{Endpoints: []string{"http://" + os.Args[1]}, DialTimeout: 30 * time.Second}
	if *ca != "" {
		config.Endpoints[0] = "https://" + os.Args[1]
		config.TLS = encryption(*ca, *cert, *key)
	}
	client, err := clientv3.New(config)
	must(err)
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	for _, part := range flag.Args() {
		parts[part](ctx, client)
		fmt.Println(part)
	}
	fmt.Println("ok")
}

func encryption(ca, cert, key string) *tls.Config {
	authority, err := ioutil.ReadFile(ca)
	must(err)
	roots := x509.NewCertPool()
	expect(roots.AppendCertsFromPEM(authority), "no certificate in "+ca)
	own, err := tls.LoadX509KeyPair(cert, key)
	must(err)
	return &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{own}}
}

func must(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func expect(holds bool, otherwise string) {
	if !holds {
		log.Panic(otherwise)
	}
}

// each calls work for all numbers below count, many at a time.
func each(count int, work func(int)) {
	var all sync.WaitGroup
	for first := 0; first < together; first++ {
		all.Add(1)
		go func(first int) {
			defer all.Done()
			for i := first; i < count; i += together {
				work(i)
			}
		}(first)
	}
	all.Wait()
}

// Requests and answers that are longer than any window; an error, which is trailers alone.
func keys(ctx context.Context, client *clientv3.Client) {
	long := strings.Repeat("v", 1<<20)
	each(8, func(i int) {
		_, err := client.Put(ctx, fmt.Sprint("long/", i), long)
		must(err)
	})
	list, err := client.Get(ctx, "long/", clientv3.WithPrefix())
	must(err)
	expect(len(list.Kvs) == 8, "keys are missing")
	for _, kv := range list.Kvs {
		expect(string(kv.Value) == long, "a value has changed")
	}
	_, err = client.Get(ctx, "long/", clientv3.WithRev(1<<40))
	expect(fmt.Sprint(err) == "etcdserver: mvcc: required revision is a future revision", fmt.Sprint("another error: ", err))
}

// Events come once and in order while calls on the same connection are given up.
func watches(ctx context.Context, client *clientv3.Client) {
	const count = 2000
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := client.Watch(ctx, "watched/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	first := (<-answers).Header.Revision + 1
	each(count, func(i int) {
		hasty, giveUp := context.WithTimeout(ctx, time.Duration(i)*time.Microsecond)
		defer giveUp()
		// Whether it is answered in time does not matter.
		_, _ = client.Get(hasty, "watched/0")
		_, err := client.Put(ctx, fmt.Sprint("watched/", i), "v")
		must(err)
	})
	for next := first; next < first+count; {
		answer, isOpen := <-answers
		expect(isOpen, "the watch has ended")
		must(answer.Err())
		for _, event := range answer.Events {
			expect(event.Kv.ModRevision == next, "an event is out of order")
			next++
		}
	}
}

// The library renews all its leases on one stream.
func leases(ctx context.Context, client *clientv3.Client) {
	const count, ttl = 10000, 600
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ids := make([]clientv3.LeaseID, count)
	each(count, func(i int) {
		lease, err := client.Grant(ctx, ttl)
		must(err)
		ids[i] = lease.ID
	})
	var renewals []<-chan *clientv3.LeaseKeepAliveResponse
	for _, id := range ids {
		renewed, err := client.KeepAlive(ctx, id)
		must(err)
		renewals = append(renewals, renewed)
	}
	for i, renewed := range renewals {
		answer := <-renewed
		expect(answer != nil && answer.ID == ids[i] && answer.TTL == ttl, "a lease was not renewed")
	}
}

// A status, for which the library opens another connection, and a long stream.
func maintenance(ctx context.Context, client *clientv3.Client) {
	status, err := client.Status(ctx, client.Endpoints()[0])
	must(err)
	expect(status.Leader == status.Header.MemberId, "the member does not lead")
	stream, err := client.Snapshot(ctx)
	must(err)
	snapshot, err := ioutil.ReadAll(stream)
	must(err)
	end := len(snapshot) - sha256.Size
	digest := sha256.Sum256(snapshot[:end])
	expect(bytes.Equal(digest[:], snapshot[end:]), "the snapshot has another digest")
}
