package main

import (
	"crypto"
	"crypto/elliptic"
	_ "crypto/sha1"
	"fmt"
	"math/big"
	"slices"
)

func reportEncodings() {
	reportNames()
	reportAltNames()
	reportConstraints()
	reportFields()
	reportExtensions()
	reportSignatures()
	reportKeys()
	reportPools()
	reportLists()
}

// try reports a valid scenario after an edit.
func try(name string, edit func(*scenario)) {
	s := plainScenario()
	edit(s)
	report(name, s)
}

// tryEach applies an edit to each certificate of the path in turn, and to one outside the path.
func tryEach(name string, edit func(*document)) {
	try(name+" in the leaf", func(s *scenario) { edit(s.leaf) })
	try(name+" in the intermediate", func(s *scenario) { edit(s.mid) })
	try(name+" in the root", func(s *scenario) { edit(s.root) })
	try(name+" outside the path", func(s *scenario) {
		s.chain = append(s.chain, newCA("other", 9, edSigner(9), nil))
		edit(s.chain[2])
	})
}

func label(kind string, n *node) string { return fmt.Sprintf("%s %x", kind, n.encode()) }

func reportNames() {
	root := func() *node { return attribute(3, text(tagUTF8, "root")) }
	bob := func() *node { return attribute(3, text(tagUTF8, "bob")) }
	padded := user("bob")
	padded.padding = 1
	for _, subject := range []*node{
		seq(), seq(user("root"), wrap(tagSet), user("bob")), seq(user("root"), user("bob")), seq(user("root"), user("")),
		seq(wrap(tagSet, root(), bob())), seq(wrap(tagSet, bob(), root())), seq(wrap(tagSet, root(), null(), bob())),
		seq(user("root"), seq(bob())), seq(user("root"), null(), user("bob")), seq(user("root"), padded),
		seq(wrap(tagSet, seq(oid(2, 5, 4, 3), text(tagUTF8, "bob"), text(tagUTF8, "root")))),
		seq(user("root"), wrap(tagSet, seq(raw(tagOID, "55048003"), text(tagUTF8, "bob")))),
		seq(user("bob"), wrap(tagSet, attribute(45, raw(tagBits, "0001")))),
	} {
		try(label("subject", subject), func(s *scenario) { *s.leaf.subject = *subject })
	}
	for _, tag := range []byte{tagOctets, tagUTF8, tagNumeric, tagPrintable, tagTeletex, tagIA5, 26, 27, 28, tagBMP, 0x2c, 0x8c} {
		for _, content := range []string{
			"root", "12 3", "a_b", "a@b", "*&'?", "\xc3\xa9", "r\xe9", "root\x00", "\x00r\x00o\x00o\x00t",
			"\x00r\x00\x00", "\x00r\x00\x00\x00\x00", "\x00r\x00", "\xd8\x3d\xde\x00", "\xff\xfe", "\xfd\xd0",
		} {
			value := text(tag, content)
			try(label("common name", value), func(s *scenario) { *s.leaf.subject = *seq(commonName(value)) })
		}
	}
	tryEach("empty RDN", func(d *document) { d.subject.add(wrap(tagSet), user("last")) })
}

func reportAltNames() {
	names := []*node{
		text(0xa2, host), text(0x02, host), text(0x42, host), text(0xc2, host), wrap(0xa2, text(tagIA5, host)),
		raw(0xa7, "7f000001"), raw(0x07, "7f000001"), raw(tagIP, "7f0000"), raw(tagIP, ""), raw(0x9f, "00"),
		raw(tagIP, "00000000000000000000ffff7f000001"), raw(0xa0, "ff"), raw(0xa4, "ff"), raw(0x88, "80"), raw(0x89, ""),
		text(tagMail, "\xc3\xa9@corp.test"), text(tagMail, "no address"),
	}
	for _, name := range []string{"", "A.Corp.Test", host + ".", host + "\x00.other.test", "*.corp.test", "*.*.test", "\xc3\xa9.test", "\xff"} {
		names = append(names, text(tagDNS, name))
	}
	for _, uri := range []string{
		"", ":", "a b", "https://a..b", "https://a.", "https://a:b", "https://a:1:2", "spiffe://a:1:2", "https://a[b]",
		"https://[a]", "https://[10.0.0.1]", "https://[::1]", "https://[::1%25eth0]", "https://[::1%25]", "https://a/%zz", "https://%c3%a9",
	} {
		names = append(names, text(tagURI, uri))
	}
	for _, name := range names {
		try(label("SAN", name), func(s *scenario) { s.leaf.set(extension(altNames, seq(name))) })
		try(label("critical SAN", name), func(s *scenario) { s.leaf.set(critical(extension(altNames, seq(name)))) })
		try(label("SAN before another", name), func(s *scenario) { s.leaf.set(extension(altNames, seq(name, text(tagDNS, host)))) })
	}
}

