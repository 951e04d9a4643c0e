// Steadyload offers the load of a twin scenario with etcd's own client, and reports what that client sees. Requests
// are sent at fixed rates, with the client's default balancing and retries. The only argument is a config in JSON.
//
// The program prints the line "start" when the load begins, and "end" when its last request has returned. Lease
// holders and watchers go on until the standard input closes. It then audits the store, and prints the result as one
// line of JSON.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	deadline     = 5 * time.Second
	setupTimeout = time.Minute
	auditTimeout = 30 * time.Second
	retryPause   = 200 * time.Millisecond
)

// A failure is a request that returned an error. Its times are seconds since the start of the load.
type failure struct {
	Kind  string  `json:"kind"`
	Began float64 `json:"began"`
	Ended float64 `json:"ended"`
	Error string  `json:"error"`
}

type result struct {
	// The number of requests of each kind.
	Sent     map[string]int `json:"sent"`
	Failures []failure      `json:"failures"`
	// Writes that failed because of the NOSPACE alarm. They are not among the failures.
	Refused int `json:"refused"`
	// The longest time in which no write was acknowledged or refused.
	GapSeconds float64 `json:"gap_seconds"`
	// When each lease was lost.
	LostLeases    []float64 `json:"lost_leases"`
	OverdueLeases int       `json:"overdue_leases"`
	// The number of canceled watches of each kind.
	Canceled map[string]int `json:"canceled"`
	// Watches that did not deliver their last event.
	StuckWatches int `json:"stuck_watches"`
	// Breaches of a guarantee, such as a lost write.
	Violations []string `json:"violations"`
	// Why the audit did not finish. The violations until then still count.
	AuditError string `json:"audit_error,omitempty"`
}

type load struct {
	config
	client     *clientv3.Client
	start, end time.Time
	// The random bytes with which all values below a prefix begin. It does not change after the setup.
	values map[string]string
	// The requests that must return before the load has ended.
	requests sync.WaitGroup

	mutex     sync.Mutex
	lastWrite time.Time
	ledger    ledger
	watches   []*watch
	// The late watchers of all writes. They end when they have caught up, so they are never stuck.
	lateWatches []*watch
	// The leases that have not been lost.
	held   map[clientv3.LeaseID]bool
	result result
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "steadyload:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) != 1 {
		return errors.New("usage: steadyload CONFIG")
	}
	l := &load{ledger: newLedger(), held: map[clientv3.LeaseID]bool{}, result: newResult()}
	if err := json.Unmarshal([]byte(args[0]), &l.config); err != nil {
		return err
	}
	l.drawValues()
	inputClosed := make(chan struct{})
	go func() {
		defer close(inputClosed)
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()
	lister, err := l.prepare()
	if err != nil {
		return fmt.Errorf("setup: %w", err)
	}
	l.offer(lister)
	<-inputClosed
	if err := l.audit(); err != nil {
		l.record(func() { l.result.AuditError = "audit: " + err.Error() })
	}
	l.record(func() { err = json.NewEncoder(os.Stdout).Encode(l.result) })
	return err
}

// newResult returns a result whose empty collections are not encoded as null.
func newResult() result {
	return result{
		Sent: map[string]int{}, Canceled: map[string]int{},
		Failures: []failure{}, LostLeases: []float64{}, Violations: []string{},
	}
}

// prepare fills the store, and starts the watchers and the lease holders. It returns the client for lists, which is
// that of the first holder, because an API server or a proxy sends lists and renewals on one connection.
func (l *load) prepare() (lister *clientv3.Client, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), setupTimeout)
	defer cancel()
	if l.client, err = l.connect(l.Endpoints...); err != nil {
		return nil, err
	}
	if err := l.preload(ctx); err != nil {
		return nil, err
	}
	if err := l.startWatchers(); err != nil {
		return nil, err
	}
	holders, err := l.startHolders(ctx)
	return append(holders, l.client)[0], err
}

// offer sends the load, and returns when its last request has returned.
func (l *load) offer(lister *clientv3.Client) {
	l.record(func() {
		l.start, l.lastWrite = time.Now(), time.Now()
		l.end = l.start.Add(seconds(l.Scenario.Seconds))
	})
	fmt.Println("start")
	l.startWriters()
	l.every(l.Scenario.PutsPerS/putsPerRead, func(int) { l.read() })
	l.every(l.Scenario.ListsPerS, func(int) { l.list(lister) })
	l.abandonLeases()
	l.startLateWatchers()
	time.Sleep(time.Until(l.end))
	l.requests.Wait()
	l.record(l.endGap)
	fmt.Println("end")
}

// every calls work in an open loop until the load ends, and passes it the number of the call.
func (l *load) every(perSecond float64, work func(int)) {
	l.requests.Go(func() {
		for n := 0; float64(n) < perSecond*l.Scenario.Seconds; n++ {
			time.Sleep(time.Until(l.start.Add(seconds(float64(n) / perSecond))))
			l.requests.Go(func() { work(n) })
		}
	})
}

// request calls send with the deadline, and records the outcome.
func (l *load) request(kind string, send func(context.Context) error) error {
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	err := send(ctx)
	l.record(func() {
		l.result.Sent[kind]++
		if errors.Is(err, rpctypes.ErrNoSpace) {
			l.result.Refused++
		} else if err != nil {
			l.result.Failures = append(l.result.Failures, failure{kind, l.since(began), l.since(time.Now()), err.Error()})
		}
	})
	return err
}

// retry calls attempt, each time with the deadline, until it succeeds or ctx ends.
func retry(ctx context.Context, attempt func(context.Context) error) error {
	for {
		once, cancel := context.WithTimeout(ctx, deadline)
		err := attempt(once)
		cancel()
		if err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(retryPause)
	}
}

// since returns the seconds from the start of the load until at, or 0 during the setup. The caller holds the mutex.
func (l *load) since(at time.Time) float64 {
	if l.start.IsZero() {
		return 0
	}
	return at.Sub(l.start).Seconds()
}

func (l *load) record(change func()) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	change()
}

// violate records the breach of a guarantee. The caller holds the mutex.
func (l *load) violate(format string, args ...any) {
	l.result.Violations = append(l.result.Violations, fmt.Sprintf(format, args...))
}

func seconds(count float64) time.Duration {
	return time.Duration(count * float64(time.Second))
}
