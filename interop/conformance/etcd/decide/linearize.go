package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/anishathalye/porcupine"

	"go.etcd.io/etcd/tests/v3/robustness/model"
)

// A sweep places operations in the order of their responses, and applies log entries as late as it can.
//
// An entry that changes the state needs an author: an operation that has begun, and has the same
// effect. Any other operation only observes the state, and is placed as soon as its response fits.
type sweep struct {
	state model.EtcdState
	// The entries that are not applied yet.
	log []model.EtcdRequest
	// The operations that have not begun, by the time of their call.
	future []porcupine.Operation
	// The operations that have begun and are not placed, by their deadline.
	open  []porcupine.Operation
	order []porcupine.Operation
}

// linearize returns all operations that succeeded, and the failed ones that took effect, in an order
// that agrees with the log.
func linearize(operations []porcupine.Operation, log []model.EtcdRequest) ([]porcupine.Operation, error) {
	s := newSweep(operations, log)
	for len(s.future) > 0 || len(s.open) > 0 && !hasFailed(s.open[0]) {
		if len(s.future) > 0 && (len(s.open) == 0 || s.future[0].Call <= deadline(s.open[0])) {
			s.begin()
			continue
		}
		// The first open operation is about to return, so it must be placed now.
		due := s.open[0]
		if len(s.log) == 0 {
			return nil, fmt.Errorf("no later state of the log explains %s", describe(due))
		}
		if err := s.apply(); err != nil {
			return nil, fmt.Errorf("to explain %s: %w", describe(due), err)
		}
	}
	for len(s.log) > 0 {
		if err := s.apply(); err != nil {
			return nil, err
		}
	}
	return s.order, nil
}

func newSweep(operations []porcupine.Operation, log []model.EtcdRequest) *sweep {
	// A client whose grant has failed never learns the lease's ID, so it records none.
	known := map[int64]bool{}
	var future, all []porcupine.Operation
	for _, op := range operations {
		request := op.Input.(model.EtcdRequest)
		if request.Type == model.LeaseGrant {
			known[request.LeaseGrant.LeaseID] = true
		}
		if request.Type != model.Defragment && !(request.IsRead() && hasFailed(op)) {
			future = append(future, op)
		}
	}
	log = slices.DeleteFunc(slices.Clone(log), func(entry model.EtcdRequest) bool {
		return entry.Type == model.LeaseGrant && !known[entry.LeaseGrant.LeaseID]
	})
	for _, entry := range log {
		all = append(all, porcupine.Operation{Input: entry})
	}
	keys := model.ModelKeys(append(all, future...))
	slices.SortStableFunc(future, func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })
	return &sweep{state: model.DeterministicModel(keys).Init().(model.EtcdState), log: log, future: future}
}

// begin opens the next operation.
func (s *sweep) begin() {
	op := s.future[0]
	s.future = s.future[1:]
	if s.placeIfObserver(op) {
		return
	}
	at := slices.IndexFunc(s.open, func(other porcupine.Operation) bool { return deadline(other) > deadline(op) })
	if at < 0 {
		at = len(s.open)
	}
	s.open = slices.Insert(s.open, at, op)
}

// apply applies the next entry. Of several possible authors, it takes the one that returns first.
func (s *sweep) apply() error {
	entry := s.log[0]
	s.log = s.log[1:]
	next, _ := s.state.Step(entry)
	if next.Equal(s.state) {
		return nil
	}
	author := slices.IndexFunc(s.open, func(op porcupine.Operation) bool { return s.leadsTo(op, next) })
	if author < 0 {
		text := describe(porcupine.Operation{Input: entry, Output: model.MaybeEtcdResponse{Persisted: true}})
		return fmt.Errorf("no open request wrote the entry after revision %d, %s", s.state.Revision, text)
	}
	s.order = append(s.order, s.open[author])
	s.state = next
	s.open = slices.DeleteFunc(slices.Delete(s.open, author, author+1), s.placeIfObserver)
	return nil
}

func (s *sweep) placeIfObserver(op porcupine.Operation) bool {
	fits := !hasFailed(op) && s.leadsTo(op, s.state)
	if fits {
		s.order = append(s.order, op)
	}
	return fits
}

// leadsTo reports whether op turns the current state into target, with the response that its client got.
func (s *sweep) leadsTo(op porcupine.Operation, target model.EtcdState) bool {
	next, response := s.state.Step(op.Input.(model.EtcdRequest))
	return next.Equal(target) && (hasFailed(op) || model.Match(response, op.Output.(model.MaybeEtcdResponse)))
}

func hasFailed(op porcupine.Operation) bool {
	return op.Output.(model.MaybeEtcdResponse).Error != ""
}

// deadline returns the time by which an operation has taken effect. A failed one may do so at any time.
func deadline(op porcupine.Operation) int64 {
	if hasFailed(op) {
		return math.MaxInt64
	}
	return op.Return
}

func describe(op porcupine.Operation) string {
	return model.NonDeterministicModel(nil).DescribeOperation(op.Input, op.Output)
}