func reportConstraints() {
	for _, pair := range [][2]*node{
		{text(tagMail, "ops@corp.test"), text(tagMail, `"ops"@corp.test`)},
		{text(tagMail, "ops@corp.test"), text(tagMail, `o\ps@CORP.test`)},
		{text(tagMail, `"o@\"s"@corp.test`), text(tagMail, `o\@\"s@corp.test`)},
		{text(tagMail, "corp.test"), text(tagMail, `"o..s"@corp.test`)},
		{text(tagMail, "corp.test"), text(tagMail, `o\.\.s@corp.test`)},
		{text(tagMail, "corp.test"), text(tagMail, "\"o\ts\"@corp.test")},
		{text(tagMail, "corp.test"), text(tagMail, `""@corp.test`)},
		{text(tagMail, "corp.test"), text(tagMail, "ops@")},
		{text(tagURI, "corp.test"), text(tagURI, "https://:443")},
		{text(tagURI, "corp.test"), text(tagURI, "https://a].corp.test")},
		{text(tagURI, "corp.test"), text(tagURI, "spiffe://corp.test:1:2")},
		{text(tagURI, "10.0.0.1"), text(tagURI, "https://corp.test")},
		{text(tagDNS, "corp.test"), text(tagDNS, "")},
		{text(tagDNS, "corp.test"), text(0xa2, "other.test")},
		{text(tagDNS, "."), text(tagDNS, "other.test")},
		{text(0xa2, "corp.test"), text(tagDNS, "other.test")},
		{raw(tagIP, "0a0000ffff000000"), raw(tagIP, "0a000001")},
		{raw(tagIP, "0a000000ff00ff00"), raw(tagIP, "0a000001")},
	} {
		for _, list := range []byte{0xa0, 0xa1} {
			value := seq(subtrees(list, pair[0]))
			try(label(label("constraint", value)+" on", pair[1]), func(s *scenario) {
				s.mid.set(extension(nameConstraints, value))
				s.leaf.set(extension(altNames, seq(text(tagDNS, host), pair[1])))
			})
		}
	}
}

func reportFields() {
	for _, version := range []*node{wrap(0xa0, integer(0)), wrap(0xa0, integer(1)), wrap(0xa0, integer(3)), wrap(0xa0, integer(-1)), wrap(0xa0, integer(2), null())} {
		tryEach(label("version", version), func(d *document) { d.body.children[0] = version })
	}
	tryEach("extensions without a version", func(d *document) { d.body.children = d.body.children[1:] })
	for _, serial := range []string{"", "00", "ff", "0001", "0102030405060708090a0b0c0d0e0f101112131415161718"} {
		tryEach("serial number "+serial, func(d *document) { *d.serial = *raw(tagInteger, serial) })
	}
	for _, field := range []*node{raw(0x81, "0001"), raw(0x82, "ff"), wrap(0xa1, bits(nil)), null()} {
		tryEach(label("field before the extensions", field), func(d *document) { d.body.children = slices.Insert(d.body.children, 7, field) })
		tryEach(label("field after the extensions", field), func(d *document) { d.body.add(field) })
	}
	for _, time := range []string{
		"4906151234Z", "500615123456Z", "490615123456+0130", "490615123456-2400", "490615123456+2500", "490615123456+0000",
		"490615123456+0060", "490615123456", "490229123456Z", "480229123456Z", "490615123460Z", "490615240000Z",
		"99991231235959Z", "99991231235959-0100", "21200615123456.5Z", "212006151234Z", "00000101000000Z",
	} {
		for _, tag := range []byte{tagUTCTime, tagGeneralizedTime} {
			try(fmt.Sprint("expiry ", tag, " ", time), func(s *scenario) { s.leaf.validity.children[1] = text(tag, time) })
		}
	}
	tryEach("byte after the certificate", func(d *document) {
		d.editWhole = func(whole *node) []byte { return append(whole.encode(), 0) }
	})
	tryEach("field after the signature", func(d *document) {
		d.editWhole = func(whole *node) []byte { whole.add(null()); return whole.encode() }
	})
}

