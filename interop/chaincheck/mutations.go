package main

import (
	"crypto"
	"crypto/elliptic"
	"fmt"
	"math/rand"
	"slices"
)

// Bytes that mean something as a tag, or inside a number, a name or a time.
var (
	tagBytes     = []byte{1, 2, 3, 4, 5, 6, 10, 12, 18, 19, 20, 22, 23, 24, 28, 30, 0x1f, 0x30, 0x31, 0x80, 0x81, 0x82, 0x86, 0x87, 0xa0, 0xa1, 0xa2, 0xa3}
	contentBytes = []byte("\x00\x01\x02\x7f\x80\xff .*@:/%[]\"\\#?+-_019AZaz")
)

func mutateBytes(data []byte) []byte {
	data = slices.Clone(data)
	at := random.Intn(len(data) + 1)
	if at == len(data) || oneIn(5) {
		return slices.Insert(data, at, pick(contentBytes))
	}
	switch random.Intn(6) {
	case 0:
		return slices.Delete(data, at, at+1)
	case 1, 2:
		data[at] ^= 1 << random.Intn(8)
	case 3:
		data[at] += pick([]byte{1, 0xff})
	default:
		data[at] = pick(contentBytes)
	}
	return data
}

// mutateTree changes one element, and keeps the lengths of those around it right.
func mutateTree(tree *node) {
	nodes := tree.all()
	n := pick(nodes)
	switch choice := random.Intn(20); {
	case choice < 2:
		n.tag = pick(tagBytes)
	case choice < 4:
		n.tag ^= pick([]byte{0x20, 0x40, 0x80})
	case choice == 4:
		n.data, n.children = nil, nil
	case choice == 5:
		n.padding = 1
	case len(n.children) == 0:
		n.data = mutateBytes(n.data)
	default:
		at, other := random.Intn(len(n.children)), random.Intn(len(n.children))
		switch random.Intn(6) {
		case 0:
			n.children = slices.Delete(n.children, at, at+1)
		case 1:
			n.children[at], n.children[other] = n.children[other], n.children[at]
		case 2:
			n.children = slices.Insert(n.children, at, n.children[other].clone())
		case 3:
			n.children = slices.Insert(n.children, at, wrap(pick([]byte{n.children[at].tag, pick(tagBytes)})))
		case 4:
			n.children[at] = wrap(n.children[at].tag|0x20, n.children[at])
		case 5:
			n.add(pick(nodes).clone())
		}
	}
}

func mutate(d *document) {
	switch random.Intn(12) {
	case 0, 1, 2:
		d.editBody = mutateBytes
	case 3:
		d.editWhole = func(whole *node) []byte {
			mutateTree(whole)
			return whole.encode()
		}
	case 4, 5:
		mutateTree(pick([]*node{d.algorithm, d.issuer}))
	case 6:
		if d.subject != nil {
			mutateTree(d.subject)
			return
		}
		fallthrough
	default:
		mutateTree(d.body)
	}
}

// pickSigner prefers Ed25519, which is the fastest.
func pickSigner(seed byte) signer {
	switch random.Intn(16) {
	case 0:
		return rsaSigner(crypto.SHA256)
	case 1:
		return pssSigner(crypto.SHA256)
	case 2, 3:
		return ecSigner(elliptic.P256(), crypto.SHA256)
	}
	return edSigner(seed)
}

func reportMutations(count int) {
	for seed := range count {
		random = rand.New(rand.NewSource(int64(seed)))
		s := newScenario(pickSigner(1), pickSigner(2), pickSigner(3))
		if !oneIn(4) {
			s.addExtensions()
		}
		target := pick([]*document{s.leaf, s.leaf, s.leaf, s.mid, s.mid, s.root})
		if oneIn(5) {
			target = s.revoke(integer(7), integer(pick([]int{0x90, 0x91})), integer(8))
		}
		mutate(target)
		if oneIn(4) {
			mutate(target)
		}
		report(fmt.Sprint("seed ", seed), s)
	}
}
