package main

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand"
	"slices"

	oldbolt "github.com/coreos/bbolt"
	bolt "go.etcd.io/bbolt"
)

// bucket is what the buckets of both bbolt versions have in common.
type bucket interface {
	Put(key, value []byte) error
	Delete(key []byte) error
	ForEach(visit func(key, value []byte) error) error
}

// store is a file that one of the two bbolt versions has opened.
type store struct {
	// update commits one transaction on the bucket "key".
	update func(change func(bucket) error) error
	check  func() error
	close  func() error
}

var errNoBucket = errors.New(`the file has no bucket "key"`)

func openCurrent(path string) (store, error) {
	db, err := open(path, false)
	if err != nil {
		return store{}, err
	}
	update := func(change func(bucket) error) error {
		return db.Update(func(tx *bolt.Tx) error {
			b := tx.Bucket([]byte("key"))
			if b == nil {
				return errNoBucket
			}
			return change(b)
		})
	}
	return store{update, func() error { return check(db) }, db.Close}, nil
}

func openOld(path string) (store, error) {
	db, err := oldbolt.Open(path, 0o600, &oldbolt.Options{NoFreelistSync: !*freelistSync, NoSync: *noSync})
	if err != nil {
		return store{}, err
	}
	update := func(change func(bucket) error) error {
		return db.Update(func(tx *oldbolt.Tx) error {
			b := tx.Bucket([]byte("key"))
			if b == nil {
				return errNoBucket
			}
			return change(b)
		})
	}
	checkOld := func() error {
		return db.View(func(tx *oldbolt.Tx) error {
			var found []error
			for err := range tx.Check() {
				found = append(found, err)
			}
			return errors.Join(found...)
		})
	}
	return store{update, checkOld, db.Close}, nil
}

// shrink deletes about `percent` percent of the keys of the bucket "key", and then verifies the
// structure and the content of the file.
//
// bbolt checks most of its assumptions about a page only when it rebalances that page, and merging
// a neighbour can hide a fault first. The command "delete" therefore takes the keys in random order,
// in very small transactions with an occasional put. "compact" takes them in ascending order and in
// batches, as etcd's compaction does.
func shrink(command, path string, r *rand.Rand, percent int) error {
	openStore := openCurrent
	if *oldVersion {
		openStore = openOld
	}
	s, err := openStore(path)
	if err != nil {
		return err
	}
	expected, err := content(s)
	if err != nil {
		return err
	}
	keys := slices.Sorted(maps.Keys(expected))
	keys = slices.DeleteFunc(keys, func(string) bool { return r.Intn(100) >= percent })
	batchLen := 1 + r.Intn(200)
	if command == "delete" {
		r.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
		batchLen = 1 + r.Intn(3)
	}
	for batch := range slices.Chunk(keys, batchLen) {
		err := s.update(func(b bucket) error {
			for _, key := range batch {
				delete(expected, key)
				if err := b.Delete([]byte(key)); err != nil {
					return err
				}
			}
			if command != "delete" || r.Intn(10) > 0 {
				return nil
			}
			key := batch[0] + "+"
			expected[key] = randomBytes(r, r.Intn(2000))
			return b.Put([]byte(key), expected[key])
		})
		if err != nil {
			return err
		}
	}
	found, err := content(s)
	if err != nil {
		return err
	}
	if !maps.EqualFunc(found, expected, bytes.Equal) {
		return fmt.Errorf("the content is wrong: found %d keys, expected %d", len(found), len(expected))
	}
	// A deferred close would hide a panic of the old bbolt, which leaves the database locked.
	return errors.Join(s.check(), s.close())
}

func content(s store) (map[string][]byte, error) {
	all := map[string][]byte{}
	err := s.update(func(b bucket) error {
		return b.ForEach(func(key, value []byte) error {
			if _, isRepeated := all[string(key)]; isRepeated {
				return fmt.Errorf("the key %x occurs twice", key)
			}
			all[string(key)] = bytes.Clone(value)
			return nil
		})
	})
	return all, err
}
