package main

import (
	"crypto"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
)

// host is the name that a server must be valid for.
const host = "a.corp.test"

// report prints a line with these fields, separated by tabs:
//
//   - the name of the case
//   - the leaf's private key, the trusted certificates, the chain and the revocation list, each as
//     a list of hexadecimal DER with a comma after each item
//   - the verdict on the chain as that of a server: "ok" or an error
//   - the verdict on the chain as that of a client: "ok" and the identity, or an error
func report(name string, s *scenario) {
	roots, chain := encodeAll(s.roots), encodeAll(s.chain)
	var lists [][]byte
	if s.list != nil {
		lists = append(lists, s.list.encode())
	}
	key := must(x509.MarshalPKCS8PrivateKey(s.leaf.holder.key))
	fmt.Println(strings.Join([]string{
		name, hexList(key), hexList(roots...), hexList(chain...), hexList(lists...),
		describe("ok", judgeServer(roots, chain)), describe(judgeClient(roots, chain, lists, s.leaf.holder.key)),
	}, "\t"))
}

func encodeAll(documents []*document) (encoded [][]byte) {
	for _, d := range documents {
		encoded = append(encoded, d.encode())
	}
	return encoded
}

func hexList(items ...[]byte) string {
	var list strings.Builder
	for _, item := range items {
		list.WriteString(hex.EncodeToString(item) + ",")
	}
	return list.String()
}

func describe(success string, err error) string {
	if err != nil {
		return fmt.Sprintf("%+q", err.Error())
	}
	return success
}

func parseAll(encoded [][]byte) (certificates []*x509.Certificate, err error) {
	for _, der := range encoded {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, err
		}
		certificates = append(certificates, c)
	}
	return certificates, nil
}

// judgeServer makes the checks of a client that need no private key.
func judgeServer(roots, chain [][]byte) error {
	trusted, rootErr := parseAll(roots)
	presented, chainErr := parseAll(chain)
	if err := errors.Join(rootErr, chainErr); err != nil {
		return err
	}
	for _, c := range presented {
		if key, isRSA := c.PublicKey.(*rsa.PublicKey); isRSA && key.N.BitLen() > 8192 {
			return errors.New("crypto/tls rejects an RSA key of this size")
		}
	}
	_, err := presented[0].Verify(x509.VerifyOptions{Roots: pool(trusted), Intermediates: pool(presented[1:]), DNSName: host})
	return err
}

// judgeClient runs a handshake, applies the revocation lists as etcd does, and returns the identity.
func judgeClient(roots, chain, lists [][]byte, key crypto.Signer) (string, error) {
	trusted, err := parseAll(roots)
	if err != nil {
		return "", err
	}
	presented, err := handshake(pool(trusted), &tls.Certificate{Certificate: chain, PrivateKey: key})
	if err != nil {
		return "", err
	}
	for _, der := range lists {
		list, err := x509.ParseRevocationList(withVersion(der))
		if err != nil {
			return "", err
		}
		for _, entry := range list.RevokedCertificateEntries {
			for _, c := range presented {
				if c.SerialNumber.CmpAbs(entry.SerialNumber) == 0 {
					return "", errors.New("revoked")
				}
			}
		}
	}
	leaf := presented[0]
	identity := fmt.Sprintf("ok cn=%x", leaf.Subject.CommonName)
	for _, name := range leaf.DNSNames {
		identity += fmt.Sprintf(" dns=%x", name)
	}
	for _, address := range leaf.IPAddresses {
		identity += fmt.Sprintf(" ip=%x", []byte(address))
	}
	return identity, nil
}

// withVersion turns a list of version 1, which has no version field, into one of version 2. Go
// reads only the latter, and Stele reads both by the same rules.
func withVersion(der []byte) []byte {
	var whole, body asn1.RawValue
	if _, err := asn1.Unmarshal(der, &whole); err != nil {
		return der
	}
	rest, err := asn1.Unmarshal(whole.Bytes, &body)
	if err != nil || len(body.Bytes) == 0 || body.Bytes[0] == tagInteger {
		return der
	}
	versioned := node{tag: body.FullBytes[0], data: append(integer(1).encode(), body.Bytes...)}
	return (&node{tag: der[0], data: append(versioned.encode(), rest...)}).encode()
}

var serverCertificate = sync.OnceValue(func() []tls.Certificate {
	d := newCertificate("server", 1, edSigner(0), nil)
	return []tls.Certificate{{Certificate: [][]byte{d.encode()}, PrivateKey: d.holder.key}}
})

// handshake returns the client's certificates as a server sees them.
func handshake(roots *x509.CertPool, presented *tls.Certificate) ([]*x509.Certificate, error) {
	// net.Pipe has no buffer, so an alert would wait for a client that is still writing.
	var ends []net.Conn
	for _, descriptor := range must(syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)) {
		file := os.NewFile(uintptr(descriptor), "socket")
		end := must(net.FileConn(file))
		file.Close()
		defer end.Close()
		ends = append(ends, end)
	}
	go tls.Client(ends[0], &tls.Config{
		InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return presented, nil },
	}).Handshake()
	server := tls.Server(ends[1], &tls.Config{
		Certificates: serverCertificate(), ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: roots,
		SessionTicketsDisabled: true,
	})
	err := server.Handshake()
	return server.ConnectionState().PeerCertificates, err
}