func reportExtensions() {
	for _, e := range []*node{
		extension(extendedKeyUsage, seq()), extension(extendedKeyUsage, seq(oid(1, 2, 3))), extension(extendedKeyUsage, seq(null())),
		extension(keyUsage, raw(tagBits, "00")), extension(keyUsage, raw(tagBits, "070080")), extension(keyUsage, raw(tagBits, "060040")),
		extension(keyUsage, raw(tagBits, "0304")), extension(keyUsage, raw(tagBits, "0004000000")),
		extension(basicConstraints, seq(raw(tagBoolean, "01"))), extension(basicConstraints, seq(raw(tagBoolean, "00"), integer(0))),
		extension(basicConstraints, seq(yes(), integer(-1))), extension(basicConstraints, seq(yes(), integer(1<<40))),
		extension(basicConstraints, seq(yes(), null(), integer(0))), extension(basicConstraints, seq(integer(5))),
		extension(policyConstraints, seq(raw(0x80, "ff"))), extension(inhibitAnyPolicy, integer(-1)),
		extension(certificatePolicies, seq()), extension(certificatePolicies, seq(seq(raw(tagOID, "2affffffffff7f"), null()))),
		extension(policyMappings, seq(seq(raw(tagOID, ""), raw(tagOID, "80")))),
		extension(subjectKeyID, null()), critical(extension(subjectKeyID, raw(tagOctets, "01"))),
		extension(authorityKeyID, null()), extension(authorityKeyID, seq(null())), critical(extension(authorityKeyID, seq())),
		extension(distributionPoints, seq(seq(wrap(0xa0, wrap(0xa1))))), critical(extension(distributionPoints, seq(seq()))),
		extension(altNames, seq()), extension(18, null()), critical(extension(18, seq())), critical(accessInformation()),
		seq(raw(tagOID, "2affffffffff7f"), wrap(tagOctets)), seq(raw(tagOID, "2a87ffffff7f"), wrap(tagOctets)),
		seq(oid(1, 2, 3), raw(tagBoolean, "00"), wrap(tagOctets), null()), seq(oid(1, 2, 3), raw(tagBoolean, "01"), wrap(tagOctets)),
	} {
		tryEach(label("extension", e), func(d *document) { d.set(e) })
	}
	tryEach("repeated extension", func(d *document) { d.extensions.add(extension(99, null()), extension(99, null())) })
	tryEach("no extension", func(d *document) { d.extensions.children = nil })
}

// trySigner reports a scenario whose intermediate signs the leaf in this way.
func trySigner(name string, ca signer, edit func(*scenario)) {
	s := newScenario(edSigner(1), ca, edSigner(3))
	edit(s)
	report(label(name, s.leaf.algorithm), s)
}

func reportSignatures() {
	signers := []signer{edSigner(2), rsaSigner(crypto.SHA1), rsaSigner(crypto.SHA224)}
	for _, hash := range []crypto.Hash{crypto.SHA256, crypto.SHA384, crypto.SHA512} {
		signers = append(signers, rsaSigner(hash), ecSigner(elliptic.P256(), hash), ecSigner(elliptic.P384(), hash), ecSigner(elliptic.P521(), hash))
		for _, edit := range []func(fields *node){
			func(*node) {},
			func(fields *node) { dropNull(fields.children[0]); dropNull(fields.children[1]) },
			func(fields *node) { dropNull(fields.children[0]) },
			func(fields *node) { fields.add(wrap(0xa3, integer(1))) },
			func(fields *node) { fields.add(wrap(0xa3, integer(2))) },
			func(fields *node) { fields.children[2] = wrap(0xa2, integer(20)) },
			func(fields *node) { fields.children = fields.children[:2] },
		} {
			trySigner("PSS", pssSigner(hash), func(s *scenario) { edit(s.leaf.algorithm.children[1]) })
		}
	}
	for _, ca := range signers {
		for _, parameters := range [][]*node{nil, {null()}, {oid(1, 2, 3), null()}} {
			trySigner("signature", ca, func(s *scenario) {
				s.leaf.algorithm.children = append(s.leaf.algorithm.children[:1], parameters...)
			})
		}
	}
	trySigner("signature with an unused bit", ecSigner(elliptic.P256(), crypto.SHA256), func(s *scenario) {
		s.leaf.editWhole = func(whole *node) []byte {
			whole.children[1] = shifted(whole.children[1].data[1:])
			return whole.encode()
		}
	})
}

func dropNull(tree *node) {
	for _, n := range tree.all() {
		n.children = slices.DeleteFunc(n.children, func(child *node) bool { return child.tag == tagNull })
	}
}

