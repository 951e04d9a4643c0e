package main

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	cryptorand "crypto/rand"
	"crypto/rsa"
	"math/big"
	"math/rand"
	"sync"
)

// A signer is a fixed key with a signature algorithm.
type signer struct {
	key     crypto.Signer
	options crypto.SignerOpts
}

func edSigner(seed byte) signer {
	return signer{ed25519.NewKeyFromSeed(bytes.Repeat([]byte{seed}, ed25519.SeedSize)), crypto.Hash(0)}
}

func ecSigner(curve elliptic.Curve, hash crypto.Hash) signer {
	scalar := bytes.Repeat([]byte{1}, (curve.Params().BitSize+7)/8)
	return signer{must(ecdsa.ParseRawPrivateKey(curve, scalar)), hash}
}

func rsaSigner(hash crypto.Hash) signer { return signer{rsaKey(), hash} }

func pssSigner(hash crypto.Hash) signer {
	return signer{rsaKey(), &rsa.PSSOptions{SaltLength: hash.Size(), Hash: hash}}
}

// rsaKey finds its own primes, because rsa.GenerateKey cannot be seeded.
var rsaKey = sync.OnceValue(func() *rsa.PrivateKey {
	source, one := rand.New(rand.NewSource(1)), big.NewInt(1)
	key := &rsa.PrivateKey{PublicKey: rsa.PublicKey{N: big.NewInt(1), E: 65537}}
	totient := big.NewInt(1)
	for len(key.Primes) < 2 {
		digits := make([]byte, 128)
		source.Read(digits)
		digits[0], digits[127] = digits[0]|0xc0, digits[127]|1
		if prime := new(big.Int).SetBytes(digits); prime.ProbablyPrime(0) {
			key.Primes = append(key.Primes, prime)
			key.N.Mul(key.N, prime)
			totient.Mul(totient, new(big.Int).Sub(prime, one))
		}
	}
	key.D = new(big.Int).ModInverse(big.NewInt(int64(key.E)), totient)
	key.Precompute()
	return key
})

func (s signer) sign(message []byte) []byte {
	if hash := s.options.HashFunc(); hash != 0 {
		digest := hash.New()
		digest.Write(message)
		message = digest.Sum(nil)
	}
	if _, isECDSA := s.key.(*ecdsa.PrivateKey); isECDSA {
		// Without a source of randomness, the signature and its length are reproducible.
		return must(s.key.Sign(nil, message, s.options))
	}
	return must(s.key.Sign(cryptorand.Reader, message, s.options))
}

func pkcs1(arc int) *node { return oid(1, 2, 840, 113549, 1, 1, arc) }

func (s signer) algorithm() *node {
	hash := s.options.HashFunc()
	index := map[crypto.Hash]int{crypto.SHA256: 0, crypto.SHA384: 1, crypto.SHA512: 2, crypto.SHA224: 3}[hash]
	if _, isPSS := s.options.(*rsa.PSSOptions); isPSS {
		digest := seq(oid(2, 16, 840, 1, 101, 3, 4, 2, 1+index), null())
		mask := seq(pkcs1(8), digest.clone())
		return seq(pkcs1(10), seq(wrap(0xa0, digest), wrap(0xa1, mask), wrap(0xa2, integer(hash.Size()))))
	}
	switch s.key.(type) {
	case *rsa.PrivateKey:
		if hash == crypto.SHA1 {
			return seq(pkcs1(5), null())
		}
		return seq(pkcs1(11+index), null())
	case *ecdsa.PrivateKey:
		return seq(oid(1, 2, 840, 10045, 4, 3, 2+index))
	}
	return seq(oid(1, 3, 101, 112))
}

func rsaPublicKey(modulus *big.Int) *node {
	return seq(seq(pkcs1(1), null()), bits(nil, seq(primitive(modulus), integer(65537))))
}

func (s signer) publicKey() *node {
	switch key := s.key.Public().(type) {
	case *rsa.PublicKey:
		return rsaPublicKey(key.N)
	case *ecdsa.PublicKey:
		curves := map[int]*node{
			224: oid(1, 3, 132, 0, 33), 256: oid(1, 2, 840, 10045, 3, 1, 7),
			384: oid(1, 3, 132, 0, 34), 521: oid(1, 3, 132, 0, 35),
		}
		return seq(seq(oid(1, 2, 840, 10045, 2, 1), curves[key.Params().BitSize]), bits(must(key.Bytes())))
	}
	return seq(seq(oid(1, 3, 101, 112)), bits(s.key.Public().(ed25519.PublicKey)))
}
