package main

import (
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// threePuts returns a ledger in which revisions 5 and 7 were acknowledged, and a third put failed.
func threePuts() ledger {
	puts := newLedger()
	for range 3 {
		puts.send("k")
	}
	puts.acknowledge("k", 5)
	puts.acknowledge("k", 7)
	return puts
}

func TestVersionShowsLostAndDoubledWrites(t *testing.T) {
	puts := threePuts()
	for _, c := range []struct {
		version, revision int64
		want              string
	}{{2, 7, ""}, {3, 8, ""}, {1, 7, "lost"}, {2, 6, "lost"}, {4, 9, "doubled"}} {
		got := puts.check([]*mvccpb.KeyValue{{Key: []byte("k"), Version: c.version, ModRevision: c.revision}})
		if word, _, _ := strings.Cut(strings.Join(got, ""), " "); word != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
	if len(puts.check(nil)) != 1 {
		t.Error("a missing key is not reported")
	}
}

func TestRevisionIsAcknowledgedOnce(t *testing.T) {
	if puts := threePuts(); puts.acknowledge("k", 7) {
		t.Error("revision 7 was accepted twice")
	}
}

func TestWatchMayMissOnlyWhatPrecedesIt(t *testing.T) {
	puts := threePuts()
	for created, want := range map[int64]int64{4: 5, 5: 0} {
		w := &watch{kind: "busy", created: created, last: 7, revisions: map[int64]bool{7: true}}
		if got := puts.missedBy(w); got != want {
			t.Errorf("created at %d: missed %d, want %d", created, got, want)
		}
	}
}

func TestValueMustBeWhatItsWriterSent(t *testing.T) {
	for value, want := range map[string]int{"abc": 0, "ab": 0, "abd": 1, "abcd": 1} {
		l := &load{values: map[string]string{writerPrefix(1): "abc"}}
		l.checkValue(&mvccpb.KeyValue{Key: []byte("written/1/7"), Value: []byte(value)})
		if got := len(l.result.Violations); got != want {
			t.Errorf("%q: %d violations, want %d", value, got, want)
		}
	}
}
