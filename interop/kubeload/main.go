// Kubeload sends the requests of a Kubernetes cluster to etcd at a fixed rate, with etcd's own client.
//
// It acts as three API servers. Each has one connection per kind of object, watches that kind, and serves consistent
// reads from its watch cache. Every write is a compare-and-put transaction. During a run, the pods are listed once and
// the history is compacted three times. With --prev-kv, --paged and --reads=0 it acts as Kubernetes 1.36.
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
	podBytes  int
	prevKV    bool
	paged     bool
	reads     float64
	history   time.Duration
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
	flag.IntVar(&o.podBytes, "pod-bytes", 15000, "size of a pod")
	flag.BoolVar(&o.prevKV, "prev-kv", false, "watch with prev_kv")
	flag.BoolVar(&o.paged, "paged", false, "list in pages instead of with RangeStream")
	flag.Float64Var(&o.reads, "reads", 0.1, "consistent reads per second and node")
	flag.DurationVar(&o.history, "history", 0, "writes of this much time come first, at a higher rate; each compaction keeps as many")
	flag.DurationVar(&o.warmup, "warmup", 2*time.Second, "time under load before the measured period")
	flag.DurationVar(&o.duration, "duration", 30*time.Second, "length of the measured period")
	flag.BoolVar(&o.list, "list", true, "list the pods once")
	flag.BoolVar(&o.compact, "compact", true, "compact the history three times")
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
	if err := l.watch(ctx, o.prevKV); err != nil {
		return err
	}
	history, err := l.measure(ctx, period{duration: o.history, speed: historySpeed, writers: historyWriters})
	if err != nil {
		return fmt.Errorf("writing the history: %w", err)
	}
	l.retained = int64(history.Writes)
	p := period{duration: o.warmup, speed: 1, writers: writers, reads: o.reads * float64(o.nodes), paged: o.paged}
	if _, err := l.measure(ctx, p); err != nil {
		return err
	}
	fmt.Println("start")
	p.duration, p.list, p.compact = o.duration, o.list, o.compact
	result, err := l.measure(ctx, p)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(result)
}
