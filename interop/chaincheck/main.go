// Command chaincheck generates certificate chains and prints the verdicts of crypto/x509.
//
// Usage: chaincheck DIR COUNT
//
// For each seed N below COUNT, it writes DIR/N.roots and DIR/N.chain, and prints a line with the
// verdicts for a server and for a client, separated by a tab. A verdict is "ok" or the error.
//
// Usage: chaincheck encodings
//
//	chaincheck mutations COUNT
//
// These print chains and revocation lists that no CA library would write, one case per line, with
// the verdicts and the client's identity. See report in judge.go for the fields.
//
// Usage: chaincheck hosts
//
// This prints which DNS SANs are valid for which hosts.
//
// Negative serial numbers are enabled, because Stele accepts them.
//
//go:debug x509negativeserial=1
package main

import (
	"crypto/ed25519"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"math/big"
	"math/rand"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"time"
)

var (
	random *rand.Rand

	domains   = []string{"corp.test", "CORP.test", ".corp.test", "a.corp.test", "test", "other.test", ""}
	hosts     = []string{"corp.test", "a.corp.test", "b.A.Corp.test", "*.corp.test", "xcorp.test", "other.test", "*", "a_b.corp.test", "corp.test.", ".corp.test"}
	mailboxes = []string{"ops@corp.test", "Ops@corp.test", "ops@CORP.test", "o.p@a.corp.test", "corp.test@other.test"}
	uris      = []string{"spiffe://corp.test/a", "spiffe://A.corp.test", "https://corp.test:443/", "https://corp.test@other.test", "https://other.test#.corp.test", "https://xcorp.test", "urn:corp.test", "https://10.0.0.1", "https://[::1]:1"}
	networks  = []string{"10.0.0.0/8", "10.1.0.0/17", "10.1.0.1/32", "0.0.0.0/0", "fd00::/8", "::/0"}
	addresses = []string{"10.1.0.1", "10.1.128.1", "127.0.0.1", "fd00::1", "::1"}
	policies  = []asn1.ObjectIdentifier{{1, 2, 1}, {1, 2, 2}, {1, 2, 3}, {2, 5, 29, 32, 0}}
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func oneIn(n int) bool { return random.Intn(n) == 0 }

func pick[T any](all []T) T { return all[random.Intn(len(all))] }

// some returns one or two distinct items once in n calls, and otherwise none.
func some[T any](n int, all []T) (items []T) {
	if oneIn(n) {
		for _, index := range random.Perm(len(all))[:1+random.Intn(2)] {
			items = append(items, all[index])
		}
	}
	return items
}

func someNetworks(n int) (parsed []*net.IPNet) {
	for _, text := range some(n, networks) {
		_, network, _ := net.ParseCIDR(text)
		parsed = append(parsed, network)
	}
	return parsed
}

func addExtension(c *x509.Certificate, id int, value any) {
	c.ExtraExtensions = append(c.ExtraExtensions, pkix.Extension{
		Id: asn1.ObjectIdentifier{2, 5, 29, id}, Critical: oneIn(2), Value: must(asn1.Marshal(value)),
	})
}

func varyNames(c *x509.Certificate) {
	if !c.IsCA || oneIn(8) {
		c.DNSNames = some(3, hosts)
		c.EmailAddresses = some(3, append(mailboxes, "ops", "o..p@corp.test"))
		for _, text := range some(3, uris) {
			c.URIs = append(c.URIs, must(url.Parse(text)))
		}
		for _, text := range some(3, addresses) {
			c.IPAddresses = append(c.IPAddresses, net.ParseIP(text))
		}
	}
	if oneIn(2) {
		mail := slices.Concat(domains, mailboxes)
		c.PermittedDNSDomainsCritical = oneIn(2)
		c.PermittedDNSDomains, c.ExcludedDNSDomains = some(3, domains), some(4, domains)
		c.PermittedURIDomains, c.ExcludedURIDomains = some(3, domains), some(4, domains)
		c.PermittedEmailAddresses, c.ExcludedEmailAddresses = some(3, mail), some(4, mail)
		c.PermittedIPRanges, c.ExcludedIPRanges = someNetworks(3), someNetworks(4)
	}
}

func varyPolicies(c *x509.Certificate) {
	var asserted, mappings [][]asn1.ObjectIdentifier
	for _, policy := range policies {
		if oneIn(2) {
			asserted = append(asserted, []asn1.ObjectIdentifier{policy})
		}
	}
	if asserted != nil {
		addExtension(c, 32, asserted)
	}
	mappable := policies[:3]
	if oneIn(10) {
		mappable = policies
	}
	for oneIn(2) {
		mappings = append(mappings, []asn1.ObjectIdentifier{pick(mappable), pick(mappable)})
	}
	if mappings != nil {
		addExtension(c, 33, mappings)
	}
	var limits []asn1.RawValue
	for tag := range 2 {
		if oneIn(2) {
			limits = append(limits, asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: tag, Bytes: []byte{byte(random.Intn(3))}})
		}
	}
	if limits != nil {
		addExtension(c, 36, limits)
	}
	if oneIn(3) {
		addExtension(c, 54, random.Intn(3))
	}
}

