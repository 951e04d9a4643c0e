package main

import "slices"

// A document is a certificate or a revocation list that is signed only after all edits.
type document struct {
	// The other nodes are parts of body.
	body, serial, algorithm, issuer, validity, subject, key, extensions *node

	holder, signer signer
	// editBody and editWhole change the encoding before and after it is signed.
	editBody  func([]byte) []byte
	editWhole func(*node) []byte
}

// A scenario is what one side presents, and what the other trusts and has revoked.
type scenario struct {
	root, mid, leaf *document
	roots, chain    []*document
	list            *document
}

// The last arcs of the extensions below 2.5.29.
const (
	subjectKeyID, keyUsage, altNames, basicConstraints, crlNumber, reasonCode = 14, 15, 17, 19, 20, 21
	nameConstraints, distributionPoints, certificatePolicies, policyMappings  = 30, 31, 32, 33
	authorityKeyID, policyConstraints, extendedKeyUsage, inhibitAnyPolicy     = 35, 36, 37, 54
)

func attribute(arc int, value *node) *node { return seq(oid(2, 5, 4, arc), value) }
func commonName(value *node) *node         { return wrap(tagSet, attribute(3, value)) }
func user(name string) *node               { return commonName(text(tagUTF8, name)) }
func past() *node                          { return text(tagUTCTime, "200615123456Z") }
func future() *node                        { return text(tagGeneralizedTime, "21200615123456Z") }

func extension(arc int, value *node) *node {
	return seq(oid(2, 5, 29, arc), wrap(tagOctets, value))
}

func critical(extension *node) *node {
	return seq(extension.children[0], yes(), extension.children[1])
}

// set adds an extension in place of any other with its OID.
func (d *document) set(extension *node) {
	d.remove(extension.children[0])
	d.extensions.add(extension)
}

func (d *document) remove(id *node) {
	d.extensions.children = slices.DeleteFunc(d.extensions.children, func(other *node) bool {
		return slices.Equal(other.children[0].data, id.data)
	})
}

func (d *document) encode() []byte {
	body := d.body.encode()
	if d.editBody != nil {
		body = d.editBody(body)
	}
	whole := &node{tag: tagSequence, data: body}
	whole.add(d.algorithm.clone(), bits(d.signer.sign(body)))
	if d.editWhole != nil {
		return d.editWhole(whole)
	}
	return whole.encode()
}

// newCertificate is self-signed if parent is nil. It shares the node of its issuer's name with the
// parent, so that an edit of the name does not break the chain.
func newCertificate(name string, serial int, holder signer, parent *document) *document {
	d := &document{
		serial: integer(serial), validity: seq(past(), future()), key: holder.publicKey(), holder: holder,
		subject:    seq(wrap(tagSet, attribute(10, text(tagPrintable, "Corp"))), user(name)),
		extensions: seq(extension(subjectKeyID, &node{tag: tagOctets, data: integer(serial).data})),
	}
	if parent == nil {
		parent = d
	}
	d.signer, d.algorithm, d.issuer = parent.holder, parent.holder.algorithm(), parent.subject
	d.set(extension(authorityKeyID, seq(&node{tag: 0x80, data: slices.Clone(parent.serial.data)})))
	d.body = seq(wrap(0xa0, integer(2)), d.serial, d.algorithm, d.issuer, d.validity, d.subject, d.key, wrap(0xa3, d.extensions))
	return d
}

func newCA(name string, serial int, holder signer, parent *document) *document {
	d := newCertificate(name, serial, holder, parent)
	d.set(critical(extension(basicConstraints, seq(yes()))))
	d.set(critical(extension(keyUsage, raw(tagBits, "0106"))))
	return d
}

func newScenario(root, mid, leaf signer) *scenario {
	s := &scenario{root: newCA("root", 1, root, nil)}
	s.mid = newCA("mid", 2, mid, s.root)
	s.leaf = newCertificate("bob", 0x90, leaf, s.mid)
	s.leaf.set(extension(altNames, seq(text(tagDNS, host), raw(tagIP, "0a010001"))))
	s.roots, s.chain = []*document{s.root}, []*document{s.leaf, s.mid}
	return s
}

func plainScenario() *scenario { return newScenario(edSigner(1), edSigner(2), edSigner(3)) }

// revoke gives the scenario a revocation list with these serial numbers.
func (s *scenario) revoke(serials ...*node) *document {
	entries := seq()
	for _, serial := range serials {
		entries.add(seq(serial, past(), seq(extension(reasonCode, raw(tagEnumerated, "01")))))
	}
	d := &document{
		signer: s.mid.holder, algorithm: s.mid.holder.algorithm(), issuer: s.mid.subject.clone(),
		extensions: seq(extension(authorityKeyID, seq(raw(0x80, "02"))), extension(crlNumber, integer(7))),
	}
	d.body = seq(integer(1), d.algorithm, d.issuer, past(), future(), entries, wrap(0xa0, d.extensions))
	s.list = d
	return d
}

func subtrees(tag byte, names ...*node) *node {
	list := wrap(tag)
	for _, name := range names {
		list.add(seq(name))
	}
	return list
}

func accessInformation() *node {
	ocsp := seq(oid(1, 3, 6, 1, 5, 5, 7, 48, 1), text(tagURI, "http://ocsp.test"))
	return seq(oid(1, 3, 6, 1, 5, 5, 7, 1, 1), wrap(tagOctets, seq(ocsp)))
}

// addExtensions adds every extension that Go reads. The chain stays valid.
func (s *scenario) addExtensions() {
	s.leaf.set(extension(altNames, seq(
		text(tagDNS, host), text(tagDNS, "*.b.corp.test"), raw(tagIP, "0a010001"),
		raw(tagIP, "fd000000000000000000000000000001"), text(tagMail, "ops@corp.test"),
		text(tagURI, "https://a.corp.test:443/a%20b"), wrap(0xa0, oid(1, 2, 3), wrap(0xa0, text(tagUTF8, "x"))))))
	s.leaf.set(extension(extendedKeyUsage, seq(oid(1, 3, 6, 1, 5, 5, 7, 3, 1), oid(1, 3, 6, 1, 5, 5, 7, 3, 2))))
	s.leaf.set(extension(certificatePolicies, seq(seq(oid(1, 2, 2)))))
	s.leaf.set(extension(distributionPoints, seq(seq(wrap(0xa0, wrap(0xa0, text(tagURI, "http://crl.test")))))))
	s.leaf.set(accessInformation())
	s.mid.set(critical(extension(basicConstraints, seq(yes(), integer(0)))))
	s.mid.set(critical(extension(nameConstraints, seq(
		subtrees(0xa0, text(tagDNS, "corp.test"), raw(tagIP, "0a000000ff000000"),
			raw(tagIP, "fd000000000000000000000000000000ff000000000000000000000000000000"),
			text(tagMail, "ops@corp.test"), text(tagURI, ".corp.test")),
		subtrees(0xa1, text(tagDNS, "c.corp.test"), text(tagMail, ".corp.test"))))))
	s.mid.set(extension(certificatePolicies, seq(seq(oid(1, 2, 1)))))
	s.mid.set(extension(policyMappings, seq(seq(oid(1, 2, 1), oid(1, 2, 2)))))
	s.mid.set(extension(policyConstraints, seq(raw(0x80, "00"), raw(0x81, "01"))))
	s.mid.set(extension(inhibitAnyPolicy, integer(0)))
}
