// Command decide checks a history that etcd's robustness suite has saved, without a search.
//
// The suite searches for a linearization, and gives up after five minutes. A stall leaves so many
// overlapping requests that this can happen to a valid history. The members' WALs give the order of
// the writes, from which this program builds one linearization. The suite's own validation then checks
// that linearization, the watches and the reads at past revisions.
//
// Usage: decide REPORT. The exit status is 0 only if the history is proven valid.
package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
	"go.uber.org/zap"

	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: decide REPORT")
		os.Exit(2)
	}
	if err := decideReport(os.Args[1]); err != nil {
		fmt.Println("not proven valid:", err)
		os.Exit(1)
	}
	fmt.Println("valid")
}

func decideReport(dir string) error {
	clients, err := report.LoadClientReports(dir)
	if err != nil {
		return err
	}
	log, err := report.LoadClusterPersistedRequests(zap.NewNop(), dir)
	if err != nil {
		return err
	}
	traffic, err := report.LoadTrafficDetail(dir)
	if err != nil {
		return err
	}
	return decide(clients, log, validate.Config{ExpectRevisionUnique: traffic.ExpectUniqueRevision})
}

func decide(clients []report.ClientReport, log []model.EtcdRequest, config validate.Config) error {
	var operations []porcupine.Operation
	var reports []report.ClientReport
	for _, client := range clients {
		operations = append(operations, client.KeyValue...)
		reports = append(reports, report.ClientReport{ClientID: client.ClientID, Watch: client.Watch})
	}
	// The validation passes an empty history, and skips the watches if the log is empty.
	if len(operations) == 0 || len(log) == 0 {
		return errors.New("the report has no operations or no log")
	}
	order, err := linearize(operations, log)
	if err != nil {
		return err
	}
	if err := checkRealTime(order); err != nil {
		return err
	}
	check := func(order []porcupine.Operation, log []model.EtcdRequest) error {
		all := append(slices.Clip(reports), report.ClientReport{KeyValue: sequential(order)})
		return validate.ValidateAndReturnVisualize(zap.NewNop(), config, all, log, 5*time.Minute).Error()
	}
	// Without a log, the validation checks only the linearization.
	if err := check(order, nil); err != nil {
		return err
	}
	// With one, it also checks watches and past revisions. But it then requires each compaction to precede
	// all later entries, even those without an effect, which the order may have placed earlier.
	return check(slices.DeleteFunc(order, dependsOnCompaction), log)
}

func dependsOnCompaction(op porcupine.Operation) bool {
	return op.Input.(model.EtcdRequest).Type == model.Compact || op.Output.(model.MaybeEtcdResponse).ClientError != ""
}

// checkRealTime fails if an operation comes after one that began only when it had already returned.
func checkRealTime(order []porcupine.Operation) error {
	var latestCall int64
	for _, op := range order {
		latestCall = max(latestCall, op.Call)
		if !hasFailed(op) && op.Return < latestCall {
			return fmt.Errorf("%s is placed after an operation that began later", describe(op))
		}
	}
	return nil
}

// sequential returns the operations as one client would have sent them, so that only this order is possible.
func sequential(order []porcupine.Operation) []porcupine.Operation {
	result := make([]porcupine.Operation, len(order))
	for i, op := range order {
		op.ClientId, op.Call, op.Return = 0, int64(2*i+1), int64(2*i+2)
		if hasFailed(op) {
			op.Output = model.MaybeEtcdResponse{Persisted: true}
		}
		result[i] = op
	}
	return result
}
