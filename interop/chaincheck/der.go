package main

import (
	"encoding/asn1"
	"encoding/hex"
	"math/big"
	"slices"
)

// A node is an element of a DER tree that can be edited into invalid DER. Its content is data,
// followed by the encoded children.
type node struct {
	tag      byte
	data     []byte
	children []*node
	// padding is the number of needless bytes in the encoded length.
	padding int
}

const (
	tagBoolean, tagInteger, tagBits, tagOctets, tagNull, tagOID, tagEnumerated = 1, 2, 3, 4, 5, 6, 10
	tagUTF8, tagNumeric, tagPrintable, tagTeletex, tagIA5, tagBMP              = 12, 18, 19, 20, 22, 30
	tagUTCTime, tagGeneralizedTime, tagSequence, tagSet                        = 23, 24, 0x30, 0x31
	tagMail, tagDNS, tagURI, tagIP                                             = 0x81, 0x82, 0x86, 0x87
)

func wrap(tag byte, children ...*node) *node { return &node{tag: tag, children: children} }
func seq(children ...*node) *node            { return wrap(tagSequence, children...) }
func text(tag byte, content string) *node    { return &node{tag: tag, data: []byte(content)} }
func null() *node                            { return wrap(tagNull) }
func yes() *node                             { return raw(tagBoolean, "ff") }

func raw(tag byte, hexContent string) *node {
	return &node{tag: tag, data: must(hex.DecodeString(hexContent))}
}

func primitive(value any) *node {
	var element asn1.RawValue
	must(asn1.Unmarshal(must(asn1.Marshal(value)), &element))
	return &node{tag: byte(element.Tag), data: element.Bytes}
}

func integer(value int) *node { return primitive(value) }
func oid(arcs ...int) *node   { return primitive(asn1.ObjectIdentifier(arcs)) }

func bits(content []byte, children ...*node) *node {
	return &node{tag: tagBits, data: append([]byte{0}, content...), children: children}
}

func (n *node) add(children ...*node) { n.children = append(n.children, children...) }

func (n *node) encode() []byte {
	content := slices.Clone(n.data)
	for _, child := range n.children {
		content = append(content, child.encode()...)
	}
	length := []byte{byte(len(content))}
	if len(content) >= 0x80 || n.padding > 0 {
		length = append(make([]byte, n.padding), big.NewInt(int64(len(content))).Bytes()...)
		length = slices.Insert(length, 0, 0x80|byte(len(length)))
	}
	return slices.Concat([]byte{n.tag}, length, content)
}

func (n *node) clone() *node {
	twin := &node{tag: n.tag, data: slices.Clone(n.data), padding: n.padding}
	for _, child := range n.children {
		twin.add(child.clone())
	}
	return twin
}

// all returns the node and its descendants.
func (n *node) all() []*node {
	nodes := []*node{n}
	for _, child := range n.children {
		nodes = append(nodes, child.all()...)
	}
	return nodes
}

// shifted returns a bit string with one unused bit, which Go reads as content if that starts with
// a zero bit.
func shifted(content []byte) *node {
	value := new(big.Int).Lsh(new(big.Int).SetBytes(content), 1)
	data := value.FillBytes(make([]byte, len(content)+1))
	data[0] = 1
	return &node{tag: tagBits, data: data}
}