func reportKeys() {
	ec, rsa := ecSigner(elliptic.P256(), crypto.SHA256), rsaSigner(crypto.SHA256)
	for index, c := range []struct {
		holder signer
		edit   func(algorithm, key *node)
	}{
		{rsa, func(algorithm, _ *node) { dropNull(algorithm) }},
		{rsa, func(algorithm, _ *node) { algorithm.add(null()) }},
		{rsa, func(algorithm, _ *node) { *algorithm = *seq(pkcs1(10)) }},
		{rsa, func(_, key *node) { key.add(null()) }},
		{rsa, func(_, key *node) { key.children[0].add(null()) }},
		{ec, func(algorithm, _ *node) { algorithm.add(null()) }},
		{ec, func(_, key *node) { *key = *shifted(key.data[1:]) }},
		{ec, func(_, key *node) { *key = *bits(append([]byte{2 + key.data[65]&1}, key.data[2:34]...)) }},
		{edSigner(4), func(algorithm, _ *node) { algorithm.add(null()) }},
	} {
		for role, s := range []*scenario{newScenario(edSigner(1), edSigner(2), c.holder), newScenario(edSigner(1), c.holder, edSigner(3))} {
			key := s.chain[role].key
			c.edit(key.children[0], key.children[1])
			report(fmt.Sprint("key ", index, " in certificate ", role), s)
		}
	}
	offCurve := ec.publicKey()
	offCurve.children[1].data[10]++
	dsa := func(y int) *node {
		return seq(seq(oid(1, 2, 840, 10040, 4, 1), seq(integer(7), integer(3), integer(2))), bits(nil, integer(y)))
	}
	for index, key := range []*node{
		offCurve, dsa(4), dsa(0), ecSigner(elliptic.P224(), crypto.SHA256).publicKey(), seq(seq(oid(1, 3, 101, 110)), bits(nil)),
		rsaPublicKey(new(big.Int).Lsh(big.NewInt(1), 8191)), rsaPublicKey(new(big.Int).Lsh(big.NewInt(1), 8192)), rsaPublicKey(big.NewInt(-1)),
	} {
		tryEach(fmt.Sprint("foreign key ", index), func(d *document) { *d.key = *key })
	}
}

// reportPools has CAs that share a name, of which Go tries a hundred in the order of their key IDs.
func reportPools() {
	for _, count := range []int{98, 99, 100, 150} {
		for _, hasKeyIDs := range []bool{true, false} {
			try(fmt.Sprint(count, " namesakes before the root, with key IDs: ", hasKeyIDs), func(s *scenario) {
				for index := range count {
					s.roots = slices.Insert(s.roots, 0, newCA("root", 1000+index, edSigner(byte(10+index)), nil))
				}
				if !hasKeyIDs {
					s.mid.remove(oid(2, 5, 29, authorityKeyID))
				}
			})
		}
	}
	try("copies of a namesake before the root", func(s *scenario) {
		s.roots = append(slices.Repeat([]*document{newCA("root", 1, edSigner(9), nil)}, 120), s.root)
	})
	try("copies of a namesake before the intermediate", func(s *scenario) {
		s.chain = slices.Insert(s.chain, 1, slices.Repeat([]*document{newCA("mid", 2, edSigner(9), s.root)}, 120)...)
	})
}

func reportLists() {
	for _, serial := range []string{"0090", "0091", "02", "01", "90", "ff70", "fe", "000090", "", "00"} {
		try("revoked "+serial, func(s *scenario) { s.revoke(integer(7), raw(tagInteger, serial)) })
	}
	for _, serial := range []string{"90", "70", "91"} {
		try("negative serial number, revoked "+serial, func(s *scenario) {
			*s.leaf.serial = *raw(tagInteger, "90")
			s.revoke(raw(tagInteger, serial))
		})
	}
	try("revoked serial number zero", func(s *scenario) { *s.leaf.serial = *integer(0); s.revoke(integer(0)) })
	for index, edit := range []func(list *document, entries *node){
		func(d *document, _ *node) { d.body.children = d.body.children[1:] },
		func(d *document, _ *node) { d.body.children[0] = integer(2) },
		func(d *document, _ *node) { d.body.children = slices.Delete(d.body.children, 4, 5) },
		func(d *document, _ *node) { d.body.add(null()) },
		func(d *document, _ *node) { d.issuer.add(wrap(tagSet), user("last")) },
		func(d *document, _ *node) { d.issuer.add(user("\n-----BEGIN X509 CRL-----\n")) },
		func(d *document, _ *node) { d.set(critical(extension(99, null()))) },
		func(d *document, _ *node) { d.set(extension(crlNumber, null())) },
		func(d *document, _ *node) {
			d.editWhole = func(whole *node) []byte { return append(whole.encode(), '\n') }
		},
		func(_ *document, entries *node) { entries.children[0].add(null()) },
		func(_ *document, entries *node) { entries.children[0].children[2] = null() },
		func(_ *document, entries *node) { entries.children[0].children[1] = text(tagUTCTime, "never") },
		func(_ *document, entries *node) {
			entries.children[0].children[1] = text(tagUTCTime, "2006151234+0100")
		},
		func(_ *document, entries *node) { entries.children[0] = seq() },
		func(_ *document, entries *node) { entries.children = nil },
	} {
		for _, serial := range []int{0x90, 0x91} {
			try(fmt.Sprint("list ", index, " that revokes ", serial), func(s *scenario) {
				list := s.revoke(integer(7), integer(serial))
				edit(list, list.body.children[5])
			})
		}
	}
}
