package main

import (
	"crypto/x509"
	"fmt"
)

// reportHosts prints a DNS SAN, a host and whether the SAN is valid for the host, separated by tabs,
// for every pair of names.
func reportHosts() {
	var names []string
	for _, name := range []string{"a.corp.test", "A.Corp.Test", "b.a.corp.test", "*.corp.test", "a", "*", "-a.test", "10.1.0.1"} {
		names = append(names, name, name+".", name+"..")
	}
	for _, san := range names {
		for _, host := range names {
			c := x509.Certificate{DNSNames: []string{san}}
			fmt.Printf("%s\t%s\t%t\n", san, host, c.VerifyHostname(host) == nil)
		}
	}
}