func varyBasics(c *x509.Certificate) {
	switch random.Intn(20) {
	case 0:
		c.IsCA = !c.IsCA
	case 1:
		c.BasicConstraintsValid = false
	case 2:
		c.NotAfter = time.Now().AddDate(0, 0, -1)
	case 3:
		c.NotBefore = time.Now().AddDate(0, 0, 1)
	case 4:
		c.KeyUsage = pick([]x509.KeyUsage{x509.KeyUsageCertSign, x509.KeyUsageDigitalSignature})
	case 5, 6:
		c.ExtKeyUsage = some(1, []x509.ExtKeyUsage{x509.ExtKeyUsageAny, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageCodeSigning})
	case 7:
		addExtension(c, 99, 0)
	case 8, 9:
		c.IsCA, c.MaxPathLen, c.MaxPathLenZero = true, random.Intn(3), true
	}
}

type entity struct {
	name pkix.Name
	key  ed25519.PrivateKey
}

// newEntity draws from few names, so that some certificates are self-issued or have namesakes.
func newEntity() entity {
	seed := make([]byte, ed25519.SeedSize)
	random.Read(seed)
	return entity{pkix.Name{CommonName: strconv.Itoa(random.Intn(6))}, ed25519.NewKeyFromSeed(seed)}
}

func issue(subject, issuer entity, isCA bool, vary func(*x509.Certificate)) *x509.Certificate {
	c := &x509.Certificate{
		SerialNumber: big.NewInt(random.Int63()), Subject: subject.name,
		NotBefore: time.Now().AddDate(-1, 0, 0), NotAfter: time.Now().AddDate(1, 0, 0),
		BasicConstraintsValid: true, IsCA: isCA, MaxPathLen: -1,
	}
	vary(c)
	if oneIn(60) {
		issuer.key = newEntity().key
	}
	parent := &x509.Certificate{Subject: issuer.name}
	return must(x509.ParseCertificate(must(x509.CreateCertificate(random, c, parent, subject.key.Public(), issuer.key))))
}

// generate returns trusted certificates, and a leaf followed by intermediates in any order.
func generate() (roots, chain []*x509.Certificate) {
	vary := pick([]func(*x509.Certificate){varyNames, varyPolicies, varyBasics})
	cas := []entity{newEntity()}
	for len(roots) == 0 || (len(roots) == 1 && oneIn(6)) {
		roots = append(roots, issue(cas[0], cas[0], true, vary))
	}
	for depth := range random.Intn(5) {
		cas = append(cas, newEntity())
		chain = append(chain, issue(cas[depth+1], cas[depth], true, vary))
	}
	// A cross-signature adds a second path or a loop.
	if oneIn(3) {
		chain = append(chain, issue(pick(cas), pick(cas), true, vary))
	}
	random.Shuffle(len(chain), func(a, b int) { chain[a], chain[b] = chain[b], chain[a] })
	chain = slices.Insert(chain, 0, issue(newEntity(), cas[len(cas)-1], false, vary))
	if oneIn(15) {
		roots = append(roots, pick(chain))
	}
	return roots, chain
}

func pool(certificates []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range certificates {
		pool.AddCert(c)
	}
	return pool
}

func verdict(roots, chain []*x509.Certificate, usage x509.ExtKeyUsage) string {
	options := x509.VerifyOptions{Roots: pool(roots), Intermediates: pool(chain[1:]), KeyUsages: []x509.ExtKeyUsage{usage}}
	if _, err := chain[0].Verify(options); err != nil {
		return err.Error()
	}
	return "ok"
}

func write(path string, certificates []*x509.Certificate) {
	file := must(os.Create(path))
	defer file.Close()
	for _, c := range certificates {
		must(file.Write(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})))
	}
}

func main() {
	switch os.Args[1] {
	case "encodings":
		reportEncodings()
		return
	case "hosts":
		reportHosts()
		return
	case "mutations":
		reportMutations(must(strconv.Atoi(os.Args[2])))
		return
	}
	for seed := range must(strconv.Atoi(os.Args[2])) {
		random = rand.New(rand.NewSource(int64(seed)))
		roots, chain := generate()
		write(fmt.Sprintf("%s/%d.roots", os.Args[1], seed), roots)
		write(fmt.Sprintf("%s/%d.chain", os.Args[1], seed), chain)
		fmt.Printf("%s\t%s\n", verdict(roots, chain, x509.ExtKeyUsageServerAuth), verdict(roots, chain, x509.ExtKeyUsageClientAuth))
	}
}
