// Kubeload sends the requests of a Kubernetes cluster to etcd at a fixed rate, with etcd's own client.
//
// It acts as three API servers. Each has one connection per kind of object and watches that kind with prev_kv.
// Every write is a compare-and-put transaction. During a run, the pods are listed in pages once and the history is
// compacted once.
//
// The program prints the line "start" when the measured period begins, and the result as one line of JSON when it
// ends. It fails if a watcher misses an event.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

type options struct {
	endpoints []string
	tls       transport.TLSInfo
	nodes     int
	kinds     []string
	warmup    time.Duration
	duration  time.Duration
	list      bool
	compact   bool
}

func parseOptions() options {
	var o options
	endpoints := flag.String("endpoints", "", "client URLs, separated by commas")
	kinds := flag.String("kinds", "leases,minions,pods,events", "kinds of objects, separated by commas")
	flag.StringVar(&o.tls.TrustedCAFile, "cacert", "", "CA of the server certificates")
	flag.StringVar(&o.tls.CertFile, "cert", "", "client certificate")
	flag.StringVar(&o.tls.KeyFile, "key", "", "key of the client certificate")
	flag.IntVar(&o.nodes, "nodes", 5000, "number of nodes")
	flag.DurationVar(&o.warmup, "warmup", 2*time.Second, "time under load before the measured period")
	flag.DurationVar(&o.duration, "duration", 30*time.Second, "length of the measured period")
	flag.BoolVar(&o.list, "list", true, "list the pods once")
	flag.BoolVar(&o.compact, "compact", true, "compact the history once")
	flag.Parse()
	o.endpoints, o.kinds = strings.Split(*endpoints, ","), strings.Split(*kinds, ",")
	return o
}

func main() {
	// The generator shares the machine with the servers, so it trades memory for CPU time.
	debug.SetGCPercent(1000)
	if err := run(context.Background(), parseOptions()); err != nil {
		fmt.Fprintln(os.Stderr, "kubeload:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) error {
	kinds, err := connectKinds(o)
	if err != nil {
		return err
	}
	for _, k := range kinds {
		if err := k.prepare(ctx); err != nil {
			return fmt.Errorf("creating %s: %w", k.prefix, err)
		}
	}
	l := newLoad(kinds)
	if err := l.watch(ctx); err != nil {
		return err
	}
	if _, err := l.measure(ctx, o.warmup, false, false); err != nil {
		return err
	}
	fmt.Println("start")
	result, err := l.measure(ctx, o.duration, o.list, o.compact)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(result)
}
