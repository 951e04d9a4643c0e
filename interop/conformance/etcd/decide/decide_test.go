package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/anishathalye/porcupine"

	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
)

// Marks a request whose client got an error instead of a revision.
const failed = 0

func write(operation model.EtcdOperation) model.EtcdRequest {
	return model.EtcdRequest{Type: model.Txn, Txn: &model.TxnRequest{OperationsOnSuccess: []model.EtcdOperation{operation}}}
}

func put(value string) model.EtcdRequest {
	return write(model.EtcdOperation{Type: model.PutOperation, Put: model.PutOptions{Key: "k", Value: model.ToValueOrHash(value)}})
}

func del() model.EtcdRequest {
	return write(model.EtcdOperation{Type: model.DeleteOperation, Delete: model.DeleteOptions{Key: "k"}})
}

func wrote(request model.EtcdRequest, call, end, revision int64) porcupine.Operation {
	response := model.MaybeEtcdResponse{Error: "timeout"}
	if revision != failed {
		results := &model.TxnResponse{Results: []model.EtcdOperationResult{{}}}
		response = model.MaybeEtcdResponse{EtcdResponse: model.EtcdResponse{Txn: results, Revision: revision}}
	}
	return porcupine.Operation{Input: request, Output: response, Call: call, Return: end}
}

// read returns a read of a key that was put once per revision.
func read(value string, call, end, revision int64) porcupine.Operation {
	found := &model.RangeResponse{KVs: []model.KeyValue{}}
	if value != "" {
		stored := model.ValueRevision{Value: model.ToValueOrHash(value), ModRevision: revision, Version: revision - 1}
		found = &model.RangeResponse{KVs: []model.KeyValue{{Key: "k", ValueRevision: stored}}, Count: 1}
	}
	return porcupine.Operation{
		Input:  model.EtcdRequest{Type: model.Range, Range: &model.RangeRequest{RangeOptions: model.RangeOptions{Start: "k"}}},
		Output: model.MaybeEtcdResponse{EtcdResponse: model.EtcdResponse{Range: found, Revision: revision}},
		Call:   call,
		Return: end,
	}
}

func check(operations []porcupine.Operation, log []model.EtcdRequest, watches ...model.WatchOperation) error {
	operations = append(operations, read("", 1, 2, 1))
	return decide([]report.ClientReport{{KeyValue: operations, Watch: watches}}, log, validate.Config{})
}

func TestHistories(t *testing.T) {
	type ops = []porcupine.Operation
	type log = []model.EtcdRequest
	a, b := put("a"), put("b")
	for _, it := range []struct {
		name       string
		operations ops
		log        log
		valid      bool
	}{
		{"concurrent writes", ops{wrote(a, 10, 40, 3), wrote(b, 20, 50, 2), read("b", 30, 60, 2)}, log{b, a}, true},
		{"failed write that applies late", ops{wrote(a, 10, 20, failed), wrote(b, 30, 40, 2), read("a", 50, 60, 3)}, log{b, a}, true},
		{"failed write that never applies", ops{wrote(a, 10, 20, failed), wrote(b, 30, 40, 2)}, log{b}, true},
		{"stale read", ops{wrote(a, 10, 20, 2), wrote(b, 30, 40, 3), read("a", 50, 60, 2)}, log{a, b}, false},
		{"reads that go back", ops{wrote(a, 10, 90, 2), read("a", 20, 30, 2), read("", 40, 50, 1)}, log{a}, false},
		{"read from the future", ops{read("a", 10, 20, 2), wrote(a, 30, 40, 2)}, log{a}, false},
		{"writes out of order", ops{wrote(a, 10, 20, 3), wrote(b, 30, 40, 2)}, log{b, a}, false},
		{"lost write", ops{wrote(a, 10, 20, 2), wrote(b, 30, 40, 3)}, log{a}, false},
		{"repeated write", ops{wrote(a, 10, 20, failed)}, log{a, a}, false},
		{"empty log", ops{}, log{}, false},
	} {
		t.Run(it.name, func(t *testing.T) {
			if err := check(it.operations, it.log); (err == nil) != it.valid {
				t.Fatalf("valid: %v, but the result is %v", it.valid, err)
			}
		})
	}
}

// Failed deletions of one key cannot be told apart, which is what makes the suite's search explode.
func TestStallWithManyFailedRequestsIsDecided(t *testing.T) {
	var operations []porcupine.Operation
	var log []model.EtcdRequest
	for i := range int64(200) {
		value := put(fmt.Sprint(i))
		operations = append(operations, wrote(del(), 10+i, 1000, failed), wrote(value, 10+i, 2000, 2+2*i))
		log = append(log, value, del())
	}
	if err := check(operations, log); err != nil {
		t.Fatal(err)
	}
}

func TestEntryWithoutEffectMayPrecedeAnEarlierCompaction(t *testing.T) {
	compact := model.EtcdRequest{Type: model.Compact, Compact: &model.CompactRequest{Revision: 1}}
	done := model.EtcdResponse{Compact: &model.CompactResponse{}, Revision: model.RevisionForNonLinearizableResponse}
	compaction := porcupine.Operation{Input: compact, Output: model.MaybeEtcdResponse{EtcdResponse: done}, Call: 20, Return: 40}
	if err := check([]porcupine.Operation{wrote(del(), 10, 50, 1), compaction}, []model.EtcdRequest{compact, del()}); err != nil {
		t.Fatal(err)
	}
}

func TestWatchesAreStillValidated(t *testing.T) {
	event := model.WatchEvent{PersistedEvent: model.PersistedEvent{
		Event:    model.Event{Type: model.PutOperation, Key: "k", Value: model.ToValueOrHash("other")},
		Revision: 2,
		IsCreate: true,
	}}
	watch := model.WatchOperation{
		Request:   model.WatchRequest{Key: "k"},
		Responses: []model.WatchResponse{{Events: []model.WatchEvent{event}}},
	}
	err := check([]porcupine.Operation{wrote(put("a"), 10, 20, 2)}, []model.EtcdRequest{put("a")}, watch)
	if err == nil || !strings.HasPrefix(err.Error(), "watch:") {
		t.Fatalf("the wrong event is not reported: %v", err)
	}
}
